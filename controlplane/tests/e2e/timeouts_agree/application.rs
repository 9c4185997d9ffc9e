//! The application behind all sidecars, which records how each request or TCP connection ends.
//!
//! | the last segment of the path | the response |
//! |---|---|
//! | `now`, `late` | after the body of the request, or [`SLOW`] later |
//! | `hang` | none |
//! | `stall`, `endless` | a body that stops, or goes on for ever |
//! | `slow` | a body that takes [`SLOW`] |
//! | `paced` | a head and a body, each after a little more than half of [`LIMIT`] |
//! | `websocket` | an upgrade, and then the bytes of the client |

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio::time::sleep;
use weft_testkit::{AnyError, Chunks, chunks, one_chunk, serve, serve_http};

use super::{LIMIT, SLOW};

/// The case of the requests without the header `x-case`, which sidecars send themselves.
pub(super) const NO_CASE: &str = "";

/// The number of pieces of a slow body.
pub(super) const PIECES: u32 = 20;

pub(super) struct Application {
    pub(super) http: u16,
    pub(super) tcp: u16,
    log: Log,
}

/// The requests of each case.
type Log = Arc<Mutex<HashMap<String, Requests>>>;

#[derive(Default)]
struct Requests {
    begun: usize,
    /// How each request has ended, when it has begun, and when it has ended.
    ended: Vec<(String, Instant, Instant)>,
}

/// A request that is being served. It is logged when it is dropped.
struct Serving {
    log: Log,
    case: String,
    begin: Instant,
    end: String,
}

impl Application {
    pub(super) async fn start() -> Self {
        let log = Log::default();
        let of_http = Arc::clone(&log);
        let of_tcp = Arc::clone(&log);
        let http = serve_http(move |request| answer(request, Arc::clone(&of_http))).await;
        Self { http, tcp: serve(move |stream| connection(stream, Arc::clone(&of_tcp))).await, log }
    }

    pub(super) fn is_serving(&self, case: &str) -> bool {
        self.log.lock().unwrap().get(case).is_some_and(|requests| requests.ended.len() < requests.begun)
    }

    /// How and when the requests of a case have ended.
    pub(super) fn ends(&self, case: &str) -> Vec<(String, Instant)> {
        let mut log = self.log.lock().unwrap();
        let Requests { begun, ended } = log.entry(case.to_owned()).or_default();
        let mut ends = Vec::from_iter(ended.iter().map(|(how, _, end)| (how.clone(), *end)));
        ends.resize(*begun, ("no end".to_owned(), Instant::now()));
        ends
    }

    /// How long the requests of a case have taken that have ended.
    pub(super) fn durations(&self, case: &str) -> Vec<Duration> {
        let log = self.log.lock().unwrap();
        log.get(case).iter().flat_map(|requests| &requests.ended).map(|(_, begin, end)| *end - *begin).collect()
    }
}

impl Serving {
    fn begin(log: Log, case: &str) -> Self {
        log.lock().unwrap().entry(case.to_owned()).or_default().begun += 1;
        Self { log, case: case.to_owned(), begin: Instant::now(), end: "cancelled".to_owned() }
    }

    fn end(mut self, how: &str) {
        how.clone_into(&mut self.end);
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        let end = (self.end.clone(), self.begin, Instant::now());
        self.log.lock().unwrap().entry(self.case.clone()).or_default().ended.push(end);
    }
}

/// A body without an end, with [`PIECES`] pieces in the time [`SLOW`].
pub(super) fn endless() -> impl Stream<Item = Result<Bytes, AnyError>> {
    stream::repeat(()).then(|()| async {
        sleep(SLOW / PIECES).await;
        Ok(Bytes::from_static(b"."))
    })
}

async fn answer(request: Request<Incoming>, log: Log) -> Result<Response<Chunks>, AnyError> {
    let serving = Serving::begin(log, request.headers().get("x-case").map_or(Ok(NO_CASE), |case| case.to_str())?);
    let action = request.uri().path().rsplit('/').next().unwrap().to_owned();
    let mut response = Response::builder();
    if let Some(kind) = request.headers().get("content-type") {
        response = response.header("content-type", kind);
    }
    if action == "websocket" {
        let response = weft_testkit::websocket::response(&request);
        tokio::spawn(async { echo(TokioIo::new(hyper::upgrade::on(request).await.unwrap()), serving).await });
        return Ok(response.body(one_chunk(""))?);
    }
    request.into_body().collect().await?;
    let body = match action.as_str() {
        "now" => stream::empty().boxed(),
        "late" => {
            sleep(SLOW).await;
            stream::empty().boxed()
        }
        "paced" => {
            let pause = LIMIT * 11 / 20;
            sleep(pause).await;
            stream::once(sleep(pause)).map(|()| Ok(Bytes::from_static(b"."))).boxed()
        }
        "stall" => endless().take(1).chain(stream::pending()).boxed(),
        "endless" => endless().boxed(),
        "slow" => endless().take(PIECES as usize).boxed(),
        _ => std::future::pending().await,
    };
    let last = stream::once(async {
        serving.end("complete");
        Ok(Bytes::from_static(b"end"))
    });
    Ok(response.body(chunks(body.chain(last)))?)
}

/// The first line of a TCP connection names its case.
async fn connection(stream: TcpStream, log: Log) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut case = String::new();
    stream.read_line(&mut case).await?;
    echo(stream, Serving::begin(log, case.trim_end())).await;
    Ok(())
}

async fn echo(stream: impl AsyncRead + AsyncWrite, serving: Serving) {
    let (mut read, mut write) = tokio::io::split(stream);
    serving.end(if tokio::io::copy(&mut read, &mut write).await.is_ok() { "closed" } else { "reset" });
}
