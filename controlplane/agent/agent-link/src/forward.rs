//! Forwards requests to a server of the cluster or of another datacenter, and to another server if the connection is lost
//! and repeating the request is safe.

use std::time::Duration;

use axum::body::Body;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{CONNECTION, CONTENT_TYPE, EXPECT, HOST, HeaderName, HeaderValue, TE, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, Uri, Version};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use tokio::time::{Instant, sleep};
use tonic::Status;
use weft_access::Acl;
use weft_host::forwarded::{Forward, Origin, Undelivered};

use crate::connection::{RequestError, SendError, Servers};
use crate::message::{NODE, TOKEN};
use crate::relayed::Recipient;

/// How long a forwarded request waits for a server to be found: Consul's `rpc_hold_timeout`.
const HOLD_MAX: Duration = Duration::from_secs(7);
const RETRY: Duration = Duration::from_millis(100);

/// The number of lost connections after which a forwarded request fails: more than the connection attempts that fit
/// into [`HOLD_MAX`].
const TRIES_MAX: u32 = 128;

/// Request bodies up to this many bytes are buffered, so that the request can be repeated.
pub const KEPT_MAX: u64 = 1 << 20;

/// The header of a request whose token is the default token of an agent.
const IS_DEFAULT_TOKEN: HeaderName = HeaderName::from_static("x-weft-default-token");

/// Headers that concern one connection and are not forwarded.
const HOP_BY_HOP: [HeaderName; 6] =
    [CONNECTION, HOST, EXPECT, TRANSFER_ENCODING, UPGRADE, HeaderName::from_static("keep-alive")];

/// Where requests are forwarded to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// The servers of this client agent.
    OwnServers,
    OtherDatacenter,
}

impl Destination {
    /// How long a request waits for a server to be found.
    fn hold(self) -> Duration {
        match self {
            Self::OwnServers => HOLD_MAX,
            Self::OtherDatacenter => Duration::ZERO,
        }
    }

    /// Consul's error if no server can be reached.
    fn unreachable(self) -> String {
        match self {
            Self::OwnServers => "No known Consul servers",
            Self::OtherDatacenter => "Remote DC has no server currently reachable",
        }
        .to_owned()
    }
}

/// Forwards requests to servers. Cheap to clone.
#[derive(Clone)]
pub struct Forwarder {
    pub servers: Servers,
    pub acl: Acl,
    pub to: Destination,
}

impl Forward for Forwarder {
    fn pass_on(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let this = self.clone();
        async move { this.respond(request).await }.boxed()
    }
}

impl Forwarder {
    async fn respond(&self, request: Request<Body>) -> Response<Body> {
        let is_grpc = is_grpc(request.headers());
        match self.forward(request).await {
            Ok(response) => response,
            // gRPC clients retry after `UNAVAILABLE`.
            Err(why) if is_grpc => Status::unavailable(why).into_http(),
            Err(why) => Undelivered::response(why),
        }
    }

    /// Sends a request to a server, and retries on another connection if that cannot repeat a write.
    async fn forward(&self, request: Request<Body>) -> Result<Response<Body>, String> {
        let (mut head, body) = request.into_parts();
        let recipient = Recipient::of(&head);
        self.adapt(&mut head)?;

        let is_safe = matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS);
        // A small body is buffered so that it can be sent again. Any other body is streamed, at most once.
        let is_small = body.size_hint().upper().is_some_and(|size| size <= KEPT_MAX);
        let (buffered, mut stream) = if is_small {
            (Some(body.collect().await.map_err(|error| error.to_string())?.to_bytes()), None)
        } else {
            (None, Some(body))
        };

        let mut deadline = Instant::now() + self.to.hold();
        for _ in 0..TRIES_MAX {
            let connection = match self.to {
                Destination::OwnServers => self.servers.connection().await,
                Destination::OtherDatacenter => self.servers.connection_if_reachable().await,
            };
            let connection = match connection {
                Ok(connection) => connection,
                Err(RequestError::Unreachable(_) | RequestError::ConnectionLost(_)) if Instant::now() < deadline => {
                    sleep(RETRY).await;
                    continue;
                }
                Err(RequestError::Refused(_, why)) => return Err(why),
                Err(lost) => {
                    tracing::debug!(%lost, "cannot forward a request");
                    return Err(self.to.unreachable());
                }
            };

            let body = match (&buffered, stream.take()) {
                (Some(bytes), _) => Body::from(bytes.clone()),
                (None, Some(body)) => body,
                (None, None) => return Err("rpc error making call: EOF".to_owned()),
            };

            match connection.send(Request::from_parts(head.clone(), body)).await {
                Ok(response) => return Ok(answer(response).map(|body| self.servers.relayed().relay(recipient, body))),
                Err(SendError::NotSent(request)) => {
                    self.servers.retire(&connection);
                    stream = buffered.is_none().then(|| request.into_body());
                }
                Err(SendError::ConnectionLost(why)) => {
                    self.servers.retire(&connection);
                    tracing::debug!(%why, "lost the connection to the server before its response");
                    if !is_safe || buffered.is_none() {
                        return Err(format!("rpc error making call: {why}"));
                    }
                    // A blocking query may have used up the time limit for finding a server, so that limit starts
                    // again.
                    deadline = Instant::now() + self.to.hold();
                }
            }
        }

        Err(format!("rpc error making call: lost {TRIES_MAX} connections to servers in a row"))
    }

    /// Adapts a request to HTTP/2 and adds a client agent's node and, if the request has no token, the default token.
    fn adapt(&self, head: &mut Parts) -> Result<(), String> {
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        head.uri = format!("https://server{path}").parse::<Uri>().map_err(|error| error.to_string())?;
        head.version = Version::HTTP_2;
        let origin = Origin::to_pass_on(self.servers.node(), &head.extensions, &head.headers);
        head.extensions.clear();
        for name in HOP_BY_HOP {
            head.headers.remove(name);
        }
        if head.headers.get(TE).is_some_and(|te| te != "trailers") {
            head.headers.remove(TE);
        }
        head.headers.remove(NODE);
        if self.to == Destination::OwnServers {
            let node = self.servers.node().name.as_str();
            head.headers.insert(NODE, HeaderValue::from_str(node).map_err(|error| error.to_string())?);
            add_default_token(head, &self.acl);
        }
        if let Some(origin) = origin {
            head.headers.append(NODE, origin);
        }
        Ok(())
    }
}

/// Gives a request without a token the default token of this agent.
pub fn add_default_token(head: &mut Parts, acl: &Acl) {
    let token = HeaderValue::from_str(acl.default_token().reveal());
    if let Some(mut token) = token.ok().filter(|token| !token.is_empty() && !has_token(head)) {
        token.set_sensitive(true);
        head.headers.insert(TOKEN, token);
        head.headers.insert(IS_DEFAULT_TOKEN, HeaderValue::from_static("true"));
    }
}

/// Removes the token that a client agent has added to a request.
pub fn remove_default_token(head: &mut Parts) {
    if head.headers.remove(IS_DEFAULT_TOKEN).is_some() {
        head.headers.remove(TOKEN);
    }
}

/// Whether the request has a token.
fn has_token(head: &Parts) -> bool {
    let given = |name: &str| head.headers.get(name).is_some_and(|value| !value.is_empty());
    let in_query = |query: &str| query.split('&').any(|pair| pair.starts_with("token=") && pair.len() > "token=".len());
    given(TOKEN) || given("authorization") || head.uri.query().is_some_and(in_query)
}

fn answer(response: Response<hyper::body::Incoming>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    head.version = Version::HTTP_11;
    head.extensions.clear();
    Response::from_parts(head, Body::new(body))
}

pub fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    kind.is_some_and(|kind| kind.starts_with("application/grpc"))
}
