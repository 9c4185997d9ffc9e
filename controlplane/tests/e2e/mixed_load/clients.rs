//! The clients of the mixed load. Each one pauses between its calls, and the first call that fails ends the test.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _, stream};
use http::Version;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use weft_testkit::{AnyError, Chunks, HttpConnection, Line, chunks, grpc, one_chunk, until};

use super::DELAY;
use super::applications::{bulk, part, verify};

/// The average pauses between the calls of one client. They keep unoptimized proxies below half a core.
const SMALL: Duration = Duration::from_millis(50);
const CANCELLED: Duration = Duration::from_millis(100);
const BULK: Duration = Duration::from_secs(4);

/// A call that takes longer has failed.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Clients {
    is_stopped: Cell<bool>,
    /// The calls of each client, by its name.
    calls: RefCell<BTreeMap<String, Calls>>,
}

#[derive(Clone, Copy, Default)]
struct Calls {
    begun: usize,
    ended: usize,
}

impl Clients {
    /// Calls the services on these ports until [`Self::stop`].
    pub(super) async fn run(&self, [http, grpc, tcp]: [u16; 3], mut websocket: TcpStream, open: &mut [Line]) {
        let mut turns = (0..open.len()).cycle();
        let on_open = async || exchange(&mut open[turns.next().unwrap()]).await;
        let on_new = async || exchange(&mut Line::open(tcp).await?).await;
        let bulk_on_new =
            async || echo(&mut TcpStream::connect(("127.0.0.1", tcp)).await?, &bulk(rand::random())).await;
        join_all([
            self.over_http1(http).boxed_local(),
            self.over_http2("HTTP/2 to http", http).boxed_local(),
            self.over_http2("HTTP/2 to grpc", grpc).boxed_local(),
            self.repeat("gRPC, new connections".into(), SMALL, async || unary(grpc).await).boxed_local(),
            self.repeat("WebSocket".into(), SMALL * 5, async || echo(&mut websocket, b"hello").await).boxed_local(),
            self.repeat("TCP, open connections".into(), SMALL / 4, on_open).boxed_local(),
            self.repeat("TCP, new connections".into(), SMALL / 2, on_new).boxed_local(),
            self.repeat("TCP, bulk".into(), BULK, bulk_on_new).boxed_local(),
        ])
        .await;
    }

    pub(super) fn stop(&self) {
        self.is_stopped.set(true);
    }

    /// Waits until the calls that are in flight now have ended.
    pub(super) async fn until_current_calls_end(&self) {
        let before = self.calls.borrow().clone();
        let have_ended = async || before.iter().all(|(name, then)| self.calls.borrow()[name].ended >= then.begun);
        until("the calls in flight have ended", PATIENCE, have_ended).await;
    }

    pub(super) fn print(&self) {
        for (name, calls) in self.calls.borrow().iter() {
            println!("{name}: {} calls", calls.ended);
        }
    }

    async fn over_http1(&self, port: u16) {
        let open = async || HttpConnection::open(port, Version::HTTP_11).await;
        let mut kept = open().await.unwrap();
        tokio::join!(
            self.repeat("HTTP/1.1, one connection".into(), SMALL, async || small(&mut kept).await),
            self.of_all_kinds("HTTP/1.1", open),
        );
    }

    /// All calls share one connection, also with those that are cancelled.
    async fn over_http2(&self, name: &str, port: u16) {
        let Ok(HttpConnection::Http2(sender)) = HttpConnection::open(port, Version::HTTP_2).await else {
            panic!("{name}: no connection");
        };
        self.of_all_kinds(name, async || Ok(HttpConnection::Http2(sender.clone()))).await;
    }

    async fn of_all_kinds(&self, name: &str, open: impl AsyncFn() -> Result<HttpConnection, AnyError>) {
        tokio::join!(
            self.repeat(format!("{name}, small"), SMALL, async || small(&mut open().await?).await),
            self.repeat(format!("{name}, downloads"), BULK, async || download(open().await?).await),
            self.repeat(format!("{name}, uploads"), BULK, async || upload(open().await?).await),
            self.repeat(format!("{name}, cancelled"), CANCELLED, async || cancel(open().await?).await),
        );
    }

    async fn repeat(&self, name: String, pause: Duration, mut call: impl AsyncFnMut() -> Result<(), AnyError>) {
        let count = |change: fn(&mut Calls)| change(self.calls.borrow_mut().entry(name.clone()).or_default());
        while !self.is_stopped.get() {
            count(|calls| calls.begun += 1);
            let result = timeout(PATIENCE, call()).await.unwrap_or_else(|late| Err(late.into()));
            result.unwrap_or_else(|error| panic!("{name}: a call has failed: {error:?}"));
            count(|calls| calls.ended += 1);
            sleep(up_to(2 * pause)).await;
        }
    }
}

fn up_to(most: Duration) -> Duration {
    most.mul_f64(rand::random())
}

pub(super) async fn exchange(line: &mut Line) -> Result<(), AnyError> {
    let word = rand::random::<u64>().to_string();
    let answer = line.exchange(&word).await?;
    if answer == word { Ok(()) } else { Err(format!("expected {word}, found {answer}").into()) }
}

/// Sends bytes, and reads them back at the same time.
async fn echo(stream: &mut TcpStream, content: &[u8]) -> Result<(), AnyError> {
    let (mut read, mut write) = stream.split();
    let mut answer = vec![0; content.len()];
    tokio::try_join!(write.write_all(content), read.read_exact(&mut answer))?;
    if answer == content { Ok(()) } else { Err("the answer has other bytes".into()) }
}

async fn unary(port: u16) -> Result<(), AnyError> {
    let reply = grpc(port, "/test.Echo/Say").await?;
    let is_ok = reply.trailers.get("grpc-status").is_some_and(|status| status == "0");
    if is_ok { Ok(()) } else { Err(format!("{reply:?}").into()) }
}

/// The body of a response that has to have the status 200.
async fn send(connection: &mut HttpConnection, path: &str, body: Option<Chunks>) -> Result<Incoming, AnyError> {
    let (head, body) = connection.send(path, &[], body).await?.into_parts();
    if head.status == 200 { Ok(body) } else { Err(format!("{head:?} {:?}", body.collect().await?.to_bytes()).into()) }
}

/// Expects the path as the response.
async fn call(connection: &mut HttpConnection, path: &str, body: Option<Chunks>) -> Result<(), AnyError> {
    let answer = send(connection, path, body).await?.collect().await?.to_bytes();
    if answer == path { Ok(()) } else { Err(format!("expected {path}, found {answer:?}").into()) }
}

async fn small(connection: &mut HttpConnection) -> Result<(), AnyError> {
    call(connection, &format!("/small/{}", rand::random::<u64>()), None).await
}

async fn upload(mut connection: HttpConnection) -> Result<(), AnyError> {
    let number = rand::random();
    call(&mut connection, &format!("/upload/{number}"), Some(one_chunk(bulk(number)))).await
}

async fn download(mut connection: HttpConnection) -> Result<(), AnyError> {
    let number = rand::random();
    verify(send(&mut connection, &format!("/download/{number}"), None).await?, &bulk(number)).await
}

/// Cancels a request before the head of its response, in the body of the response, or in its own body.
async fn cancel(mut connection: HttpConnection) -> Result<(), AnyError> {
    // By then the request may be in a sidecar, on the link, or at the application.
    let moment = sleep(up_to(6 * DELAY));
    match rand::random_range(0..3) {
        0 => tokio::select! {
            early = connection.send("/no-head", &[], None) => Err(format!("expected no response: {early:?}").into()),
            () = moment => Ok(()),
        },
        1 => Ok(send(&mut connection, "/no-end", None).await?.frame().await.ok_or("the body is empty")?.map(drop)?),
        _ => {
            let cancelled = moment.map(|()| Err(h2::Error::from(h2::Reason::CANCEL).into()));
            let body = chunks(stream::iter([Ok(part())]).chain(stream::once(cancelled)));
            let response = connection.send("/cut", &[], Some(body)).await;
            response.map_or(Ok(()), |early| Err(format!("expected no response: {early:?}").into()))
        }
    }
}
