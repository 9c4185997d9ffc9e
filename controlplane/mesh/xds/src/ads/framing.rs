//! The gRPC messages in the bodies of an ADS stream. tonic's codec is not used, because it keeps the buffers of the largest
//! request and response for the life of a stream, which would be most of a server's memory.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::BodyExt as _;
use prost::Message;
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::{Code, Status};

/// The size of the flag and the length before each message.
const PREFIX: usize = 5;

/// Sends the responses of a stream, and then perhaps an error. A channel reserves 32 items, so they are boxed.
pub(super) type Sender = mpsc::Sender<Box<Result<Bytes, Status>>>;

/// The requests of a stream.
pub(super) struct Requests<M> {
    body: Body,
    /// The received bytes, of which the first `consumed` have been decoded.
    buffer: Vec<u8>,
    consumed: usize,
    bytes_max: usize,
    message: PhantomData<fn() -> M>,
}

impl<M: Message + Default> Requests<M> {
    pub(super) fn new(body: Body, bytes_max: usize) -> Self {
        Self { body, buffer: Vec::new(), consumed: 0, bytes_max, message: PhantomData }
    }

    /// The next request; `None` if the client has closed the stream. Cancel safe.
    pub(super) async fn message(&mut self) -> Result<Option<M>, Status> {
        loop {
            if let Some(message) = self.decode()? {
                return Ok(Some(message));
            }
            if self.consumed > 0 {
                self.buffer = self.buffer[std::mem::take(&mut self.consumed)..].to_vec();
            }
            match self.body.frame().await {
                Some(Ok(frame)) => self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Some(Err(status)) if status.code() == Code::Cancelled => return Ok(None),
                Some(Err(status)) => return Err(status),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(Status::internal("the stream has ended within a request")),
            }
        }
    }

    fn decode(&mut self) -> Result<Option<M>, Status> {
        let Some((mut prefix, rest)) = self.buffer[self.consumed..].split_at_checked(PREFIX) else { return Ok(None) };
        if prefix.get_u8() != 0 {
            return Err(Status::unimplemented("compressed xDS requests are not supported"));
        }
        let length = prefix.get_u32() as usize;
        let limit = self.bytes_max;
        if length > limit {
            return Err(Status::out_of_range(format!("the request has {length} bytes, and the limit is {limit}")));
        }
        let Some(bytes) = rest.get(..length) else { return Ok(None) };
        let message = M::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
        self.consumed += PREFIX + length;
        if self.consumed == self.buffer.len() {
            self.buffer = Vec::new();
            self.consumed = 0;
        }
        Ok(Some(message))
    }
}

/// A message with its prefix.
pub(super) fn encode(message: &impl Message) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX + length);
    bytes.push(0);
    bytes.extend(u32::try_from(length).map_err(|_| Status::internal("the response is too large"))?.to_be_bytes());
    message.encode(&mut bytes).map_err(|error| Status::internal(error.to_string()))?;
    Ok(bytes.into())
}

/// The body of the responses. At most one waits until the client reads it: later ones are composed from the latest set.
pub(super) fn responses() -> (Sender, Body) {
    let (sender, receiver) = mpsc::channel(1);
    (sender, Body::new(Responses(Some(receiver))))
}

struct Responses(Option<mpsc::Receiver<Box<Result<Bytes, Status>>>>);

impl http_body::Body for Responses {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(receiver) = &mut self.0 else { return Poll::Ready(None) };
        let status = match ready!(receiver.poll_recv(cx)).map(|next| *next) {
            Some(Ok(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.0 = None;
        let mut trailers = HeaderMap::new();
        // Only the text can be invalid, and the code is added before it.
        drop(status.add_header(&mut trailers));
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::StreamBody;

    use super::*;

    fn requests(bytes: &[u8], piece: usize) -> Requests<String> {
        let frame = |piece| Ok::<_, Infallible>(Frame::data(Bytes::copy_from_slice(piece)));
        let frames: Vec<_> = bytes.chunks(piece).map(frame).collect();
        Requests::new(Body::new(StreamBody::new(futures::stream::iter(frames))), 100)
    }

    #[tokio::test]
    async fn requests_are_read_however_they_are_cut_and_leave_no_buffer() {
        let messages = ["one".to_owned(), String::new(), "x".repeat(90)];
        let bytes: Vec<u8> = messages.iter().flat_map(|message| encode(message).unwrap()).collect();
        for piece in 1..=bytes.len() {
            let mut requests = requests(&bytes, piece);
            for message in &messages {
                assert_eq!(requests.message().await.unwrap().as_ref(), Some(message));
            }
            assert_eq!((requests.buffer.capacity(), requests.message().await.unwrap()), (0, None));
        }
    }

    #[tokio::test]
    async fn large_compressed_truncated_and_invalid_requests_are_refused() {
        let cases: [(&[u8], _); 4] = [
            (&[0, 0, 0, 0, 101], Code::OutOfRange),
            (&[1, 0, 0, 0, 0], Code::Unimplemented),
            (&[0, 0, 0, 0, 2, 10], Code::Internal),
            (&[0, 0, 0, 0, 1, 255], Code::Internal),
        ];
        for (bytes, code) in cases {
            assert_eq!(requests(bytes, 2).message().await.unwrap_err().code(), code);
        }
    }
}
