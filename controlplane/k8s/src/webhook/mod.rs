//! The HTTPS server of the controller: the admission webhooks for the API server, and the login for pods. Every replica
//! serves them, and keeps no state for them.

mod admission;
pub(crate) mod compare;
pub(crate) mod login;
pub(crate) mod node;
mod preview;
mod solver;
mod usage;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Body as _, Incoming};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;
use weft_http::{Body, Handler, Stop};

use crate::controller::Context;
use crate::http::{Error, JSON, with_causes};

/// A review of a change has two objects of up to 1.5 MiB.
const REVIEW_BYTES_MAX: usize = 4 << 20;
const LOGIN_BYTES_MAX: usize = 16 << 10;
/// The target and the headers of an HTTP/1 request. This also bounds the buffer of each connection.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The number of reviews, and of logins, that are handled at the same time, which bounds their memory and their load on the API server.
const REQUESTS_MAX: usize = 16;
/// A client's requests wait while their bodies together would be larger than one review. Each counts at least this much.
const REQUEST_BYTES_MIN: usize = REVIEW_BYTES_MAX / 12;
const CONNECTIONS_MAX: usize = 2048;
const STREAMS_MAX: u32 = 32;
/// The time for a handshake, and for the head and the body of a request.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection is closed after this time, so that idle ones do not stay.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(120);
const CERTIFICATE_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The status and the message of a refused request.
type Refusal = (StatusCode, String);

/// The requests that have a body.
#[derive(Clone, Copy)]
enum Endpoint {
    Login,
    Node,
    Mutate,
    Validate,
    Compare,
}

struct Server {
    context: Context,
    reviews: Semaphore,
    /// Logins wait for the servers, which must not delay reviews.
    logins: Semaphore,
    /// The bytes that each client may still send. Each connection of the client holds a reference.
    clients: Mutex<BTreeMap<IpAddr, Weak<Semaphore>>>,
}

/// Serves connections. Returns only if the controller cannot issue its certificate.
pub(crate) async fn serve(context: Context, listener: TcpListener) {
    let server = Arc::new(Server {
        context,
        reviews: Semaphore::new(REQUESTS_MAX),
        logins: Semaphore::new(REQUESTS_MAX),
        clients: Mutex::default(),
    });
    tokio::select! {
        () = accept(Arc::clone(&server), listener) => {}
        () = usage::report(&server) => {}
    }
}

async fn accept(server: Arc<Server>, listener: TcpListener) {
    let mut tasks = JoinSet::new();

    loop {
        let acceptor = match acceptor(&server.context) {
            Ok(acceptor) => acceptor,
            Err(error) => return tracing::error!("{error}"),
        };

        let renewal = Instant::now() + CERTIFICATE_AGE_MAX;
        while Instant::now() < renewal {
            let Ok((stream, client)) = listener.accept().await else {
                // The process has no file descriptor left, or the client has gone.
                sleep(Duration::from_millis(50)).await;
                continue;
            };

            // Ended connections are removed first, so that `tasks` counts the open ones.
            while tasks.try_join_next().is_some() {}
            // A client with too many connections loses this one. Its others share one budget of request bytes.
            if let Some(budget) = server.admit(client.ip(), tasks.len()) {
                weft_tasks::spawn_in(&mut tasks, connection(Arc::clone(&server), budget, acceptor.clone(), stream));
            }
        }
    }
}

/// Issues a certificate whose key exists only in this process.
fn acceptor(context: &Context) -> Result<TlsAcceptor, Error> {
    let issued = context.authority.issue(&[context.settings.controller_host()])?;
    let config = || -> Result<_, Box<dyn std::error::Error>> {
        let certificate = CertificateDer::from_pem_slice(issued.certificate.as_bytes())?;
        let key = PrivateKeyDer::from_pem_slice(issued.key.reveal().as_bytes())?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        Ok(config.with_no_client_auth().with_single_cert(vec![certificate], key)?)
    };
    let mut config =
        config().map_err(|error| Error::Invalid(format!("cannot use the certificate: {}", with_causes(&*error))))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

async fn connection(server: Arc<Server>, budget: Arc<Semaphore>, acceptor: TlsAcceptor, stream: TcpStream) {
    // Without this option, small responses wait for acknowledgements; they still arrive.
    let _ = stream.set_nodelay(true);
    let Ok(Ok(stream)) = timeout(READ_TIMEOUT, acceptor.accept(stream)).await else { return };
    let client = Arc::new((server, budget));
    let handler = Handler::new(move |request| {
        let client = Arc::clone(&client);
        async move { Ok(response(client.0.answer(&client.1, request).await)) }
    });
    let handler = handler.with_head_limit(HEAD_BYTES_MAX);
    let mut builder = weft_http::builder();
    builder.http1().header_read_timeout(READ_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    builder.http2().max_concurrent_streams(STREAMS_MAX);
    let stop = Stop::when(sleep(CONNECTION_AGE_MAX), 3 * READ_TIMEOUT);
    // The errors of a connection are those of its client.
    let _ = weft_http::serve_connection(&builder, Box::new(stream), handler, stop).await;
}

/// The number of connections that one client may have while all clients together have `open`. The API server opens one
/// for each concurrent review. The limit falls when half of all connections are used, so that a few pods cannot use all.
const fn connections_per_client(open: usize) -> usize {
    match open {
        CONNECTIONS_MAX.. => 0,
        _ if open >= CONNECTIONS_MAX / 2 => 32,
        _ => 256,
    }
}

impl Server {
    /// The budget of a client with a new connection; `None` if it has too many.
    fn admit(&self, client: IpAddr, open: usize) -> Option<Arc<Semaphore>> {
        let mut clients = self.clients.lock();
        clients.retain(|_, budget| budget.strong_count() > 0);
        let budget =
            clients.get(&client).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(REVIEW_BYTES_MAX)));
        clients.insert(client, Arc::downgrade(&budget));
        (Arc::strong_count(&budget) <= connections_per_client(open)).then_some(budget)
    }

    /// Routes a request, and handles it within the client's `budget` of bytes and the limit of concurrent requests.
    ///
    /// A request that exceeds either waits for its turn, and is not rejected.
    async fn answer(&self, budget: &Semaphore, request: Request<Incoming>) -> Result<Value, Refusal> {
        let (head, body) = request.into_parts();
        let endpoint = match (head.method, head.uri.path()) {
            (Method::GET, "/ready") => return Ok(json!(true)),
            (Method::POST, "/login") => Endpoint::Login,
            (Method::POST, node::PATH) => Endpoint::Node,
            (Method::POST, "/mutate") => Endpoint::Mutate,
            (Method::POST, "/validate") => Endpoint::Validate,
            (Method::POST, path) if compare::is_path(&self.context, path) => Endpoint::Compare,
            _ => {
                // An answer before the end of the body resets an HTTP/2 stream, and some clients then discard the answer.
                discard(body).await;
                let why = "expected POST /mutate, /validate, /login or /node, or GET /ready";
                return Err((StatusCode::NOT_FOUND, why.to_owned()));
            }
        };
        let (limit, slots) = match endpoint {
            Endpoint::Login | Endpoint::Node => (LOGIN_BYTES_MAX, &self.logins),
            Endpoint::Mutate | Endpoint::Validate | Endpoint::Compare => (REVIEW_BYTES_MAX, &self.reviews),
        };

        // The request takes a shared slot only after its body has arrived, so a slow client delays nobody else.
        let announced = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
        let bytes = announced.unwrap_or(limit).min(limit).max(REQUEST_BYTES_MIN);
        let _bytes = budget.acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX)).await;
        let body = read(body, limit).await?;
        let _slot = slots.acquire().await;

        let review = || {
            weft_codec::json::from_slice(&body)
                .map_err(|error| (StatusCode::BAD_REQUEST, format!("expected an AdmissionReview: {error}")))
        };
        match endpoint {
            Endpoint::Login => login::answer(&self.context, &body).await,
            Endpoint::Node => node::answer(&self.context, &body).await,
            Endpoint::Mutate => Ok(admission::mutate(&self.context, review()?).await),
            Endpoint::Validate => Ok(admission::validate(&self.context, review()?).await),
            Endpoint::Compare => Ok(compare::answer(&self.context, review()?).await),
        }
    }
}

async fn read(body: Incoming, limit: usize) -> Result<Bytes, Refusal> {
    match timeout(READ_TIMEOUT, Limited::new(body, limit).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) => {
            Err((StatusCode::BAD_REQUEST, format!("cannot read a body of at most {limit} bytes: {error}")))
        }
        Err(_) => Err((StatusCode::REQUEST_TIMEOUT, format!("the body did not arrive within {READ_TIMEOUT:?}"))),
    }
}

/// Reads a body without keeping it, within the limits of a review.
async fn discard(body: Incoming) {
    let mut body = Limited::new(body, REVIEW_BYTES_MAX);
    let reading = async { while let Some(Ok(_)) = body.frame().await {} };
    let _ = timeout(READ_TIMEOUT, reading).await;
}

fn response(answer: Result<Value, Refusal>) -> Response<Body> {
    let (status, body) =
        answer.map_or_else(|(status, message)| (status, json!({"message": message})), |body| (StatusCode::OK, body));
    let mut response = Response::new(Body::from(body.to_string()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(JSON));
    response
}

#[cfg(test)]
mod tests {
    use super::connections_per_client;

    #[test]
    fn clients_that_take_all_they_can_leave_connections_for_others() {
        let take = |open: usize| open + (0..).take_while(|own| *own < connections_per_client(open + own)).count();
        assert_eq!(take(0), 256);
        let open = (0..32).fold(0, |open, _| take(open));
        assert_eq!(take(open) - open, 32);
    }
}
