//! Routes: datacenters.

use super::{param, task};
use crate::route::Verb::{Delete, Post};
use crate::route::{Access, Form, Route};
use crate::v1::{datacenters, federation};

pub(super) const ROUTES: &[Route] = &[
    Route::read("/v1/internal/federation-states", federation::states)
        .access(Access::OperatorRead)
        .answers("FederationStates")
        .about("List the datacenters with their mesh gateways"),
    Route::read("/v1/internal/federation-states/mesh-gateways", federation::gateways)
        .access(Access::ServiceRead)
        .answers("FederationGateways")
        .about("List the mesh gateways by datacenter"),
    Route::read("/v1/internal/federation-state/{datacenter}", federation::state)
        .access(Access::OperatorRead)
        .answers("FederationStateAnswer")
        .statuses(&[404])
        .about("Show a datacenter and its mesh gateways"),
    Route::look("/v1/weft/datacenters", datacenters::list)
        .of_datacenter()
        .access(Access::OperatorRead)
        .answers("Anything")
        .about("List the datacenters with their roles and servers, the age of the copy, and what fails"),
    Route::act(Delete, "/v1/weft/datacenters/{datacenter}", task!(datacenters::forget))
        .of_datacenter()
        .access(Access::OperatorWrite)
        .answers("Bool")
        .statuses(&[404])
        .about("Forget another datacenter that is gone or has a new cluster"),
    Route::act(Post, "/v1/weft/federation/token", task!(datacenters::token))
        .of_datacenter()
        .access(Access::OperatorWrite)
        .body("JoinTokenRequest")
        .answers("JoinToken")
        .about("Create a token with which a datacenter joins the primary once; also needs acl:write"),
    Route::act(Post, "/v1/weft/federation/join", task!(datacenters::join))
        .of_datacenter()
        .access(Access::OperatorWrite)
        .answers("Bool")
        .about("Make this datacenter a secondary although the primary's data replaces its own; also needs acl:write"),
    Route::act(Post, "/v1/weft/federation/check-join", task!(datacenters::check_join))
        .of_datacenter()
        .access(Access::OperatorWrite)
        .answers("Bool")
        .about("Check that this datacenter could become a secondary now, and change nothing; also needs acl:write"),
    Route::act(Post, "/v1/weft/federation/promote", task!(datacenters::promote))
        .of_datacenter()
        .access(Access::OperatorWrite)
        .params(&[param("force", Form::Bool, "Do not ask the primary, because it is lost.")])
        .answers("Bool")
        .about("Make this datacenter the primary; also needs acl:write"),
    Route::look("/v1/weft/federation/set-aside", datacenters::set_aside)
        .of_datacenter()
        .access(Access::Management)
        .answers("Anything")
        .about("List the config entries and ACLs of this datacenter that a new primary has replaced"),
    Route::act(Delete, "/v1/weft/federation/set-aside", task!(datacenters::drop_set_aside))
        .of_datacenter()
        .access(Access::Management)
        .answers("Bool")
        .about("Delete the config entries and ACLs that a new primary has replaced"),
];
