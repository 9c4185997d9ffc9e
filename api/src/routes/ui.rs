//! Routes: the endpoints for Consul's web UI.

use super::{FILTER, PEER, param, task};
use crate::route::Verb::Get;
use crate::route::{Access, Form, Route};
use crate::v1::internal_ui;

pub(super) const ROUTES: &[Route] = &[
    Route::read("/v1/internal/ui/nodes", internal_ui::nodes)
        .access(Access::NodeRead)
        .params(&[FILTER])
        .answers("Anything")
        .about("List all nodes with their service instances and checks"),
    Route::read("/v1/internal/ui/node/{node}", internal_ui::node)
        .access(Access::NodeRead)
        .answers("Anything")
        .statuses(&[404])
        .about("Show a node with its service instances and checks"),
    Route::read("/v1/internal/ui/services", internal_ui::services)
        .access(Access::ServiceRead)
        .params(&[FILTER, PEER])
        .answers("Anything")
        .about("Summarize all services: instances, checks, gateways and external sources"),
    Route::read("/v1/internal/ui/exported-services", internal_ui::exported)
        .access(Access::OperatorRead)
        .params(&[FILTER, param("peer", Form::Text, "Only services exported to this peer.")])
        .answers("Anything")
        .about("Summarize the services exported to a peer"),
    Route::read("/v1/internal/ui/catalog-overview", internal_ui::overview)
        .access(Access::OperatorRead)
        .answers("Anything")
        .about("Count nodes, services and checks by status"),
    Route::read("/v1/internal/ui/gateway-services-nodes/{gateway}", internal_ui::behind)
        .access(Access::ServiceRead)
        .answers("Anything")
        .about("Summarize the services of a gateway"),
    Route::read("/v1/internal/ui/gateway-intentions/{gateway}", internal_ui::intentions)
        .access(Access::ServiceRead)
        .answers("Anything")
        .about("List the intentions whose destination is a service of a gateway"),
    Route::read("/v1/internal/ui/service-topology/{service}", internal_ui::topology)
        .access(Access::ServiceRead)
        .params(&[param(
            "kind",
            Form::RequiredOneOf(internal_ui::KINDS),
            "The service's kind; empty: an ordinary service.",
        )])
        .answers("Anything")
        .about("Show the upstreams and downstreams of a service, derived from registrations and intentions"),
    Route::act(Get, "/v1/internal/ui/metrics-proxy/{path}", task!(internal_ui::metrics))
        .access(Access::OperatorRead)
        .statuses(&[404])
        .about("Always refused: a metrics proxy cannot be configured"),
];
