//! The applications of the mixed load, and the content of its bulk transfers.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use weft_testkit::{AnyError, Chunks, chunks, grpc_message, one_chunk, serve, serve_http};

/// The size of a bulk transfer, which is larger than the windows with which streams begin.
const BULK: usize = 4 << 20;
/// The size of a body when it is cancelled.
const PART: usize = 48 << 10;

pub(super) struct Applications {
    /// The port of the application for HTTP and gRPC.
    pub(super) http: u16,
    /// The port of the application that sends all bytes back.
    pub(super) tcp: u16,
    /// Each request that waits for its cancellation holds a clone.
    waiting: Arc<()>,
}

impl Applications {
    pub(super) async fn start() -> Self {
        let waiting = Arc::new(());
        let weak = Arc::downgrade(&waiting);
        let http = serve_http(move |request| answer(request, weak.upgrade())).await;
        Self { http, tcp: serve(echo).await, waiting }
    }

    pub(super) fn waiting(&self) -> usize {
        Arc::strong_count(&self.waiting) - 1
    }
}

/// The content of a bulk transfer. It differs for each number, so that a test notices bytes of another stream.
pub(super) fn bulk(number: u16) -> Bytes {
    static RANDOM: LazyLock<Bytes> = LazyLock::new(|| {
        let mut bytes = vec![0; BULK + usize::from(u16::MAX)];
        rand::fill(&mut bytes[..]);
        bytes.into()
    });
    RANDOM.slice(usize::from(number)..).slice(..BULK)
}

pub(super) fn part() -> Bytes {
    bulk(0).slice(..PART)
}

/// Reads a body, and compares it with the expected content.
pub(super) async fn verify(mut body: Incoming, mut expected: &[u8]) -> Result<(), AnyError> {
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        let left = expected.len();
        expected = expected.strip_prefix(&data[..]).ok_or_else(|| format!("wrong bytes, {left} before the end"))?;
    }
    if expected.is_empty() { Ok(()) } else { Err(format!("{} bytes are missing", expected.len()).into()) }
}

async fn answer(request: Request<Incoming>, waiting: Option<Arc<()>>) -> Result<Response<Chunks>, AnyError> {
    let path = request.uri().path().to_owned();
    let (action, number) = path[1..].split_once('/').unwrap_or((&path[1..], ""));
    let body = match action {
        "ws" => {
            let response = weft_testkit::websocket::response(&request);
            tokio::spawn(async { echo(TokioIo::new(hyper::upgrade::on(request).await?)).await });
            return Ok(response.body(one_chunk(""))?);
        }
        "download" => one_chunk(bulk(number.parse()?)),
        "upload" => {
            let verified = verify(request.into_body(), &bulk(number.parse()?)).await;
            one_chunk(verified.map_or_else(|error| error.to_string(), |()| path))
        }
        "no-head" => return std::future::pending().await,
        "no-end" => chunks(stream::iter([Ok(part())]).chain(stream::once(async move {
            let _waiting = waiting;
            std::future::pending().await
        }))),
        "test.Echo" => {
            request.into_body().collect().await?;
            let message = grpc_message(path).map_err(AnyError::from).boxed_unsync();
            return Ok(Response::builder().header("content-type", "application/grpc").body(message)?);
        }
        _ => {
            request.into_body().collect().await?;
            one_chunk(path)
        }
    };
    Ok(Response::new(body))
}

async fn echo(stream: impl AsyncRead + AsyncWrite) -> Result<u64, AnyError> {
    let (mut read, mut write) = tokio::io::split(stream);
    Ok(tokio::io::copy(&mut read, &mut write).await?)
}
