//! Builds the resources that only ingress, API and terminating gateways have.

mod edge;
mod routes;
mod secret;
mod source_ranges;
mod terminating;
mod tls_backend;

use weft_mesh::Mesh;
use weft_mesh::plan::GatewayPart;
use weft_state::StateView;

use super::Built;
use super::filter::{body_limit, client_limits, jwt_authn};

pub(super) use routes::EncodedHosts;
pub(super) use secret::leaf;

/// Builds the resources for a part of a gateway's configuration.
pub(super) fn build(mesh: &Mesh, view: &StateView<'_>, part: &GatewayPart, trust_domain: &str) -> Built {
    match part {
        GatewayPart::Listener(spec) => {
            Built::of(edge::listener(spec, trust_domain, &mesh.listener_settings(view, spec.form)))
        }
        GatewayPart::TlsBackend(spec) => {
            Built::of(tls_backend::resources(spec, trust_domain, &mesh.listener_settings(view, spec.form)))
        }
        GatewayPart::Routes(table) => Built::of([EncodedHosts::default().table(table, trust_domain)]),
        GatewayPart::BodyLimit(bytes) => Built::of([body_limit::resource(*bytes)]),
        GatewayPart::ClientLimits(limits) => Built::of([client_limits::resource(limits)]),
        GatewayPart::Tokens(tokens) => Built::of([jwt_authn::of_gateway(tokens)]),
        GatewayPart::Secret(spec) => Built::of(secret::build(mesh, view, spec)),
        GatewayPart::Terminating(spec) => terminating::listener(mesh, view, spec),
        GatewayPart::LinkedRoutes(inbound) => terminating::routes(mesh, view, inbound),
        GatewayPart::LinkedCluster(spec) => terminating::cluster(view, spec, trust_domain),
    }
}
