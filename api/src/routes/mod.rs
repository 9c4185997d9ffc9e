//! The route table: every endpoint, in the order of Consul's API documentation. Each area has a file with its rows.

mod access_logs;
mod acl;
mod agent;
mod canary;
mod catalog;
mod config_entry;
mod connect;
mod coordinate;
mod datacenter;
mod edges;
mod event;
mod health;
mod kv;
mod machine;
mod mesh;
mod operator;
mod peering;
mod prove;
mod query;
mod recovery;
mod revisions;
mod session;
mod snapshot;
mod status;
mod trial;
mod txn;
mod ui;
mod virtual_ip;
mod weft;

use crate::as_of::PARAM as AS_OF;
use crate::namespace::Named;
use crate::route::{Form, Param, Route, param};

/// Wraps an async handler for [`Route::act`].
macro_rules! task {
    ($function:path) => {
        |call| Box::pin($function(call))
    };
}

/// Wraps an async handler that reads the request body itself, for [`Route::upload`].
macro_rules! upload {
    ($function:path) => {
        |call, body| Box::pin($function(call, body))
    };
}
use {task, upload};

/// The size limit of a registration's request body, a hundred times the size of most. A list of all checks of a busy
/// node also fits.
const REGISTRATION_MAX_BYTES: usize = 512 * 1024;
const FILTER: Param = param("filter", Form::Text, "Filter expression, applied to each element of the response.");
const NEAR: Param =
    param("near", Form::Text, "Sort by estimated round-trip time from this node; `_agent` means this agent.");
const NODE_META: Param =
    param("node-meta", Form::Texts, "Only nodes with this `key:value` metadata; repeat to require several pairs.");
const PEER: Param = param("peer", Form::Text, "Read what was imported from this cluster peer.");
const MERGE: Param = param(
    "merge-central-config",
    Form::Flag,
    "Merge the proxy-defaults and service-defaults entries into each proxy's configuration.",
);
const TAG: Param =
    param("tag", Form::Texts, "Only instances with this tag (case-insensitive); repeat to require several.");
const CAS: Param =
    param("cas", Form::Number, "Write only if the ModifyIndex still has this value; 0: only if nothing is stored yet.");
const REVOKE: Param = param(
    "revoke",
    Form::Bool,
    "Revoke its certificates; the default in a cluster that version 0.3 or later has created.",
);
const CLOSE_STREAMS: Param = param(
    "close-streams",
    Form::Bool,
    "With false, Envoy keeps its connections to the HTTP services that admit the revoked certificates.",
);
const DRY_RUN: Param = param("dry-run", Form::Bool, "Write nothing, and answer with the plan of what would change.");
const PEM: Param = param("pem", Form::Bool, "Return only the certificates, PEM-encoded.");
const SERVICE: Param = param("service", Form::Text, "Only calls from or to this service.").names(Named::Service);
const FROM: Param = param("from", Form::Text, "Only calls from this service.").names(Named::Service);
const LOCAL: Param = param("local", Form::Flag, "Do not ask the other datacenters of the federation.");
const NEEDS: Param = param("needs", Form::Flag, "Tell for each pair of services whether it needs a new intention.");
const REMEMBERED_WINDOW: Param =
    param("window", Form::Text, "Only the remembered edges with a call in this time, such as `12h` or `30d`.");
const TO: Param = param("to", Form::Text, "Only calls to this service.").names(Named::Service);

/// The rows of the route table, by area of the API.
static AREAS: &[&[Route]] = &[
    agent::ROUTES,
    catalog::ROUTES,
    health::ROUTES,
    connect::ROUTES,
    config_entry::ROUTES,
    peering::ROUTES,
    kv::ROUTES,
    session::ROUTES,
    query::ROUTES,
    event::ROUTES,
    coordinate::ROUTES,
    txn::ROUTES,
    revisions::ROUTES,
    trial::ROUTES,
    canary::ROUTES,
    acl::ROUTES,
    machine::ROUTES,
    datacenter::ROUTES,
    edges::ROUTES,
    access_logs::ROUTES,
    virtual_ip::ROUTES,
    ui::ROUTES,
    mesh::ROUTES,
    snapshot::ROUTES,
    recovery::ROUTES,
    operator::ROUTES,
    status::ROUTES,
    prove::ROUTES,
    weft::ROUTES,
];

/// All routes.
pub(crate) fn routes() -> impl Iterator<Item = &'static Route> {
    AREAS.iter().copied().flatten()
}

/// The OpenAPI document of all routes.
#[must_use]
pub fn openapi_document(version: &str) -> serde_json::Value {
    crate::openapi::of(routes(), version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_parameter_that_may_name_a_service_says_whether_it_does() {
        let others = [
            "/v1/event/fire/{event} service",
            "/v1/event/list name",
            "/v1/weft/diff from",
            "/v1/weft/diff to",
            "/v1/weft/verify gateways",
            "/v1/weft/explain/network from",
        ];
        let words = ["service", "from", "to", "except", "source", "destination", "caller", "gateway", "name"];
        let open = routes().flat_map(|route| {
            let may_name = |it: &&Param| words.iter().any(|word| it.name.trim_end_matches('s') == *word);
            let open = route.params.iter().filter(may_name).filter(|it| it.names.is_none());
            open.map(|it| format!("{} {}", route.path, it.name))
        });
        assert_eq!(Vec::from_iter(open), others, "a parameter that names a service needs Param::names");
    }
}
