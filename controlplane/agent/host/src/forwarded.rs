//! Requests that agents forward to a server.

use std::net::IpAddr;

use weft_model::NodeName;

use futures::future::BoxFuture;
use http::HeaderName;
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

/// The header of a write that a secondary has forwarded to its primary.
pub const FOR_PRIMARY: HeaderName = HeaderName::from_static("x-weft-for-primary");

/// The header that tells a client whether its write for the primary can be read in this datacenter.
pub const REPLICATED: HeaderName = HeaderName::from_static("x-weft-replicated");

/// Request extension: the client's IP address.
#[derive(Clone, Copy, Debug)]
pub struct Caller(pub IpAddr);

/// Forwards API requests from a client agent to a server.
pub trait Forward: Send + Sync + 'static {
    /// Forwards an API request and returns the server's response.
    fn pass_on(&self, request: http::Request<Body>) -> BoxFuture<'static, http::Response<Body>>;
}
