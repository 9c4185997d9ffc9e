//! Routes: the endpoints for Consul's web UI.

use weft_state::Rows;

use super::{FILTER, PEER, param, task};
use crate::namespace::Namespaces::{Catalog, Gateway, Summaries};
use crate::route::Access::{NodeRead, OperatorRead, ServiceRead};
use crate::route::Verb::Get;
use crate::route::{Form, Route, Scans};
use crate::v1::internal_ui;

pub(super) const ROUTES: &[Route] = &[
    Route::read("/v1/internal/ui/nodes", NodeRead, Catalog, internal_ui::nodes)
        .scans_all(Rows::Mesh)
        .params(&[FILTER])
        .answers("NodeDumps")
        .about("List all nodes with their service instances and checks"),
    Route::read("/v1/internal/ui/node/{node}", NodeRead, Catalog, internal_ui::node)
        .scans(Scans::Node)
        .answers("NodeDump")
        .statuses(&[404])
        .about("Show a node with its service instances and checks"),
    Route::read("/v1/internal/ui/services", ServiceRead, Summaries, internal_ui::services)
        .scans_all(Rows::Mesh)
        .params(&[FILTER, PEER])
        .answers("ServiceSummaries")
        .about("Summarize all services: instances, checks, gateways and external sources"),
    Route::read("/v1/internal/ui/exported-services", OperatorRead, Catalog, internal_ui::exported)
        .scans_all(Rows::Mesh)
        .params(&[FILTER, param("peer", Form::Text, "Only services exported to this peer.")])
        .answers("ServiceSummaries")
        .about("Summarize the services exported to a peer"),
    Route::read("/v1/internal/ui/catalog-overview", OperatorRead, Catalog, internal_ui::overview)
        .scans_all(Rows::Mesh)
        .answers("CatalogOverview")
        .about("Count nodes, services and checks by status"),
    Route::read("/v1/internal/ui/gateway-services-nodes/{gateway}", ServiceRead, Gateway, internal_ui::behind)
        .scans_all(Rows::Mesh)
        .answers("ServiceSummaries")
        .about("Summarize the services of a gateway"),
    Route::read("/v1/internal/ui/gateway-intentions/{gateway}", ServiceRead, Catalog, internal_ui::intentions)
        .scans_all(Rows::Mesh)
        .answers("Intentions")
        .about("List the intentions whose destination is a service of a gateway"),
    Route::read("/v1/internal/ui/service-topology/{service}", ServiceRead, Catalog, internal_ui::topology)
        .scans_all(Rows::Mesh)
        .params(&[param(
            "kind",
            Form::RequiredOneOf(internal_ui::KINDS),
            "The service's kind; empty: an ordinary service.",
        )])
        .answers("ServiceTopology")
        .about("Show the upstreams and downstreams of a service, derived from registrations and intentions"),
    Route::local_act(Get, "/v1/internal/ui/metrics-proxy/{path}", OperatorRead, Catalog, task!(internal_ui::metrics))
        .statuses(&[404])
        .about("Always refused: a metrics proxy cannot be configured"),
];
