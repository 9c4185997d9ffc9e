//! Machines: client agents that have joined with a token. Each has a CA of its own that is trusted for its node alone,
//! and ACL tokens for the services that its join token has named.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Identities, NodeIdentity, SecretHash, ServiceIdentity, Template, TemplatedPolicy};
use crate::catalog::ServiceKind;
use crate::{Datacenter, NodeName, Timestamp};

/// The services and gateways that a machine may run, by name.
pub type MachineServices = BTreeMap<String, ServiceKind>;

/// A join token that was not used yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineGrant {
    pub secret: SecretHash,
    pub services: MachineServices,
    pub expires: Timestamp,
}

/// A machine that has joined.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Machine {
    /// The name and the public key of the CA with which the agent signs its certificates.
    pub root: String,
    /// The join token that the machine has used.
    pub join_token: SecretHash,
    pub joined: Timestamp,
    pub services: MachineServices,
    /// The accessor ID of the agent's own ACL token. Deleting that token removes the machine.
    pub agent_token: Uuid,
    /// The accessor ID of the latest ACL token of each service.
    pub service_tokens: BTreeMap<String, Uuid>,
}

/// What an agent presents together with its join token. None of it is secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineRequest {
    pub node: NodeName,
    pub root: String,
    pub agent_token: SecretHash,
    /// The services that the agent's files define without a token.
    pub services: Vec<String>,
    /// The tokens of services that the agent has from an earlier join. They stay valid if the join token names their
    /// services.
    pub service_tokens: BTreeMap<String, SecretHash>,
}

/// A write about a machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MachineOp {
    /// Stores a join token in place of the node's unused one.
    Invite { node: NodeName, grant: MachineGrant },
    /// Uses up a join token, and stores the machine in place of a former one. `accessor` is for the agent's token.
    Join { secret: SecretHash, request: MachineRequest, accessor: Uuid, datacenter: Datacenter },
    /// Replaces the tokens of services, if the node's machine still has this CA.
    IssueTokens { node: NodeName, root: String, tokens: BTreeMap<String, (Uuid, SecretHash)> },
    /// Removes a node's machine with its ACL tokens, and its unused join token.
    Remove(NodeName),
}

impl From<MachineOp> for crate::Command {
    fn from(op: MachineOp) -> Self {
        Self::Acl(Box::new(super::AclOp::Machine(Box::new(op))))
    }
}

impl MachineGrant {
    /// Whether the machine could register a service with this name.
    #[must_use]
    pub fn allows(&self, service: &str) -> bool {
        self.services.contains_key(service)
            || service.strip_suffix("-sidecar-proxy").is_some_and(|name| self.services.contains_key(name))
    }
}

impl Machine {
    /// The identities of the agent's token, which registers the node and its services, and answers DNS queries.
    #[must_use]
    pub fn agent_identities(&self, node: &NodeName, datacenter: &Datacenter) -> Identities {
        Identities {
            services: self.identities(|_, _| true),
            nodes: vec![NodeIdentity { node: node.to_string(), datacenter: datacenter.to_string() }],
            templates: vec![TemplatedPolicy { template: Template::Dns.as_str().to_owned(), ..Default::default() }],
        }
    }

    /// The identities of a service's token. A terminating gateway also stands for the services of its machine.
    #[must_use]
    pub fn service_identities(&self, service: &str) -> Identities {
        let terminates = self.services.get(service) == Some(&ServiceKind::TerminatingGateway);
        let services = self.identities(|name, kind| name == service || (terminates && !kind.is_gateway()));
        Identities { services, ..Identities::default() }
    }

    fn identities(&self, fits: impl Fn(&str, ServiceKind) -> bool) -> Vec<ServiceIdentity> {
        let fitting = self.services.iter().filter(|(name, kind)| fits(name, **kind));
        fitting.map(|(name, _)| ServiceIdentity { service: name.clone(), datacenters: Vec::new() }).collect()
    }
}
