//! Calls to a sidecar's local port, as applications make them. `Ok` is a response with any status, `Err` a connection
//! failure.

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::http::{Reply, TIMEOUT, whole};

async fn connect(port: u16) -> Result<TcpStream, String> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| format!("connecting: {error}"))?;
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    Ok(stream)
}

async fn with_timeout<T>(call: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    tokio::time::timeout(TIMEOUT, call).await.unwrap_or_else(|_| Err(format!("no answer within {TIMEOUT:?}")))
}

/// An open TCP connection that exchanges lines.
pub struct Line(TcpStream);

impl Line {
    pub async fn open(port: u16) -> Result<Self, String> {
        Ok(Self(connect(port).await?))
    }

    /// Sends a line of text, and returns the line that the service answers.
    pub async fn exchange(&mut self, word: &str) -> Result<String, String> {
        with_timeout(async {
            let line = format!("{word}\n");
            self.0.write_all(line.as_bytes()).await.map_err(|error| format!("writing: {error}"))?;
            read_line(&mut self.0).await
        })
        .await
    }
}

/// Sends a line of text on a new TCP connection, and returns the line that the service answers.
pub async fn tcp(port: u16) -> Result<String, String> {
    Line::open(port).await?.exchange("hello").await
}

async fn read_line(stream: &mut TcpStream) -> Result<String, String> {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") {
        let read = stream.read_buf(&mut line).await.map_err(|error| format!("reading: {error}"))?;
        if read == 0 {
            return Err(format!("closed after {:?}", String::from_utf8_lossy(&line)));
        }
    }
    Ok(String::from_utf8_lossy(&line).trim_end().to_owned())
}

/// Expects that a new TCP connection is accepted and then closed without data, as proxies do with denied callers.
pub async fn closing_tcp(port: u16) -> Result<(), String> {
    match tcp(port).await {
        Err(reason) if reason.starts_with("closed after \"\"") || reason.contains("reset") => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

/// An HTTP/1.1 client that reuses its connection, and reconnects if the server has closed it between calls.
pub struct Http1 {
    port: u16,
    sender: Option<http1::SendRequest<Full<Bytes>>>,
}

impl Http1 {
    pub fn to(port: u16) -> Self {
        Self { port, sender: None }
    }

    /// Closes the HTTP connection, so that the next call opens a new one.
    pub fn close(&mut self) {
        self.sender = None;
    }

    pub async fn get(&mut self, target: &str) -> Result<Reply, String> {
        self.send("GET", target, &[]).await
    }

    /// Sends an HTTP/1.1 request with an unmodified request target.
    pub async fn send(&mut self, method: &str, target: &str, headers: &[(&str, &str)]) -> Result<Reply, String> {
        let mut request = Request::builder().method(method).uri(target).header("host", "api");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::default()).map_err(|error| error.to_string())?;
        with_timeout(async {
            let sender = self.sender().await?;
            whole(sender.send_request(request).await.map_err(|error| format!("{error:?}"))?).await
        })
        .await
    }

    async fn sender(&mut self) -> Result<&mut http1::SendRequest<Full<Bytes>>, String> {
        let is_open = match &mut self.sender {
            Some(sender) => sender.ready().await.is_ok(),
            None => false,
        };
        if !is_open {
            let stream = TokioIo::new(connect(self.port).await?);
            let (sender, connection) = http1::handshake(stream).await.map_err(|error| error.to_string())?;
            tokio::spawn(connection);
            self.sender = Some(sender);
        }
        self.sender.as_mut().ok_or_else(|| "no connection".to_owned())
    }
}

/// Makes one HTTP call to a sidecar's local port on a new connection.
pub async fn call_once(port: u16) -> Result<Reply, String> {
    Http1::to(port).get("/").await
}

async fn http2_request(port: u16, request: http::request::Builder, body: &'static [u8]) -> Result<Reply, String> {
    with_timeout(async {
        let stream = TokioIo::new(connect(port).await?);
        let (mut sender, connection) =
            http2::handshake(TokioExecutor::new(), stream).await.map_err(|error| error.to_string())?;
        tokio::spawn(connection);
        let request = request.body(Full::new(Bytes::from_static(body))).map_err(|error| error.to_string())?;
        whole(sender.send_request(request).await.map_err(|error| format!("{error:?}"))?).await
    })
    .await
}

/// Sends HTTP requests with this body, all at the same time on one HTTP/2 connection.
pub async fn http2_at_once(port: u16, calls: usize, body: Vec<u8>) -> Result<Vec<Reply>, String> {
    let body = Bytes::from(body);
    let all = async {
        let stream = TokioIo::new(connect(port).await?);
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), stream).await.map_err(|error| error.to_string())?;
        tokio::spawn(connection);
        let replies = (0..calls).map(|call| {
            let mut sender = sender.clone();
            let body = Full::new(body.clone());
            async move {
                let request = Request::post(format!("http://api/{call}")).body(body);
                let request = request.map_err(|error| error.to_string())?;
                whole(sender.send_request(request).await.map_err(|error| format!("{error:?}"))?).await
            }
        });
        futures::future::try_join_all(replies).await
    };
    // The calls share the processor, so the limit of one call is too short for all.
    tokio::time::timeout(6 * TIMEOUT, all).await.map_err(|_| format!("{calls} calls have not ended in time"))?
}

/// Sends an HTTP/2 request without TLS, on a new connection.
pub(crate) async fn http2(port: u16, target: &str) -> Result<Reply, String> {
    http2_request(port, Request::builder().uri(format!("http://api{target}")), b"").await
}

/// Makes a unary gRPC call with an empty message, on a new connection.
pub async fn grpc(port: u16, method: &str) -> Result<Reply, String> {
    grpc_with(port, method, &[]).await
}

/// The same with further headers.
pub async fn grpc_with(port: u16, method: &str, headers: &[(&str, &str)]) -> Result<Reply, String> {
    let request = headers
        .iter()
        .fold(Request::builder(), |request, (name, value)| request.header(*name, *value))
        .method("POST")
        .uri(format!("http://api{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    http2_request(port, request, &[0; 5]).await
}

/// Sends the bytes of an HTTP request unmodified on a new connection, and returns the HTTP response.
pub async fn raw(port: u16, request: &[u8]) -> Result<String, String> {
    exchange(&mut with_timeout(connect(port)).await?, request).await
}

/// Sends the bytes of an HTTP request on a connection, and returns the HTTP response.
pub async fn exchange(
    stream: &mut (impl AsyncReadExt + AsyncWriteExt + Unpin),
    request: &[u8],
) -> Result<String, String> {
    with_timeout(async {
        stream.write_all(request).await.map_err(|error| format!("writing: {error}"))?;
        read_answer(stream).await
    })
    .await
}

/// Reads an HTTP/1.1 response to the end of its body, without waiting for the end of the connection: a proxy may keep
/// it open.
pub(crate) async fn read_answer(stream: &mut (impl AsyncReadExt + Unpin)) -> Result<String, String> {
    let mut answer = Vec::new();
    while !is_whole(&String::from_utf8_lossy(&answer)) {
        match stream.read_buf(&mut answer).await {
            Err(error) => return Err(format!("reading: {error}")),
            Ok(0) if answer.is_empty() => return Err("closed".to_owned()),
            Ok(0) => break,
            Ok(_) => {}
        }
    }
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// Whether an HTTP/1.1 response is complete: its headers, and a body of the length in `Content-Length`.
fn is_whole(answer: &str) -> bool {
    let Some((head, body)) = answer.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok())?
    });
    length.is_some_and(|length| body.len() >= length)
}
