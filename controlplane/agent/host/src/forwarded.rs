//! Requests that agents forward to a server.

use std::net::IpAddr;

use weft_model::catalog::Node;
use weft_model::{ErrorCode, NodeName};

use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, StatusCode};
use weft_http::Body;

/// Request extension: the client agent that forwarded the request. "This agent" in the request means that agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OnBehalf {
    pub node: NodeName,
}

impl OnBehalf {
    /// Adds the client agent and its IP address to a request.
    pub fn mark<B>(self, from: IpAddr, request: &mut http::Request<B>) {
        request.extensions_mut().insert(Caller(from.to_canonical()));
        request.extensions_mut().insert(self);
    }
}

/// Request extension: a server of another datacenter has forwarded the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FromDatacenter;

impl FromDatacenter {
    /// Adds the IP address of that server to a request.
    pub fn mark<B>(self, from: IpAddr, request: &mut http::Request<B>) {
        request.extensions_mut().insert(Caller(from.to_canonical()));
        request.extensions_mut().insert(self);
    }
}

/// The header with the node of the client agent that forwards a request.
pub const NODE: &str = "x-weft-node";

/// The header of a write that a secondary has forwarded to its primary.
pub const FOR_PRIMARY: HeaderName = HeaderName::from_static("x-weft-for-primary");

/// The header that tells a client whether its write for the primary can be read in this datacenter.
pub const REPLICATED: HeaderName = HeaderName::from_static("x-weft-replicated");

/// Request extension: the client's IP address.
#[derive(Clone, Copy, Debug)]
pub struct Caller(pub IpAddr);

/// Where a forwarded request has entered the cluster, as the forwarding agent states it. It decides no permission.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    pub datacenter: String,
    pub agent: String,
    /// The address of the client of that agent.
    pub address: Option<IpAddr>,
}

impl Origin {
    /// The origin is the last value of the header with a client agent's node, because agents of all versions remove that
    /// header from the requests of their clients. Its form is `origin DATACENTER ADDRESS AGENT`, with `-` for no address.
    const HEADER: HeaderName = HeaderName::from_static(NODE);

    /// The origin of a request; `None` if its client has sent it to this agent, whatever its headers say.
    #[must_use]
    pub fn of(extensions: &Extensions, headers: &HeaderMap) -> Option<Self> {
        if let Some(OnBehalf { node }) = extensions.get() {
            let address = Self::stated(headers).and_then(|stated| stated.address);
            return Some(Self { address, ..Self::agent(node) });
        }
        extensions.get::<FromDatacenter>()?;
        Self::stated(headers)
    }

    /// A client agent of this datacenter.
    #[must_use]
    pub fn agent(node: &NodeName) -> Self {
        Self { agent: crate::cut(node.as_str()), ..Self::default() }
    }

    /// The value to append to [`NODE`] in a request that the agent on `own` is about to forward.
    #[must_use]
    pub fn to_pass_on(own: &Node, extensions: &Extensions, headers: &HeaderMap) -> Option<HeaderValue> {
        let here = || Self { address: extensions.get::<Caller>().map(|caller| caller.0), ..Self::agent(&own.name) };
        let Self { datacenter, agent, address } = Self::of(extensions, headers).unwrap_or_else(here);
        let datacenter = if datacenter.is_empty() { own.datacenter.as_str() } else { &datacenter };
        let address = address.map_or_else(|| "-".to_owned(), |address| address.to_string());

        HeaderValue::try_from(format!("origin {datacenter} {address} {agent}")).ok()
    }

    fn stated(headers: &HeaderMap) -> Option<Self> {
        let text = std::str::from_utf8(headers.get_all(Self::HEADER).iter().next_back()?.as_bytes()).ok()?;
        let (datacenter, rest) = text.strip_prefix("origin ")?.split_once(' ')?;
        let (address, agent) = rest.split_once(' ')?;
        Some(Self { datacenter: crate::cut(datacenter), agent: crate::cut(agent), address: address.parse().ok() })
    }
}

/// Response extension: this agent could not forward the request, or has lost the answer.
#[derive(Clone, Copy, Debug)]
pub struct Undelivered;

impl Undelivered {
    /// The error response, with Consul's status.
    #[must_use]
    pub fn response(why: String) -> http::Response<Body> {
        let code = ErrorCode::of(&why).filter(|code| matches!(code, ErrorCode::NoLeader | ErrorCode::TimedOut));
        let code = code.unwrap_or(ErrorCode::Unavailable);

        let mut response = http::Response::new(Body::from(why));
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        response.headers_mut().insert(ErrorCode::HEADER, HeaderValue::from_static(code.name()));
        response.extensions_mut().insert(Self);
        response
    }
}

/// Forwards API requests from a client agent to a server.
pub trait Forward: Send + Sync + 'static {
    /// Forwards an API request and returns the server's response.
    fn pass_on(&self, request: http::Request<Body>) -> BoxFuture<'static, http::Response<Body>>;
}
