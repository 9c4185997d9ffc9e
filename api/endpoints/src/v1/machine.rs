//! Machines that join with a token, and what transparent machines report.

use std::time::Duration;

use super::acl::Closing;
use crate::Verb::{Delete, Get, Post, Put};
use crate::documents;
use crate::options::{INDEX, WAIT};
use crate::parameter::{Named, boolean, group, parameters, text, texts};
use crate::{Endpoint, Namespaces};

pub const LIST: Endpoint<(), (), documents::Machines> = Endpoint::new(
    Get,
    "/v1/weft/machines",
    Namespaces::Unused,
    "List the machines that have joined with a token, and the unused join tokens",
);

pub const CREATE_TOKEN: Endpoint<(), documents::MachineTokenRequest, documents::JoinToken> = Endpoint::new(
    Post,
    "/v1/weft/machines",
    Namespaces::FullNames,
    "Create a token with which a machine joins once as a client agent",
);

pub const REMOVE: Endpoint<Closing, (), documents::Bool, 1> = Endpoint::new(
    Delete,
    "/v1/weft/machines/{node}",
    Namespaces::Unused,
    "Revoke the credentials and the join token of a machine, and deregister its node",
);

pub const GRANT_SERVICES: Endpoint<(), documents::MachineGrantRequest, documents::ChangedMachines> = Endpoint::new(
    Post,
    "/v1/weft/machine-services",
    Namespaces::FullNames,
    "Let a joined machine or a group run further services",
);

pub const LIST_GROUP_TOKENS: Endpoint<(), (), documents::GroupTokens> = Endpoint::new(
    Get,
    "/v1/weft/group-tokens",
    Namespaces::Unused,
    "List the reusable join tokens of groups of machines",
);

pub const CREATE_GROUP_TOKEN: Endpoint<(), documents::GroupTokenRequest, documents::GroupTokenAnswer> = Endpoint::new(
    Post,
    "/v1/weft/group-tokens",
    Namespaces::FullNames,
    "Create a reusable join token for a group of machines",
);

pub const REVOKE_GROUP_TOKEN: Endpoint<GroupRevocation, (), documents::ChangedMachines, 1> =
    Endpoint::new(Delete, "/v1/weft/group-tokens/{id}", Namespaces::Unused, "Revoke the join token of a group");

pub const RESUME_GROUP_TOKEN: Endpoint<(), (), documents::Bool, 1> = Endpoint::new(
    Post,
    "/v1/weft/group-tokens/{id}/resume",
    Namespaces::Unused,
    "Let the join token of a group admit machines again after a restore",
);

pub const PRUNE_GROUP: Endpoint<(), (), documents::ChangedMachines, 1> = Endpoint::new(
    Delete,
    "/v1/weft/failed-machines/{group}",
    Namespaces::Unused,
    "Remove the ephemeral machines of a group whose agents have failed",
);

pub const CLOSED_PORTS: Endpoint<(), (), documents::ClosedPorts> = Endpoint::new(
    Get,
    "/v1/weft/closed-ports",
    Namespaces::Unused,
    "List the addresses at which applications of transparent machines do not listen",
)
.blocking();

pub const LISTENERS: Endpoint<OfNode, (), documents::Listeners> = Endpoint::new(
    Get,
    "/v1/weft/listeners",
    Namespaces::Unused,
    "List the listeners and containers of transparent machines, each with its protection",
);

pub const UDP_ACCESS: Endpoint<UdpServices, (), documents::UdpAccesses> = Endpoint::new(
    Get,
    "/v1/weft/udp-access",
    Namespaces::FullNames,
    "Show from which addresses transparent machines admit datagrams to some services",
)
.blocking();

pub const SETTINGS: Endpoint<(), (), documents::MachineSettings> = Endpoint::new(
    Get,
    "/v1/weft/machine-settings",
    Namespaces::Unused,
    "Show the cluster's settings that transparent machines follow",
)
.blocking();

pub const OBSERVE: Endpoint<(), documents::Observations, (), 1> = Endpoint::new(
    Put,
    "/v1/agent/observations/{service_id}",
    Namespaces::Catalog,
    "Report what a transparent machine has observed about a sidecar of this agent, for the status",
)
.of_agent();

pub const OBSERVE_MACHINE: Endpoint<(), documents::Observations, ()> = Endpoint::new(
    Put,
    "/v1/agent/observations",
    Namespaces::Ignored,
    "Report what a transparent machine has observed about itself, for the status",
)
.of_agent();

pub const SERVICE_TOKENS: Endpoint<(), (), documents::ServiceTokens> = Endpoint::new(
    Get,
    "/v1/agent/service-tokens",
    Namespaces::Catalog,
    "Show the directory in which this agent keeps the tokens of its services",
)
.of_agent();

pub const CHANGES: Endpoint<Since, (), ()> = Endpoint::new(
    Get,
    "/v1/agent/changes",
    Namespaces::Ignored,
    "Wait until this agent's node, service instances or checks change; the response has no body",
)
.of_agent();

parameters! {
    pub struct Since {
        index: Option<u64> = INDEX.about("The last X-Consul-Index of this endpoint: wait until it is a different one."),
        wait: Option<Duration> = WAIT.about("The longest time to wait for a change."),
    }

    pub struct OfNode {
        node: String = text("node", "List only this machine."),
    }

    pub struct UdpServices {
        services: Vec<String> = texts("service", "The receiving service; repeat for several.").names(Named::Service),
        node: String = text("node", "Add the senders as this machine sees them, which needs service:write."),
    }

    pub struct GroupRevocation {
        remove_machines: bool = boolean("remove-machines", "Also remove the machines that have joined with the token."),
        closing: Closing = group(),
    }
}
