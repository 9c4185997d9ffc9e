//! gRPC calls directly on HTTP/2. A channel of tonic would need several tasks and buffers for each connection.

use anyhow::{Context, ensure};
use bytes::{Buf, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Request, Uri};
use prost::Message;

/// The compression flag and the length before each message.
const PREFIX: usize = 5;

pub(super) struct Channel {
    pub(super) sender: SendRequest<Bytes>,
    pub(super) token: HeaderValue,
}

/// The response messages of a call.
pub(super) struct Responses {
    body: RecvStream,
    buffer: BytesMut,
}

impl Channel {
    pub(super) async fn open(&self, uri: &'static str) -> anyhow::Result<(ResponseFuture, SendStream<Bytes>)> {
        let request = Request::post(Uri::from_static(uri))
            .header(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .header(http::header::TE, HeaderValue::from_static("trailers"))
            .header("x-consul-token", &self.token);
        Ok(self.sender.clone().ready().await?.send_request(request.body(())?, false)?)
    }

    /// Makes a call with one request message.
    pub(super) async fn call(&self, uri: &'static str, request: impl Message) -> anyhow::Result<Responses> {
        let (response, mut body) = self.open(uri).await?;
        body.send_data(encode([request])?, true)?;
        Responses::of(response).await
    }
}

impl Responses {
    pub(super) async fn of(response: ResponseFuture) -> anyhow::Result<Self> {
        let response = response.await?;
        check_status(response.headers())?;
        Ok(Self { body: response.into_body(), buffer: BytesMut::new() })
    }

    /// The next message; `None` if the call has ended without an error.
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<BytesMut>> {
        loop {
            let length = self.buffer.get(1..PREFIX).map(|mut length| length.get_u32() as usize);
            if let Some(length) = length.filter(|length| PREFIX + length <= self.buffer.len()) {
                self.buffer.advance(PREFIX);
                let is_last = length == self.buffer.len();
                return Ok(Some(if is_last { std::mem::take(&mut self.buffer) } else { self.buffer.split_to(length) }));
            }
            let Some(data) = self.body.data().await.transpose()? else {
                check_status(&self.body.trailers().await?.context("the call has ended without a status")?)?;
                return Ok(None);
            };
            self.body.flow_control().release_capacity(data.len())?;
            self.buffer.extend_from_slice(&data);
        }
    }
}

pub(super) fn encode(messages: impl IntoIterator<Item = impl Message>) -> anyhow::Result<Bytes> {
    let mut encoded = Vec::new();
    for message in messages {
        append(&mut encoded, &message, 0)?;
    }
    Ok(encoded.into())
}

/// Sends a message that continues with the encoded fields in `tail`, which are not copied.
pub(super) fn send_with_tail(
    stream: &mut SendStream<Bytes>,
    message: &impl Message,
    tail: Bytes,
) -> anyhow::Result<()> {
    let mut head = Vec::new();
    append(&mut head, message, tail.len())?;
    for part in [head.into(), tail].into_iter().filter(|part| !part.is_empty()) {
        stream.send_data(part, false)?;
    }
    Ok(())
}

fn append(encoded: &mut Vec<u8>, message: &impl Message, tail_length: usize) -> anyhow::Result<()> {
    let length = message.encoded_len();
    encoded.reserve(PREFIX + length);
    encoded.push(0);
    encoded.extend(u32::try_from(length + tail_length)?.to_be_bytes());
    Ok(message.encode(encoded)?)
}

fn check_status(headers: &HeaderMap) -> anyhow::Result<()> {
    if let Some(status) = tonic::Status::from_header_map(headers) {
        ensure!(status.code() == tonic::Code::Ok, "{:?}: {}", status.code(), status.message());
    }
    Ok(())
}
