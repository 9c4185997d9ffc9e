//! A server on 127.0.0.1 with which a command lends its credentials to a browser, or to its own client.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::{HeaderName, Method, Request, Response, StatusCode, header};
use futures::FutureExt as _;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::{Body, Handler, Router, Stop, accept, builder, serve_connection};

const CONNECTIONS_MAX: usize = 64;
/// A client takes the key for an ACL token.
const KEY_HEADER: &str = "x-consul-token";

/// Serves until it is dropped.
pub struct Loopback {
    pub address: SocketAddr,
    _task: JoinSet<()>,
}

impl Loopback {
    /// The limit for the body of a request that is relayed.
    pub const BODY_BYTES_MAX: usize = 8 << 20;

    /// Whether a header of a request is relayed.
    #[must_use]
    pub fn relays(name: &HeaderName) -> bool {
        name.as_str().starts_with("x-weft-") || [header::ACCEPT, header::CONTENT_TYPE].contains(name)
    }

    /// Listens on a port, or with 0 on a free one. `api` answers the requests that have `key`, so that other users of the machine
    /// get nothing but the `files` of the web UI.
    ///
    /// # Errors
    /// The port cannot be opened.
    pub async fn start(port: u16, key: &str, files: Router, api: Router) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let listener =
            listener.map_err(|error| io::Error::other(format!("cannot listen on 127.0.0.1:{port}: {error}")))?;
        let address = listener.local_addr()?;

        let key = key.to_owned();
        let mut task = JoinSet::new();
        let router = move |request: Request<Body>, has_sent_key: &AtomicBool| {
            let path = request.uri().path();
            let is_file = request.method() == Method::GET && (path == "/" || path.starts_with("/ui"));
            if has_key(&request, &key) {
                has_sent_key.store(true, Ordering::Relaxed);
                return api.answer(request);
            }
            if is_file {
                return files.answer(request);
            }
            let refusal = "ACL not found: open the address that \"weft ui\" has printed".to_owned();
            Box::pin(std::future::ready(Self::error(StatusCode::FORBIDDEN, refusal)))
        };

        weft_tasks::spawn_in(&mut task, async move {
            let mut connections = Vec::<(JoinSet<()>, Arc<AtomicBool>)>::new();
            loop {
                let (stream, _) = accept(&listener).await;
                connections.retain_mut(|(task, _)| task.try_join_next().is_none());
                // Connections of strangers make room first, so that they cannot lock the user out.
                if connections.len() >= CONNECTIONS_MAX {
                    let oldest = connections.iter().position(|(_, has_sent_key)| !has_sent_key.load(Ordering::Relaxed));
                    connections.remove(oldest.unwrap_or_default());
                }

                let mut task = JoinSet::new();
                let has_sent_key = Arc::<AtomicBool>::default();
                let router = router.clone();
                let flag = Arc::clone(&has_sent_key);
                let handler = Handler::new(move |request| router(request.map(Body::new), &flag).map(Ok));
                weft_tasks::spawn_in(&mut task, async move {
                    // The errors of a connection are those of its client.
                    let _ = serve_connection(&builder(), Box::new(stream), handler, Stop::never()).await;
                });
                connections.push((task, has_sent_key));
            }
        });

        Ok(Self { address, _task: task })
    }

    /// A response with an error text.
    #[must_use]
    pub fn error(status: StatusCode, text: String) -> Response<Body> {
        let mut response = Response::new(Body::from(text));
        *response.status_mut() = status;
        response
    }
}

/// The time of the comparison does not depend on the first difference.
fn has_key(request: &Request<Body>, key: &str) -> bool {
    let sent = request.headers().get(KEY_HEADER).map_or(&[][..], |sent| sent.as_bytes());
    sent.len() == key.len()
        && sent.iter().zip(key.bytes()).fold(0, |differs, (one, other)| differs | (one ^ other)) == 0
}
