//! A test client for mutual TLS with its own certificate, which can send any bytes as a request.

use std::sync::Arc;
use std::time::Duration;

use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use weft_mesh::request::Request;
use weft_model::ca::Leaf;
use weft_testkit::{Identity, SECOND, any_server, until_ok};

/// A test client for mutual TLS with its own certificate.
#[derive(Clone)]
pub(crate) struct Caller(TlsConnector);

/// The test client's connection to a sidecar; `None` if it was refused or closed.
pub(crate) struct Connection(Option<Box<dyn Duplex>>);

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// The result of a request to a sidecar: an HTTP response or a closed connection.
#[derive(Debug, PartialEq)]
pub(crate) enum Answer {
    Http { status: u16, body: String },
    Closed,
}

impl Caller {
    /// Creates a test client with this certificate.
    pub(crate) fn new(leaf: &Leaf) -> Self {
        let identity = Identity { chain: leaf.cert_pem.clone(), key: leaf.private_key_pem.0.clone() };
        Self(TlsConnector::from(Arc::new(any_server(Some(&identity)))))
    }

    /// Connects to the port of a sidecar, after waiting until it is open.
    pub(crate) async fn connect(&self, port: u16) -> Connection {
        let name = ServerName::try_from("api.default.dc1.internal").unwrap();
        let stream = self.0.connect(name, open(port).await).await.ok();
        Connection(stream.map(|stream| Box::new(stream) as Box<dyn Duplex>))
    }
}

/// Connects to the port of an upstream without TLS, as an application does.
pub(crate) async fn connect_plain(port: u16) -> Connection {
    Connection(Some(Box::new(open(port).await)))
}

async fn open(port: u16) -> TcpStream {
    let connect = async || TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| error.to_string());
    let (tcp, _) = until_ok(&format!("port {port} opens"), SECOND, connect).await;
    tcp.set_nodelay(true).unwrap();
    tcp
}

impl Connection {
    /// Sends a request.
    pub(crate) async fn send(&mut self, request: &Request) -> Answer {
        let mut head =
            format!("{} {} HTTP/1.1\r\nhost: {}\r\n", request.method, request.path, request.authority).into_bytes();
        for (name, value) in &request.headers {
            head.extend_from_slice(name.as_bytes());
            head.extend_from_slice(b": ");
            head.extend_from_slice(value);
            head.extend_from_slice(b"\r\n");
        }
        head.extend_from_slice(b"content-length: 0\r\n\r\n");
        self.send_raw(&head).await
    }

    /// Sends the request line and headers of an HTTP request unchanged.
    pub(crate) async fn send_raw(&mut self, head: &[u8]) -> Answer {
        let exchange = self.exchange(head);
        let answer = tokio::time::timeout(Duration::from_secs(30), exchange)
            .await
            .expect("a response or the end of the connection within 30 seconds");
        if answer.is_none() {
            self.0 = None;
        }
        answer.unwrap_or(Answer::Closed)
    }

    /// Returns the first bytes that the server sends before it gets a request; empty if it closes the connection.
    pub(crate) async fn first_bytes(&mut self) -> Vec<u8> {
        let Some(stream) = self.0.as_mut() else { return Vec::new() };
        let mut bytes = [0; 1024];
        let read = tokio::time::timeout(Duration::from_secs(30), stream.read(&mut bytes)).await;
        bytes[..read.expect("bytes or the end of the connection within 30 seconds").unwrap_or(0)].to_vec()
    }

    async fn exchange(&mut self, head: &[u8]) -> Option<Answer> {
        let stream = self.0.as_mut()?;
        stream.write_all(head).await.ok()?;
        let mut answer = Vec::new();
        loop {
            let mut bytes = [0; 8192];
            let read = stream.read(&mut bytes).await.ok()?;
            if read == 0 {
                return None;
            }
            answer.extend_from_slice(&bytes[..read]);
            let text: String = answer.iter().map(|byte| char::from(*byte)).collect();
            let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
            let length = |line: &str| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok();
            let wanted: usize = head.lines().find_map(length).unwrap_or(0);
            if body.len() >= wanted {
                let closes = head.to_ascii_lowercase().contains("connection: close");
                let status = head.split(' ').nth(1)?.parse().ok()?;
                let answer = Answer::Http { status, body: body.to_owned() };
                if closes {
                    self.0 = None;
                }
                return Some(answer);
            }
        }
    }
}

impl Answer {
    /// The status code of the HTTP response; 0 if the connection was closed.
    pub(crate) fn status(&self) -> u16 {
        match self {
            Self::Http { status, .. } => *status,
            Self::Closed => 0,
        }
    }

    /// The path that the application received; `None` if the sidecar did not forward the request.
    pub(crate) fn forwarded_path(&self) -> Option<&str> {
        match self {
            Self::Http { status: 200, body } => body.split(' ').nth(1),
            Self::Http { .. } | Self::Closed => None,
        }
    }
}
