//! Routes: datacenters.

use weft_host::audit::Audit;
use weft_state::Rows;

use super::{param, task};
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::{Management, OperatorRead, OperatorWrite, ServiceRead};
use crate::route::Verb::{Delete, Get, Post};
use crate::route::{Form, Route};
use crate::v1::{datacenters, detach, federation, impact, limits, links};

pub(super) const ROUTES: &[Route] = &[
    Route::read("/v1/internal/federation-states", OperatorRead, FullNames, federation::states)
        .answers("FederationStates")
        .about("List the datacenters with their mesh gateways"),
    Route::read("/v1/internal/federation-states/mesh-gateways", ServiceRead, FullNames, federation::gateways)
        .answers("FederationGateways")
        .about("List the mesh gateways by datacenter"),
    Route::read("/v1/internal/federation-state/{datacenter}", OperatorRead, FullNames, federation::state)
        .answers("FederationStateAnswer")
        .statuses(&[404])
        .about("Show a datacenter and its mesh gateways"),
    Route::look("/v1/weft/datacenters", OperatorRead, FullNames, datacenters::list)
        .answers("Datacenters")
        .about("List the datacenters with their roles and servers, the age of the copy, and what fails"),
    Route::act(Get, "/v1/weft/limits", OperatorRead, FullNames, task!(limits::of_cluster))
        .answers("LimitUsages")
        .about("Show how much of their limits the replicated state and each server use"),
    Route::act(Get, "/v1/weft/links", OperatorRead, FullNames, task!(links::links))
        .answers("Links")
        .about("Show the link, lag, mesh gateways and trust of each datacenter, and with peering:read of each peer"),
    Route::act(Delete, "/v1/weft/datacenters/{datacenter}", OperatorWrite, FullNames, task!(datacenters::forget))
        .answers("Bool")
        .statuses(&[404])
        .about("Forget another datacenter that is gone or has a new cluster"),
    Route::act(Post, "/v1/weft/federation/token", OperatorWrite, FullNames, task!(datacenters::token))
        .body("JoinTokenRequest")
        .answers("JoinToken")
        .about("Create a token with which a datacenter joins the primary once; also needs acl:write"),
    Route::act(Post, "/v1/weft/federation/join", OperatorWrite, FullNames, task!(datacenters::join))
        .answers("Bool")
        .about("Make this datacenter a secondary although the primary's data replaces its own; also needs acl:write"),
    Route::act(Post, "/v1/weft/federation/check-join", OperatorWrite, FullNames, task!(datacenters::check_join))
        .answers("Bool")
        .audit(Audit::Read)
        .about("Check that this datacenter could become a secondary now, and change nothing; also needs acl:write"),
    Route::act(Post, "/v1/weft/federation/promote", OperatorWrite, FullNames, task!(datacenters::promote))
        .params(&[param("force", Form::Bool, "Do not ask the primary, because it is lost.")])
        .answers("Bool")
        .about("Make this datacenter the primary; also needs acl:write"),
    Route::act(Post, "/v1/weft/federation/detach", OperatorWrite, FullNames, task!(detach::begin))
        .body("DetachRequest")
        .answers("Bool")
        .about("Take this secondary out of its federation, with a trust domain of its own; also needs acl:write"),
    Route::act(Get, "/v1/weft/federation/detach", OperatorRead, FullNames, task!(detach::progress))
        .answers("DetachProgress")
        .about("Show what the detachment of a datacenter waits for"),
    Route::act(Post, "/v1/weft/impact/detach", OperatorWrite, FullNames, task!(impact::detach))
        .body("DetachRequest")
        .answers("DetachImpact")
        .audit(Audit::Read)
        .about("Say what the detachment of this datacenter would do; also needs acl:write"),
    Route::look("/v1/weft/federation/set-aside", Management, FullNames, datacenters::set_aside)
        .scans_all(Rows::Config)
        .answers("SetAside")
        .about("List the config entries and ACLs of this datacenter that a new primary has replaced"),
    Route::act(Delete, "/v1/weft/federation/set-aside", Management, FullNames, task!(datacenters::drop_set_aside))
        .answers("Bool")
        .about("Delete the config entries and ACLs that a new primary has replaced"),
];
