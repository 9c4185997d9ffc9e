//! The gRPC ports of a client agent.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use http::Request;
use tonic::Status;
use tonic::server::NamedService;
use weft_agent_link::forward::{Forwarder, is_grpc};
use weft_host::forwarded::Forward as _;
use weft_proxies::probers::ProbeStreams;
use weft_proxies::rate_limits::RateLimits;
use weft_proxies::streams::{Certificates, Proxies};
use weft_telemetry::access_logs::ProxyAccessLogs;
use weft_telemetry::edges::ProxyMetrics;
use weft_xds::ads::Ads;

/// The router of the gRPC ports: forwards xDS, questions about shared rate limits, and certificate requests of weft's own
/// proxies, and rejects everything else, as a server does. Calls `opened` for each xDS stream.
pub(super) fn router(way: Arc<Forwarder>, opened: impl Fn() + Clone + Send + Sync + 'static) -> Router {
    let path = |service: &str| format!("/{service}/{{method}}");
    let of_xds = Arc::clone(&way);
    let of_certificates = Arc::clone(&way);
    let xds = move |request: Request<Body>| {
        opened();
        of_xds.pass_on(request)
    };

    let certificates = async move |request: Request<Body>| match of_certificates.pass_on(request).await {
        // An older server does not have this gRPC service, and answers from its REST API instead.
        response if !is_grpc(response.headers()) => {
            Status::unimplemented("the server does not support certificate requests of proxies: upgrade it").into_http()
        }
        response => response,
    };

    let pass_on = move |request: Request<Body>| way.pass_on(request);
    Router::new()
        .route(&path(<Ads<Proxies> as NamedService>::NAME), post(xds))
        .route(&path(<Certificates as NamedService>::NAME), post(certificates))
        .route(&path(<RateLimits as NamedService>::NAME), post(pass_on.clone()))
        .route(&path(<ProbeStreams as NamedService>::NAME), post(pass_on.clone()))
        .route(&path(<ProxyMetrics as NamedService>::NAME), post(pass_on.clone()))
        .route(&path(<ProxyAccessLogs as NamedService>::NAME), post(pass_on))
        .fallback(async || Status::unimplemented("this port serves xDS only").into_http::<Body>())
}
