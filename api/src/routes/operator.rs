//! Routes: operator.

use weft_state::Rows;

use super::{CAS, param, task};
use crate::namespace::Namespaces::Ignored;
use crate::route::Access::{KeyringRead, KeyringWrite, OperatorRead, OperatorWrite};
use crate::route::Verb::{Delete, Get, Post, Put};
use crate::route::{Form, Route};
use crate::v1::operator;

const KEYRING: &str = "Always refused: weft has no gossip, so no gossip keys";

pub(super) const ROUTES: &[Route] = &[
    Route::local_act(Get, "/v1/operator/keyring", KeyringRead, Ignored, task!(operator::keyring::list)).about(KEYRING),
    Route::local_act(Post, "/v1/operator/keyring", KeyringWrite, Ignored, task!(operator::keyring::change))
        .about(KEYRING),
    Route::local_act(Put, "/v1/operator/keyring", KeyringWrite, Ignored, task!(operator::keyring::change))
        .about(KEYRING),
    Route::local_act(Delete, "/v1/operator/keyring", KeyringWrite, Ignored, task!(operator::keyring::change))
        .about(KEYRING),
    Route::act(Get, "/v1/operator/raft/configuration", OperatorRead, Ignored, task!(operator::raft_configuration))
        .answers("RaftConfiguration")
        .about("List the Raft peers"),
    Route::act(Delete, "/v1/operator/raft/peer", OperatorWrite, Ignored, task!(operator::remove_peer))
        .params(&[
            param("id", Form::Text, "The server's node ID."),
            param("address", Form::Text, "The server's address, instead of `id`."),
        ])
        .about("Remove a server from the Raft peers, even if it is unreachable"),
    Route::act(Post, "/v1/operator/raft/transfer-leader", OperatorWrite, Ignored, task!(operator::transfer_leader))
        .params(&[param("id", Form::Text, "The node ID of the new leader; by default any voter.")])
        .answers("Success")
        .about("Transfer leadership to another server"),
    Route::look("/v1/operator/autopilot/configuration", OperatorRead, Ignored, operator::configuration)
        .answers("Autopilot")
        .about("Show the autopilot configuration"),
    Route::act(Put, "/v1/operator/autopilot/configuration", OperatorWrite, Ignored, task!(operator::configure))
        .params(&[CAS])
        .body("Autopilot")
        .answers("Bool")
        .about("Replace the autopilot configuration"),
    Route::act(Get, "/v1/operator/autopilot/health", OperatorRead, Ignored, task!(operator::health))
        .answers("AutopilotHealth")
        .statuses(&[429])
        .about("Show the health of each server; status 429 if one is unhealthy"),
    Route::act(Get, "/v1/operator/autopilot/state", OperatorRead, Ignored, task!(operator::state))
        .answers("AutopilotState")
        .about("Show the autopilot state: the health of each server by node ID"),
    Route::look("/v1/operator/usage", OperatorRead, Ignored, operator::usage)
        .scans_all(Rows::Mesh)
        .params(&[param("global", Form::Flag, "Include all datacenters; there is one.")])
        .answers("UsageAnswer")
        .about("Count nodes, services and service instances"),
];
