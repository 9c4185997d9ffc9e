//! Routes: machines that join with a token, and what transparent machines report.

use weft_state::Rows;

use super::task;
use crate::namespace::Namespaces::{Catalog, FullNames};
use crate::route::Access::{AclRead, AclWrite, Open, ServiceRead};
use crate::route::Verb::{Delete, Post};
use crate::route::{Form, Route, param};
use crate::v1::{closed_ports, machine_groups, machines};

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
    Route::act(Post, "/v1/weft/machine-services", AclWrite, FullNames, task!(machines::grant))
        .body("MachineGrantRequest")
        .answers("ChangedMachines")
        .statuses(&[404, 409])
        .about("Let a joined machine or a group run further services"),
    Route::look("/v1/weft/group-tokens", AclRead, FullNames, machine_groups::list)
        .scans_all(Rows::Nodes)
        .answers("GroupTokens")
        .about("List the reusable join tokens of groups of machines"),
    Route::act(Post, "/v1/weft/group-tokens", AclWrite, FullNames, task!(machine_groups::create))
        .body("GroupTokenRequest")
        .answers("GroupTokenAnswer")
        .statuses(&[409])
        .about("Create a reusable join token for a group of machines"),
    Route::act(Delete, "/v1/weft/group-tokens/{id}", AclWrite, FullNames, task!(machine_groups::revoke))
        .params(&[
            param("remove-machines", Form::Bool, "Also remove the machines that have joined with the token."),
            super::REVOKE,
            super::CLOSE_STREAMS,
        ])
        .answers("ChangedMachines")
        .statuses(&[404, 409])
        .about("Revoke the join token of a group"),
    Route::act(Post, "/v1/weft/group-tokens/{id}/resume", AclWrite, FullNames, task!(machine_groups::resume))
        .answers("Bool")
        .statuses(&[404])
        .about("Let the join token of a group admit machines again after a restore"),
    Route::act(Delete, "/v1/weft/failed-machines/{group}", AclWrite, FullNames, task!(machine_groups::prune))
        .answers("ChangedMachines")
        .statuses(&[404])
        .about("Remove the ephemeral machines of a group whose agents have failed"),
    Route::read("/v1/weft/closed-ports", ServiceRead, FullNames, closed_ports::list)
        .answers("ClosedPorts")
        .about("List the addresses at which applications of transparent machines do not listen"),
    Route::local_look("/v1/agent/service-tokens", Open, Catalog, machines::token_directory)
        .answers("ServiceTokens")
        .about("Show the directory in which this agent keeps the tokens of its services"),
];
