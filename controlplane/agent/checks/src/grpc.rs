//! gRPC checks: call `grpc.health.v1.Health/Check` for a server or for one of its services.

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{HeaderMap, Request, Response, StatusCode};
use tokio_util::task::AbortOnDropHandle;
use weft_http::{Body, Stream, connect_http2, http2_client};
use weft_net::dial;

use super::check_result::CheckResult;
use super::tls::{Tls, TlsOptions};

/// `HealthCheckResponse.ServingStatus.SERVING`.
const SERVING: u64 = 1;

/// The largest response that is accepted; a `HealthCheckResponse` has a few bytes.
const ANSWER_MAX: usize = 1024;

/// Runs a gRPC check. `target` is `HOST:PORT[/SERVICE]`.
pub(super) async fn run(target: &str, tls_options: Option<&TlsOptions>, tls: &Tls) -> CheckResult {
    match check(target, tls_options, tls).await {
        Ok(SERVING) => CheckResult::passing(format!("gRPC check {target}: success")),
        Ok(_) => CheckResult::critical("gRPC application didn't report service healthy".to_owned()),
        Err(error) => CheckResult::critical(error),
    }
}

async fn check(target: &str, tls_options: Option<&TlsOptions>, tls: &Tls) -> Result<u64, String> {
    let (address, service) = target.split_once('/').unwrap_or((target, ""));
    let unavailable =
        |why: String| format!("rpc error: code = Unavailable desc = connection error: desc = \"transport: {why}\"");
    let stream = dial::tcp(address).await.map_err(|why| unavailable(format!("Error while dialing {why}")))?;
    match tls_options {
        Some(tls_options) => {
            let stream = tls.connect(stream, address, tls_options, "h2").await.map_err(unavailable)?;
            call(Box::new(stream), "https", address, service).await
        }
        None => call(Box::new(stream), "http", address, service).await,
    }
}

async fn call(stream: Stream, scheme: &str, address: &str, service: &str) -> Result<u64, String> {
    let unknown = |error: hyper::Error| format!("rpc error: code = Unavailable desc = {error}");
    let (mut sender, connection) = connect_http2(http2_client(), stream, address).await.map_err(unknown)?;
    let _connection = AbortOnDropHandle::new(connection);
    let request = Request::post(format!("{scheme}://{address}/grpc.health.v1.Health/Check"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::from(encode_request(service)))
        .map_err(|error| error.to_string())?;
    read_response(sender.send_request(request).await.map_err(unknown)?).await
}

/// Encodes `HealthCheckRequest { service = 1 }` in a gRPC frame: compression flag, length, message.
fn encode_request(service: &str) -> Bytes {
    let mut message = Vec::new();
    if !service.is_empty() {
        message.push(0x0a);
        prost::encoding::encode_varint(service.len() as u64, &mut message);
        message.extend_from_slice(service.as_bytes());
    }
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    [&[0], length.as_slice(), &message].concat().into()
}

async fn read_response(response: Response<Incoming>) -> Result<u64, String> {
    let (head, mut body) = response.into_parts();
    if head.status != StatusCode::OK {
        return Err(format!("rpc error: code = Unknown desc = unexpected HTTP status {}", head.status));
    }
    check_grpc_status(&head.headers)?;
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| format!("rpc error: code = Unavailable desc = {error}"))?;
        match frame.into_data() {
            Ok(data) if bytes.len() + data.len() > ANSWER_MAX => return Err("the response is too long".to_owned()),
            Ok(data) => bytes.extend_from_slice(&data),
            Err(frame) => frame.trailers_ref().map_or(Ok(()), check_grpc_status)?,
        }
    }
    Ok(serving_status(bytes.get(5..).unwrap_or_default()))
}

/// Returns a `grpc-status` other than 0 as an error, with its message.
fn check_grpc_status(headers: &HeaderMap) -> Result<(), String> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        None | Some("0") => Ok(()),
        Some(code) => {
            let code = tonic::Code::from_bytes(code.as_bytes());
            Err(format!("rpc error: code = {code:?} desc = {}", text("grpc-message").unwrap_or_default()))
        }
    }
}

/// Decodes `HealthCheckResponse { status = 1 }`; a missing field means 0, `UNKNOWN`.
fn serving_status(mut message: &[u8]) -> u64 {
    if message.split_off_first() != Some(&0x08) {
        return 0;
    }
    prost::encoding::decode_varint(&mut message).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_encoded_as_protobuf() {
        assert_eq!(&encode_request("")[..], [0, 0, 0, 0, 0]);
        assert_eq!(&encode_request("ab")[..], [0, 0, 0, 0, 4, 0x0a, 2, b'a', b'b']);
        assert_eq!(
            [serving_status(&[]), serving_status(&[8, 1]), serving_status(&[8, 2]), serving_status(&[9, 1])],
            [0, 1, 2, 0]
        );
    }
}
