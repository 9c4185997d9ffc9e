//! A small HTTPS server whose responses, valid or faulty, are chosen by a test.

use std::sync::Arc;
use std::time::Duration;

use rcgen::{CertificateParams, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::task::AbortOnDropHandle;

/// Chooses the test server's response from the path and the whole request.
pub(super) type Choose = dyn Fn(&str, &str) -> Answer + Send + Sync;

pub(super) enum Answer {
    Json(Value),
    Status(u16, &'static str),
    Redirect(String),
    /// A JSON response of at least this many bytes.
    Long(usize),
    /// A response with an endless body, which arrives one byte at a time.
    Drip,
    Hang,
    Cut,
}

/// A running HTTPS server for tests. Dropping this stops the server.
pub(super) struct Endpoint {
    pub(super) url: String,
    pub(super) ca: String,
    _serving: AbortOnDropHandle<()>,
}

impl Endpoint {
    /// Starts the HTTPS test server on a free port, with a certificate for this host name.
    pub(super) async fn named(name: &str, choose: impl Fn(&str, &str) -> Answer + Send + Sync + 'static) -> Self {
        Self::certified(CertificateParams::new([name.to_owned()]).unwrap(), choose).await
    }

    /// Starts the HTTPS test server with a self-signed certificate.
    pub(super) async fn certified(
        params: CertificateParams,
        choose: impl Fn(&str, &str) -> Answer + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.43.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = config.with_no_client_auth().with_single_cert(vec![certificate.der().clone()], key).unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let choose: Arc<Choose> = Arc::new(choose);
        let serving = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                tokio::spawn(serve(acceptor.clone(), stream, Arc::clone(&choose)));
            }
        });
        Self { url, ca: certificate.pem(), _serving: AbortOnDropHandle::new(serving) }
    }

    /// Starts the HTTPS test server with a certificate for its IP address.
    pub(super) async fn start(choose: impl Fn(&str, &str) -> Answer + Send + Sync + 'static) -> Self {
        Self::named("127.43.0.1", choose).await
    }
}

/// The URL under which a request has reached the test server.
pub(super) fn own_url(request: &str) -> String {
    format!("https://{}", request.lines().find_map(|line| line.strip_prefix("host: ")).unwrap())
}

async fn serve(acceptor: TlsAcceptor, stream: TcpStream, choose: Arc<Choose>) {
    // The TLS handshake fails if the client does not trust the server's certificate.
    let Ok(mut stream) = acceptor.accept(stream).await else { return };
    let mut request = String::new();
    let mut buffer = [0; 4096];
    while !is_whole(&request) {
        let Ok(read @ 1..) = stream.read(&mut buffer).await else { return };
        request.push_str(std::str::from_utf8(&buffer[..read]).unwrap());
    }
    let path = request.split(' ').nth(1).unwrap().to_owned();
    // Writing the response fails if the client closes the connection early.
    drop(answer(&mut stream, choose(&path, &request)).await);
    drop(stream.shutdown().await);
}

fn is_whole(request: &str) -> bool {
    let Some((head, body)) = request.split_once("\r\n\r\n") else { return false };
    let length =
        head.lines().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ").map(str::to_owned));
    length.is_none_or(|length| body.len() >= length.parse::<usize>().unwrap())
}

async fn answer(stream: &mut TlsStream<TcpStream>, answer: Answer) -> std::io::Result<()> {
    match answer {
        Answer::Json(value) => whole(stream, "200 OK", "", &value.to_string()).await,
        Answer::Status(code, body) => whole(stream, &format!("{code} As chosen"), "", body).await,
        Answer::Redirect(to) => whole(stream, "307 Temporary Redirect", &format!("Location: {to}\r\n"), "").await,
        Answer::Long(bytes) => whole(stream, "200 OK", "", &format!("{{\"keys\": [{}]}}", " ".repeat(bytes))).await,
        Answer::Drip => {
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 100000\r\n\r\n").await?;
            loop {
                stream.write_all(b" ").await?;
                stream.flush().await?;
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        Answer::Hang => std::future::pending().await,
        Answer::Cut => stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{").await,
    }
}

async fn whole(stream: &mut TlsStream<TcpStream>, status: &str, more: &str, body: &str) -> std::io::Result<()> {
    let head = format!("HTTP/1.1 {status}\r\n{more}Content-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(body.as_bytes()).await?;
    stream.flush().await
}
