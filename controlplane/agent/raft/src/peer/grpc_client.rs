//! One open connection to a peer.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use http::{Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::AbortOnDropHandle;
use tonic::codegen::Service;
use tonic::{Code, Status};
use weft_http::{Body, BoxError};
use weft_proto::peer::Frame;
use weft_proto::peer::peer_client::PeerClient;

use super::MESSAGE_MAX;
use super::headers::RequestHeaders;
use crate::transport::{FrameStream, TransportError};

/// An open connection to a peer. Its streams keep it open; without them it closes when this is dropped.
pub(super) struct GrpcClient {
    client: PeerClient<SendRequestService>,
    sender: SendRequest<Body>,
    /// The Raft id of the server that the other end's certificate was issued to, if the certificate contains one.
    owner: Option<u64>,
    _driver: AbortOnDropHandle<()>,
}

/// Why a request to a peer got no answer.
pub(super) enum RequestError {
    /// The request was not sent.
    NotSent,
    Failed(TransportError),
}

impl GrpcClient {
    pub(super) fn new(sender: SendRequest<Body>, owner: Option<u64>, driver: AbortOnDropHandle<()>) -> Self {
        let client = PeerClient::with_origin(SendRequestService(sender.clone()), Uri::from_static("https://server"))
            .max_decoding_message_size(MESSAGE_MAX);
        Self { client, sender, owner, _driver: driver }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// # Errors
    /// The certificate at the other end belongs to another server than `wanted`.
    pub(super) fn check_owner(&self, wanted: u64) -> Result<(), TransportError> {
        match self.owner.filter(|owner| wanted != 0 && *owner != wanted) {
            Some(owner) => Err(TransportError::Refused(format!(
                "expected server {wanted} at this address, but its certificate belongs to server {owner}"
            ))),
            None => Ok(()),
        }
    }

    pub(super) async fn call(&self, headers: &RequestHeaders, body: Bytes) -> Result<Bytes, RequestError> {
        let mut request = tonic::Request::new(Frame { body });
        headers.write(request.metadata_mut());
        let answer = self.client.clone().call(request).await.map_err(|status| request_error(&status))?;
        Ok(answer.into_inner().body)
    }

    /// Opens a stream of frames to the peer, which ends when the answers are dropped.
    pub(super) fn stream(
        self: Arc<Self>,
        headers: &RequestHeaders,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<FrameStream, RequestError>> {
        let stop = CancellationToken::new();
        let mut request =
            tonic::Request::new(RequestFrames { frames, stopped: Box::pin(stop.clone().cancelled_owned()) });
        headers.write(request.metadata_mut());

        let stop = stop.drop_guard();
        let mut client = self.client.clone();
        Box::pin(async move {
            let answers = client.stream(request).await.map_err(|status| request_error(&status))?.into_inner();

            // The stream of answers keeps the client alive, and owns the guard that ends the request when it is dropped.
            let held = (self, stop);
            let answers = answers.map(move |answer| {
                let _held = &held;
                answer.map(|frame| frame.body).map_err(|status| request_error(&status).into_error())
            });
            Ok(end_after_error(answers.boxed()))
        })
    }
}

/// The frames that are sent on a stream to a peer. They end early when the caller drops the answers.
struct RequestFrames {
    frames: BoxStream<'static, Bytes>,
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Stream for RequestFrames {
    type Item = Frame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Frame>> {
        if self.stopped.as_mut().poll(cx).is_ready() {
            return Poll::Ready(None);
        }
        self.frames.poll_next_unpin(cx).map(|body| body.map(|body| Frame { body }))
    }
}

impl RequestError {
    pub(super) fn into_error(self) -> TransportError {
        match self {
            Self::NotSent => TransportError::Unreachable("the connection is lost".to_owned()),
            Self::Failed(error) => error,
        }
    }
}

fn end_after_error(answers: FrameStream) -> FrameStream {
    let answers = futures::stream::unfold(Some(answers), |answers| async move {
        let mut answers = answers?;
        let answer = answers.next().await?;
        let rest = answer.is_ok().then_some(answers);
        Some((answer, rest))
    });
    answers.boxed()
}

/// Only a refusal by the other end counts as refused. After any other error the outcome of the request is unknown.
fn request_error(status: &Status) -> RequestError {
    let source: Option<&(dyn Error + 'static)> = status.source();
    if source.is_some_and(|source| source.is::<NotSent>()) {
        return RequestError::NotSent;
    }
    let text = match source {
        Some(source) => format!("{}: {}", status.message(), innermost(source)),
        None => status.message().to_owned(),
    };
    let refused = matches!(status.code(), Code::FailedPrecondition | Code::Unimplemented);
    RequestError::Failed(if refused { TransportError::Refused(text) } else { TransportError::Unknown(text) })
}

fn innermost<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error
}

/// hyper's request sender as a service for tonic. Its errors tell requests that were never sent from those that may
/// have been.
#[derive(Clone, Debug)]
struct SendRequestService(SendRequest<Body>);

#[derive(Debug, thiserror::Error)]
#[error("the connection is closed")]
struct NotSent;

impl Service<Request<tonic::body::Body>> for SendRequestService {
    type Response = Response<Incoming>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    /// Always ready, because a closed connection is noticed when the request is sent.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        let sent = self.0.try_send_request(request.map(Body::new));
        Box::pin(async move {
            sent.await.map_err(|mut error| match error.take_message() {
                Some(_) => NotSent.into(),
                None => error.into_error().into(),
            })
        })
    }
}
