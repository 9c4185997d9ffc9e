//! The gRPC service of the two ADS methods. It is written by hand because the generated service has a fixed response
//! type, and the responses here contain encoded resources that all streams share.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use http::header::CONTENT_TYPE;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::server::NamedService;
use tonic::{Request, Status};
use weft_model::secret::Secret;

use super::framing::{self, Requests};
use super::variant::{Delta, Sotw, Variant};
use super::{Ads, Shared, task};
use crate::source::{Opening, ResourceSource};

impl<S> NamedService for Ads<S> {
    const NAME: &'static str = "envoy.service.discovery.v3.AggregatedDiscoveryService";
}

impl<S: ResourceSource> Service<http::Request<Body>> for Ads<S> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        ready(Ok(match request.uri().path().rsplit('/').next().unwrap_or_default() {
            "DeltaAggregatedResources" => answer::<S, Delta>(&self.shared, request),
            "StreamAggregatedResources" => answer::<S, Sotw>(&self.shared, request),
            _ => {
                let text = "unknown ADS method: use DeltaAggregatedResources or StreamAggregatedResources";
                Status::unimplemented(text).into_http()
            }
        }))
    }
}

fn answer<S: ResourceSource, V: Variant>(
    shared: &Arc<Shared<S>>,
    request: http::Request<Body>,
) -> http::Response<Body> {
    let request = Request::from_http(request);
    let caller = Caller::of(&request);
    let (sender, body) = framing::responses();
    let requests = Requests::new(request.into_inner(), shared.config.request_bytes);
    shared.tasks.spawn(task::run::<S, V>(Arc::clone(shared), caller, requests, sender));
    let mut response = http::Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// The properties of an ADS client that are known from its gRPC call, before its first request.
pub(super) struct Caller {
    token: Option<Secret>,
    pub(super) peer: Option<std::net::SocketAddr>,
    extensions: tonic::Extensions,
}

impl Caller {
    fn of<T>(request: &Request<T>) -> Self {
        let token = request.metadata().get("x-consul-token");
        let token = token.and_then(|token| token.to_str().ok());
        Self {
            token: token.filter(|token| !token.is_empty()).map(Secret::from),
            peer: request.remote_addr(),
            extensions: request.extensions().clone(),
        }
    }

    pub(super) fn open<V: Variant>(self, node: weft_proto::envoy::core::Node, resumes: bool) -> Opening {
        Opening {
            node,
            token: self.token,
            peer: self.peer,
            protocol: V::PROTOCOL,
            resumes,
            extensions: self.extensions,
        }
    }
}
