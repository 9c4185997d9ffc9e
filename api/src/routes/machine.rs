//! Routes: machines that join with a token, and what transparent machines report.

use crate::route::Kept;
use weft_endpoints::machine as endpoints;
use weft_host::audit::Audit;
use weft_state::Rows;

use super::{act, look, read};
use crate::route::Access::{AclRead, AclWrite, AnyServiceWrite, NodeRead, Open, ServiceRead, ServiceWrite};
use crate::route::Route;
use crate::route::{Scans, SecretId};
use crate::v1::{agent, closed_ports, defaults, listeners, machine_groups, machines, mesh_status};

pub(super) const ROUTES: &[Route] = &[
    look!(endpoints::LIST, AclRead, machines::list).scans_all(Rows::Nodes),
    act!(endpoints::CREATE_TOKEN, AclWrite, machines::token).statuses(&[409]),
    act!(endpoints::REMOVE, AclWrite, machines::remove).statuses(&[404]),
    act!(endpoints::GRANT_SERVICES, AclWrite, machines::grant).statuses(&[404, 409]),
    look!(endpoints::LIST_GROUP_TOKENS, AclRead, machine_groups::list).scans_all(Rows::Nodes),
    act!(endpoints::CREATE_GROUP_TOKEN, AclWrite, machine_groups::create).statuses(&[409]),
    act!(endpoints::REVOKE_GROUP_TOKEN, AclWrite, machine_groups::revoke)
        .secret_id(SecretId::Capability)
        .statuses(&[404, 409]),
    act!(endpoints::RESUME_GROUP_TOKEN, AclWrite, machine_groups::resume)
        .secret_id(SecretId::Capability)
        .statuses(&[404]),
    act!(endpoints::PRUNE_GROUP, AclWrite, machine_groups::prune).statuses(&[404]),
    read!(endpoints::CLOSED_PORTS, ServiceRead, closed_ports::list),
    act!(endpoints::LISTENERS, NodeRead, listeners::list),
    read!(endpoints::SETTINGS, Open, defaults::of_machines),
    read!(endpoints::UDP_ACCESS, ServiceRead, listeners::udp_access).scans(Scans::All(Rows::Mesh)),
    act!(endpoints::OBSERVE, ServiceWrite, mesh_status::observe)
        .any_name()
        .on_client_agents()
        .keeps(Kept::Check)
        .audit(Audit::Heartbeat)
        .statuses(&[404]),
    act!(endpoints::OBSERVE_MACHINE, AnyServiceWrite, mesh_status::observe_machine)
        .on_client_agents()
        .keeps(Kept::Check)
        .audit(Audit::Heartbeat),
    act!(endpoints::CHANGES, Open, agent::changes).on_client_agents(),
    look!(endpoints::SERVICE_TOKENS, Open, machines::token_directory).on_client_agents(),
];
