//! Runs the probes and lifecycle hooks of a pod for the kubelet, which has no certificate of the mesh.
//!
//! ```text
//! kubelet ─> prober ─the request of the pod's spec, and its redirects─> application
//! ```
//!
//! Anybody can call the prober. So a caller chooses nothing of the request but `User-Agent`, and gets only the status, or
//! the metrics that the pod has published.

mod drain;
mod metrics;
mod request;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use weft_http::{Body, Handler, Stop};

/// The environment variable with the probes, in JSON.
pub const VARIABLE: &str = "WEFT_PROBES";

/// The environment variable with the path of the socket on which the prober runs Envoy's advisor.
pub const ADVISOR_VARIABLE: &str = "WEFT_ADVISOR_SOCKET";

/// The limits of one port.
const CONNECTIONS_MAX: usize = 256;
const CLIENT_CONNECTIONS_MAX: usize = 16;
const HEAD_BYTES_MAX: usize = 16 << 10;
const HEAD_TIMEOUT: Duration = Duration::from_secs(2);

/// A probe or a hook.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Probe {
    /// The port that the kubelet calls.
    pub(crate) listener_port: u16,
    /// The path that the kubelet calls for a hook. A hook has effects, so the path is random.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hook_path: Option<String>,
    pub(crate) scheme: Scheme,
    pub(crate) port: u16,
    /// The path with its query.
    pub(crate) path: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) headers: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Scheme {
    #[default]
    Http,
    Https,
    Tcp,
    /// The metrics of the application, followed by those of its proxy.
    Metrics,
    /// The hook that drains Envoy, whose admin interface has the probe's port.
    Drain,
}

/// Opens the ports of the probes in the value of [`VARIABLE`], and serves them until the result is dropped.
///
/// # Errors
/// The value is invalid, or a port cannot be opened.
pub fn start(probes: &str) -> io::Result<JoinSet<()>> {
    let probes = weft_codec::json::from_str::<Vec<Probe>>(probes)?;
    let ports: BTreeSet<_> = probes.iter().map(|probe| probe.listener_port).collect();

    let mut tasks = JoinSet::new();
    for port in ports {
        let listener = crate::http::listen((Ipv4Addr::UNSPECIFIED, port).into(), true)?;
        let port_probes = probes.iter().filter(|probe| probe.listener_port == port).cloned().collect();
        weft_tasks::spawn_in(&mut tasks, serve(listener, port_probes));
    }
    Ok(tasks)
}

/// Accepts connections on one port, and closes those that exceed the limits.
async fn serve(listener: TcpListener, probes: Arc<[Probe]>) {
    let mut connections = JoinSet::new();
    // Each connection holds a clone of its client's `Arc`, so the reference count tracks the client's open connections.
    let mut clients = BTreeMap::<IpAddr, Arc<()>>::new();
    loop {
        let Ok((stream, address)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };

        // Forget finished connections, and clients that have none left.
        while connections.try_join_next().is_some() {}
        clients.retain(|_, client| Arc::strong_count(client) > 1);

        // Every address may open one connection even if the port is full, so that other pods cannot keep the kubelet out.
        let client_limit = if connections.len() < CONNECTIONS_MAX { CLIENT_CONNECTIONS_MAX } else { 1 };
        let client = clients.entry(address.ip()).or_default();
        let open_connections = Arc::strong_count(client) - 1;
        if open_connections < client_limit {
            weft_tasks::spawn_in(&mut connections, connection(stream, Arc::clone(&probes), Arc::clone(client)));
        }
    }
}

/// Serves one request. The kubelet enforces the timeout: when it disconnects, the request to the application ends too.
async fn connection(stream: TcpStream, probes: Arc<[Probe]>, _client: Arc<()>) {
    let Ok(pod) = stream.local_addr() else { return };
    let mut builder = weft_http::builder().http1_only();
    builder.http1().keep_alive(false).max_buf_size(HEAD_BYTES_MAX).header_read_timeout(HEAD_TIMEOUT);
    let handler = Handler::new(move |request| {
        let probes = Arc::clone(&probes);
        async move { Ok(answer(&probes, pod.ip().to_canonical(), request).await?) }
    });
    let handler = handler.with_head_limit(HEAD_BYTES_MAX);
    // The errors of a connection are those of its client.
    let _ = weft_http::serve_connection(&builder, Box::new(stream), handler, Stop::never()).await;
}

/// Runs the probe at the request's path. An error closes the connection without a response.
async fn answer(probes: &[Probe], pod: IpAddr, request: Request<Incoming>) -> Result<Response<Body>, String> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Ok(empty_response(StatusCode::NOT_FOUND));
    }
    let Some(probe) = probes.iter().find(|probe| probe.is_at(request.uri().path())) else {
        return Ok(empty_response(StatusCode::NOT_FOUND));
    };
    if probe.scheme == Scheme::Metrics {
        return Ok(metrics::merged(probe, pod).await);
    }

    match request::run(probe, pod, request.headers().get(header::USER_AGENT)).await {
        Ok(status) => Ok(empty_response(status)),
        // For the kubelet, a hook fails only if it gets no response.
        Err(why) if probe.hook_path.is_some() => Err(why),
        Err(_) => Ok(empty_response(StatusCode::SERVICE_UNAVAILABLE)),
    }
}

fn empty_response(status: StatusCode) -> Response<Body> {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}

impl Probe {
    fn is_at(&self, path: &str) -> bool {
        let expected = self.hook_path.as_deref().or_else(|| self.path.split(['?', '#']).next()).unwrap_or_default();
        // Compare digests, so that the timing does not reveal the secret path of a hook.
        let digest = |path| crate::names::digest(&percent_encoding::percent_decode_str(path).decode_utf8_lossy(), 64);
        digest(expected) == digest(path)
    }
}

#[cfg(test)]
mod tests {
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_caller_gets_the_status_that_the_kubelet_would_see_and_nothing_else() {
        let port = application("127.0.0.1").await;
        let probe = |path: &str| Probe { port, path: path.to_owned(), ..Probe::default() };
        let hook = |probe| Probe { hook_path: Some("/random".to_owned()), ..probe };
        let closed = || Probe { port: 0, ..probe("/") };
        for (probe, path, status) in [
            (probe("/to?/ok"), "/to?/broken", "200"),
            (probe("/to?/ok"), "/ok", "404"),
            (probe("/to?a/../broken"), "/to", "500"),
            (probe(&format!("/to?http://127.0.0.1:{port}/broken")), "/to", "500"),
            (probe(&format!("/to?http://127.0.0.2:{port}/broken")), "/to", "200"),
            (probe("/loop"), "/loop", "503"),
            (Probe { headers: vec![("Host".to_owned(), "shop".to_owned())], ..probe("/to?/host") }, "/to", "200"),
            (probe("/host"), "/host", "500"),
            (Probe { scheme: Scheme::Tcp, ..probe("/") }, "/", "200"),
            (Probe { scheme: Scheme::Tcp, ..closed() }, "/", "503"),
            (hook(probe("/ok")), "/random", "200"),
            (hook(probe("/ok")), "/ok", "404"),
            (hook(closed()), "/random", ""),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let mut response = String::new();
            client.write_all(format!("GET {path} HTTP/1.1\r\nhost: pod\r\n\r\n").as_bytes()).await.unwrap();
            tokio::spawn(serve(listener, [probe.clone()].into()));
            client.read_to_string(&mut response).await.unwrap();
            assert_eq!(response.split(' ').nth(1).unwrap_or_default(), status, "{probe:?} at {path}");
            assert!(!response.contains("private") && !response.contains("location"), "{response}");
        }
    }

    #[tokio::test]
    async fn a_head_above_the_limit_runs_no_probe() {
        let probe = Probe { port: application("127.0.0.1").await, path: "/ok".to_owned(), ..Probe::default() };
        for (size, is_answered) in
            [(HEAD_BYTES_MAX / 2, true), (HEAD_BYTES_MAX, false), (HEAD_BYTES_MAX * 3 / 2, false)]
        {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let request = format!("GET /ok HTTP/1.1\r\nhost: pod\r\nx-large: {}\r\n\r\n", "x".repeat(size));
            client.write_all(request.as_bytes()).await.unwrap();
            tokio::spawn(serve(listener, [probe.clone()].into()));

            // If the prober has not read the whole request, a reset follows its response.
            let mut response = Vec::new();
            let _ = client.read_to_end(&mut response).await;
            let status = if is_answered { "HTTP/1.1 200" } else { "HTTP/1.1 431" };
            assert!(response.starts_with(status.as_bytes()), "{size}: {}", String::from_utf8_lossy(&response));
        }
    }

    #[tokio::test]
    async fn the_application_may_listen_on_the_address_of_its_pod() {
        let probe = Probe { port: application("127.0.0.2").await, path: "/to?/ok".to_owned(), ..Probe::default() };
        assert_eq!(request::run(&probe, [127, 0, 0, 2].into(), None).await, Ok(StatusCode::OK));
        assert!(request::run(&probe, [127, 0, 0, 3].into(), None).await.is_err());
    }

    async fn application(address: &str) -> u16 {
        let listener = TcpListener::bind((address, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let answer = |request: Request<Incoming>| async move {
            let status = match request.uri().path() {
                "/to" | "/loop" => 302,
                "/ok" => 200,
                "/host" if request.headers()["host"] == "shop" => 200,
                _ => 500,
            };
            let location = request.uri().query().unwrap_or("/loop");
            Response::builder().status(status).header("location", location).body("private".to_owned())
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer)));
            }
        });
        port
    }
}
