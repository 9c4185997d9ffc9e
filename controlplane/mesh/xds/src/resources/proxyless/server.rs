//! The listeners and routes of gRPC servers (gRFC A36 and A41). All rules are in the routes, so that a change applies to
//! the next call of an open connection.

use std::fmt::Display;
use std::net::SocketAddr;

use weft_mesh::Mesh;
use weft_mesh::authz::Authorization;
use weft_mesh::plan::{GrpcServer, ListenerForm};
use weft_mesh::revoked::RevokedSearch;
use weft_model::config_entry::Protocol;
use weft_proto::any;
use weft_proto::envoy::extension::tls::DownstreamTlsContext;
use weft_proto::envoy::listener::{Filter, FilterChain, Listener, filter};
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_match::PathSpecifier;
use weft_proto::envoy::route::{NonForwardingAction, Route, RouteConfiguration, RouteMatch, VirtualHost};
use weft_proto::message;
use weft_state::StateView;

use super::{Summary, manager, mutual_tls};
use crate::resources::common::{boolean, ip_address};
use crate::resources::filter::rbac;
use crate::resources::{Built, route, tls};
use crate::set::Resource;

/// The RBAC filter before that of the intentions.
const PRECONDITION: &str = "weft.precondition";

/// The name of the listener and of the routes for a gRPC server at this address.
#[must_use]
pub fn server_name(address: impl Display) -> String {
    format!("public_listener:{address}")
}

pub(super) fn build(mesh: &Mesh, view: &StateView<'_>, servers: &[GrpcServer], cut: u64) -> Built {
    let mut resources = Vec::new();
    let mut notices = Vec::new();
    let mut summary = Summary { cut, ..Summary::default() };
    for server in servers {
        let of_sidecars = mesh.authorization(view, &server.service, Protocol::Grpc);
        let Some(authorization) = of_sidecars.value.as_ref().map(|rules| rules.for_grpc(&server.service)) else {
            continue;
        };
        let routes = routes(server, &authorization);
        summary.servers.insert(server.address, routes.version().to_string());
        resources.extend(server.ips.iter().map(|ip| listener((*ip, server.address.port()).into(), routes.name())));
        resources.push(routes);
        notices.extend(authorization.notices);
    }
    resources.push(summary.into_resource());
    Built { notices, ..Built::of(resources) }
}

fn listener(address: SocketAddr, routes: &str) -> Resource {
    let context = message!(DownstreamTlsContext {
        common_tls_context: Some(mutual_tls(Vec::new())),
        require_client_certificate: Some(boolean(true)),
    });
    let manager = manager(routes, [PRECONDITION, rbac::HTTP].map(|name| (name, rbac::nobody())));
    let filter =
        message!(Filter { name: "grpc".to_owned(), config_type: Some(filter::ConfigType::TypedConfig(manager)) });
    let transport_socket = Some(tls::socket(any(&context)));
    Resource::of(&message!(Listener {
        name: server_name(address),
        address: Some(ip_address(address.ip(), address.port())),
        filter_chains: vec![message!(FilterChain { filters: vec![filter], transport_socket })],
    }))
}

fn routes(server: &GrpcServer, authorization: &Authorization) -> Resource {
    let all = message!(Route {
        r#match: Some(message!(RouteMatch { path_specifier: Some(PathSpecifier::Prefix("/".to_owned())) })),
        action: Some(Action::NonForwardingAction(NonForwardingAction::default())),
    });
    // A sidecar checks in the handshake that the caller is a service of the mesh.
    let precondition = rbac::of_callers(&authorization.callers(Protocol::Grpc), &server.precondition());
    let rules = [
        (PRECONDITION.to_owned(), precondition),
        (rbac::HTTP.to_owned(), rbac::http_rules(authorization, ListenerForm::Proxyless, RevokedSearch::default())),
    ];
    let host =
        message!(VirtualHost { typed_per_filter_config: rules.into(), ..route::host("public_listener", vec![all]) });
    let name = server_name(server.address);
    Resource::of(&message!(RouteConfiguration { name, virtual_hosts: vec![host] }))
}
