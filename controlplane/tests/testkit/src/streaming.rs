//! HTTP clients and applications whose bodies are streams, for tests that delay, stall or cancel a message.

use std::error::Error;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http::{Request, Response, Version};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::net::TcpStream;

use super::serve;

pub type AnyError = Box<dyn Error + Send + Sync>;

/// A body that an error cancels.
pub type Chunks = UnsyncBoxBody<Bytes, AnyError>;

pub fn chunks(stream: impl Stream<Item = Result<Bytes, AnyError>> + Send + 'static) -> Chunks {
    StreamBody::new(stream.map(|chunk| chunk.map(Frame::data))).boxed_unsync()
}

/// A body with a known length.
pub fn one_chunk(content: impl Into<Bytes>) -> Chunks {
    Full::new(content.into()).map_err(AnyError::from).boxed_unsync()
}

/// Answers the HTTP/1.1 and HTTP/2 requests to a new port, and returns the port. The future or the body of a response is
/// dropped when its request is cancelled.
pub async fn serve_http<F>(answer: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static) -> u16
where
    F: Future<Output = Result<Response<Chunks>, AnyError>> + Send + 'static,
{
    serve(move |stream| {
        let service = service_fn(answer.clone());
        async move {
            let mut builder = auto::Builder::new(TokioExecutor::new());
            // By default, hyper ends a connection after 1,024 frames that were in flight when their stream was reset.
            builder.http2().max_local_error_reset_streams(None);
            builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await
        }
    })
    .await
}

/// The connection of an HTTP client. Dropping a response, or its future, cancels the request.
pub enum HttpConnection {
    Http1(http1::SendRequest<Chunks>),
    Http2(http2::SendRequest<Chunks>),
}

impl HttpConnection {
    pub async fn open(port: u16, version: Version) -> Result<Self, AnyError> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        if version == Version::HTTP_2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            let (sender, connection) =
                builder.max_local_error_reset_streams(None).handshake(TokioIo::new(stream)).await?;
            tokio::spawn(connection);
            Ok(Self::Http2(sender))
        } else {
            let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
            tokio::spawn(connection.with_upgrades());
            Ok(Self::Http1(sender))
        }
    }

    /// Sends a `GET`, or a `POST` if there is a body.
    pub async fn send(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<Chunks>,
    ) -> Result<Response<Incoming>, AnyError> {
        let request = Request::builder().method(if body.is_some() { "POST" } else { "GET" });
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let body = body.unwrap_or_else(|| one_chunk(""));
        Ok(match self {
            Self::Http1(sender) => {
                sender.ready().await?;
                sender.send_request(request.uri(path).header("host", "api").body(body)?).await?
            }
            Self::Http2(sender) => sender.send_request(request.uri(format!("http://api{path}")).body(body)?).await?,
        })
    }
}
