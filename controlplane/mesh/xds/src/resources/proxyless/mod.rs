//! The resources of gRPC programs without a sidecar, in the subset of xDS that gRPC's libraries accept.

mod client;
mod server;
mod summary;

use weft_mesh::Mesh;
use weft_mesh::endpoints::Endpoints;
use weft_mesh::plan::ProxylessPart;
use weft_names::Domains;
use weft_proto::envoy::extension::tls::common_tls_context::ValidationContextType;
use weft_proto::envoy::extension::tls::{
    CertificateProviderPluginInstance, CertificateValidationContext, CommonTlsContext,
};
use weft_proto::envoy::filter::http::router::Router;
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::RouteSpecifier;
use weft_proto::envoy::filter::network::http_connection_manager::{
    HttpConnectionManager, HttpFilter, Rds, http_filter,
};
use weft_proto::envoy::matcher::StringMatcher;
use weft_proto::message;
use weft_proto::{Any, any};
use weft_state::StateView;

use super::Built;
use super::common::ads;
use super::filter::router;

pub use client::only_endpoint;
pub use server::server_name;
pub use summary::Summary;

/// The name of the certificate provider in gRPC's bootstrap file.
pub const CERTIFICATE_PROVIDER: &str = "weft";

pub(super) fn build(mesh: &Mesh, view: &StateView<'_>, part: &ProxylessPart, domains: Domains<'_>) -> Built {
    let domain = domains.current;
    match part {
        ProxylessPart::Servers { servers, cut } => server::build(mesh, view, servers, *cut),
        ProxylessPart::Target(table) => Built::of([client::listener(&table.name), client::routes(table, domain)]),
        ProxylessPart::Cluster(spec) => Built::of(client::clusters(spec, domains)),
        ProxylessPart::Aggregate(spec, balance) => Built::of([client::aggregate(spec, *balance, domains)]),
        ProxylessPart::Endpoints { id, is_ring } => {
            let endpoints = mesh.endpoints_through(view, &id.target, id.gateway);
            client::endpoints(id, domain, &endpoints.value, if *is_ring { client::in_ring } else { client::by_weight })
        }
        ProxylessPart::NoEndpoints(id) => client::endpoints(id, domain, &Endpoints::default(), client::by_weight),
    }
}

/// An HTTP connection manager with these filters before the router.
fn manager(routes: &str, filters: impl IntoIterator<Item = (&'static str, Any)>) -> Any {
    let filter = |(name, config): (&str, Any)| {
        message!(HttpFilter { name: name.to_owned(), config_type: Some(http_filter::ConfigType::TypedConfig(config)) })
    };
    let rds = message!(Rds { config_source: Some(ads()), route_config_name: routes.to_owned() });
    any(&message!(HttpConnectionManager {
        route_specifier: Some(RouteSpecifier::Rds(rds)),
        http_filters: filters.into_iter().chain([(router::NAME, any(&Router::default()))]).map(filter).collect(),
    }))
}

/// Mutual TLS with the files of the bootstrap. A server must have no `peers`.
#[expect(deprecated, reason = "gRPC ignores match_typed_subject_alt_names, and would accept any service")]
fn mutual_tls(peers: Vec<StringMatcher>) -> CommonTlsContext {
    let files = message!(CertificateProviderPluginInstance { instance_name: CERTIFICATE_PROVIDER.to_owned() });
    let validation = message!(CertificateValidationContext {
        ca_certificate_provider_instance: Some(files.clone()),
        match_subject_alt_names: peers,
    });
    message!(CommonTlsContext {
        tls_certificate_provider_instance: Some(files),
        validation_context_type: Some(ValidationContextType::ValidationContext(validation)),
    })
}
