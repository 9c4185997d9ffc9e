//! Routes: machines that join with a token, and what transparent machines report.

use weft_state::Rows;

use super::task;
use crate::namespace::Namespaces::{Catalog, FullNames};
use crate::route::Access::{AclRead, AclWrite, Open, ServiceRead};
use crate::route::Route;
use crate::route::Verb::{Delete, Post};
use crate::v1::{closed_ports, machines};

pub(super) const ROUTES: &[Route] = &[
    Route::look("/v1/weft/machines", AclRead, FullNames, machines::list)
        .scans_all(Rows::Nodes)
        .answers("Machines")
        .about("List the machines that have joined with a token, and the unused join tokens"),
    Route::act(Post, "/v1/weft/machines", AclWrite, FullNames, task!(machines::token))
        .body("MachineTokenRequest")
        .answers("JoinToken")
        .statuses(&[409])
        .about("Create a token with which a machine joins once as a client agent"),
    Route::act(Delete, "/v1/weft/machines/{node}", AclWrite, FullNames, task!(machines::remove))
        .params(&[super::REVOKE, super::CLOSE_STREAMS])
        .answers("Bool")
        .statuses(&[404])
        .about("Revoke the credentials and the join token of a machine, and deregister its node"),
    Route::read("/v1/weft/closed-ports", ServiceRead, FullNames, closed_ports::list)
        .answers("ClosedPorts")
        .about("List the addresses at which applications of transparent machines do not listen"),
    Route::local_look("/v1/agent/service-tokens", Open, Catalog, machines::token_directory)
        .answers("ServiceTokens")
        .about("Show the directory in which this agent keeps the tokens of its services"),
];
