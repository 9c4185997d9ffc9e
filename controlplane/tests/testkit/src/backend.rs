//! Backend services inside the test process. Each answers with its name, so that callers can identify the instance.

use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// A running backend service, stopped when dropped.
pub struct Backend {
    pub port: u16,
    seen: Arc<AtomicUsize>,
    failure: Arc<Mutex<Option<Failure>>>,
    task: JoinHandle<()>,
}

/// How an HTTP backend fails.
#[derive(Clone, Copy, Debug)]
pub enum Failure {
    /// It answers with status 503.
    Status,
    /// It closes the connection instead of an answer.
    Reset,
    /// It does not answer.
    Silence,
}

impl Backend {
    /// Starts a TCP backend that answers each line with the backend's name and the line.
    pub async fn tcp(name: &str) -> Self {
        let name = name.to_owned();
        Self::serve(move |stream, seen| {
            let name = name.clone();
            tokio::spawn(echo_lines(stream, name, seen));
        })
        .await
    }

    /// Starts a backend that answers each HTTP/1.1 or HTTP/2 request with the backend's name and the received method
    /// and path. The response to a gRPC request is one message and status OK. After an upgrade, the backend answers
    /// lines.
    pub async fn http(name: &str) -> Self {
        let name: Arc<str> = name.into();
        let failure = Arc::<Mutex<Option<Failure>>>::default();
        let current = Arc::clone(&failure);
        let mut backend = Self::serve(move |stream, seen| {
            let name = Arc::clone(&name);
            let current = Arc::clone(&current);
            let service = service_fn(move |request| {
                let name = Arc::clone(&name);
                let seen = Arc::clone(&seen);
                let failure = *current.lock().unwrap();
                async move {
                    match failure {
                        None => return Ok(answer(name, seen, request).await.unwrap()),
                        Some(Failure::Silence) => {
                            seen.fetch_add(1, Ordering::SeqCst);
                            std::future::pending::<()>().await;
                        }
                        Some(Failure::Status | Failure::Reset) => drop(seen.fetch_add(1, Ordering::SeqCst)),
                    }
                    let response = Response::builder().status(503).body(Full::default().boxed()).unwrap();
                    if matches!(failure, Some(Failure::Status)) { Ok(response) } else { Err(io::Error::other("reset")) }
                }
            });
            tokio::spawn(async move {
                // A client may close the connection at any time.
                let builder = auto::Builder::new(TokioExecutor::new());
                let _ = builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await;
            });
        })
        .await;
        backend.failure = failure;
        backend
    }

    /// Starts a backend that answers each HTTP/1.1 request without a body with the request's head. It never answers a request
    /// whose head contains `/hang`.
    pub async fn of_heads() -> Self {
        Self::serve(|stream, seen| {
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                let mut head = Vec::new();
                while stream.read_until(b'\n', &mut head).await? > 0 {
                    if head.ends_with(b"\r\n\r\n") && !String::from_utf8_lossy(&head).contains("/hang") {
                        seen.fetch_add(1, Ordering::SeqCst);
                        let start = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", head.len());
                        stream.write_all(&[start.as_bytes(), &head].concat()).await?;
                        head.clear();
                    }
                }
                io::Result::Ok(())
            });
        })
        .await
    }

    /// Starts a backend that answers HTTP/1.1 and HTTP/2 requests with this function. It gets the head, and the body or
    /// the first gRPC message.
    pub async fn answering<F, R>(answer: F) -> Self
    where
        F: Fn(http::request::Parts, Bytes) -> Response<R> + Clone + Send + 'static,
        R: hyper::body::Body<Data = Bytes, Error = Infallible> + Send + 'static,
    {
        Self::serve(move |stream, seen| {
            let answer = answer.clone();
            let service = service_fn(move |request: Request<Incoming>| {
                seen.fetch_add(1, Ordering::SeqCst);
                let answer = answer.clone();
                async move {
                    let (head, body) = request.into_parts();
                    let body = read(&head, body).await;
                    Ok::<_, Infallible>(answer(head, body))
                }
            });
            tokio::spawn(async move {
                // A client may close the connection at any time.
                drop(auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await);
            });
        })
        .await
    }

    async fn serve(mut accept: impl FnMut(TcpStream, Arc<AtomicUsize>) + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let seen = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&seen);
        let failure = Arc::default();
        let task = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                stream.set_nodelay(true).unwrap();
                accept(stream, Arc::clone(&counter));
            }
        });
        Self { port, seen, failure, task }
    }

    /// Lets the backend fail from now on.
    pub fn fail(&self, how: Failure) {
        *self.failure.lock().unwrap() = Some(how);
    }

    /// The number of lines or requests that the backend has received.
    pub fn seen(&self) -> usize {
        self.seen.load(Ordering::SeqCst)
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn echo_lines(stream: impl AsyncRead + AsyncWrite, name: String, seen: Arc<AtomicUsize>) {
    let (read, mut write) = tokio::io::split(stream);
    let read = std::pin::pin!(read);
    let mut lines = BufReader::new(read).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        seen.fetch_add(1, Ordering::SeqCst);
        if write.write_all(format!("{name} {line}\n").as_bytes()).await.is_err() {
            return;
        }
    }
}

pub type Body = http_body_util::combinators::BoxBody<Bytes, Infallible>;

async fn answer(
    name: Arc<str>,
    seen: Arc<AtomicUsize>,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    seen.fetch_add(1, Ordering::SeqCst);
    let is_grpc = request.headers().get("content-type").is_some_and(|value| value == "application/grpc");
    let version = format!("{:?}", request.version());
    let line =
        format!("{name} {} {}", request.method(), request.uri().path_and_query().map_or("", |path| path.as_str()));
    if request.headers().contains_key("upgrade") {
        let name = name.to_string();
        let response = crate::websocket::response(&request);
        tokio::spawn(async move {
            // A client may close the connection at any time.
            if let Ok(upgraded) = hyper::upgrade::on(request).await {
                echo_lines(TokioIo::new(upgraded), name, seen).await;
            }
        });
        return Ok(response.body(Full::default().boxed()).unwrap());
    }
    let user = request.headers().get("x-user").cloned();
    // Read the whole request body, like a real service.
    let _ = request.into_body().collect().await;
    let mut response = Response::builder().header("x-version", version);
    if let Some(user) = user {
        response = response.header("x-seen-user", user);
    }
    let response = if is_grpc {
        response.header("content-type", "application/grpc").body(grpc_message(&line))
    } else {
        response.body(Full::new(Bytes::from(line)).boxed())
    };
    Ok(response.unwrap())
}

/// The body of a request. For gRPC it is the first message, because clients may wait for its answer before they send more.
async fn read(head: &http::request::Parts, mut body: Incoming) -> Bytes {
    let is_grpc = head.headers.get("content-type").is_some_and(|kind| kind == "application/grpc");
    let mut received = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        received.extend(frame.into_data().unwrap_or_default());
        let length = received.get(1..5).map(|length| u32::from_be_bytes(length.try_into().unwrap()));
        if is_grpc && length.is_some_and(|length| received.len() >= 5 + length as usize) {
            break;
        }
    }
    received.into()
}

/// A gRPC response with one length-prefixed message and the trailer `grpc-status: 0`.
pub fn grpc_message(content: impl AsRef<[u8]>) -> Body {
    let content = content.as_ref();
    let mut message = vec![0];
    message.extend(u32::try_from(content.len()).unwrap().to_be_bytes());
    message.extend(content);
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from(message)), Frame::trailers(trailers)];
    // The gRPC method `Nothing` returns no message.
    let first = usize::from(content.ends_with(b"/Nothing"));
    http_body_util::StreamBody::new(futures::stream::iter(frames.into_iter().skip(first).map(Ok))).boxed()
}
