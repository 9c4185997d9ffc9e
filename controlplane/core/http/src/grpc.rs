//! The deadline that a gRPC client sends with its call.

use std::time::Duration;

use hyper::Response;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};

use crate::Body;

pub(crate) const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Parses a value of the header `grpc-timeout`: up to eight digits and a unit.
#[must_use]
pub fn grpc_timeout(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last().filter(|(_, digits)| (1..=8).contains(&digits.len()))?;
    let count: u32 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some(match unit {
        b'H' => Duration::from_hours(1) * count,
        b'M' => Duration::from_mins(1) * count,
        b'S' => Duration::from_secs(1) * count,
        b'm' => Duration::from_millis(1) * count,
        b'u' => Duration::from_micros(1) * count,
        b'n' => Duration::from_nanos(1) * count,
        _ => return None,
    })
}

/// The status `CANCELLED`, with the text of tonic's server.
pub(crate) fn expired() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from_static("1"));
    headers.insert("grpc-message", HeaderValue::from_static("Timeout%20expired"));
    response
}

#[cfg(test)]
mod tests {
    use hyper::Request;

    use super::*;
    use crate::{Handler, Server, connect_http2, grpc_builder, http2_client};

    /// The `grpc-status` in the headers of a service that answers after two seconds.
    async fn status(timeout: Option<&'static str>) -> Option<HeaderValue> {
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut server = Server::new(grpc_builder(), Duration::MAX);
        let slow = Handler::new(|_| async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            Ok(Response::new(Body::empty()))
        });
        server.spawn(Box::new(far), slow.with_grpc_timeout());
        let (mut sender, _) = connect_http2(http2_client(), Box::new(near), "test").await.expect("a connection");
        let mut request = Request::post("http://test/a.B/C").body(Body::empty()).expect("a request");
        request.headers_mut().extend(timeout.map(|timeout| (TIMEOUT, HeaderValue::from_static(timeout))));
        sender.send_request(request).await.expect("a response").headers_mut().remove("grpc-status")
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_without_a_response_ends_at_its_deadline() {
        assert_eq!(status(Some("1999m")).await, Some(HeaderValue::from_static("1")));
        for timeout in [None, Some("3S"), Some("99999999H"), Some("soon")] {
            assert_eq!(status(timeout).await, None, "{timeout:?}");
        }
    }
}
