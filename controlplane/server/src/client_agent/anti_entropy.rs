//! Anti-entropy: computes the writes that make a node's catalog entries match its agent's local state. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_agent_link::message::Rows;
use weft_membership::node;
use weft_model::catalog::{Node, Service};
use weft_model::command::Target;
use weft_model::health::{Check, CheckStatus, SERF_HEALTH};
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::{CheckId, Command, ServiceId};

use super::registration_files::Key;

/// A client agent's local state, which anti-entropy compares with the catalog.
#[derive(Clone, Debug, Default)]
pub(super) struct Local {
    pub(super) index: u64,
    pub(super) node: Node,
    pub(super) services: BTreeMap<ServiceId, Arc<Service>>,
    pub(super) checks: BTreeMap<CheckId, Arc<Check>>,
    /// The services with `EnableTagOverride` whose registered tags have not reached the catalog yet.
    pub(super) pending_tags: BTreeSet<ServiceId>,
}

/// The differences between a client agent's local state and the catalog.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Plan {
    /// Writes to the catalog, in this order.
    pub(super) writes: Vec<Write>,
    /// Checks that differ from the catalog only in their output. Writing them may wait.
    pub(super) outputs: BTreeSet<CheckId>,
    /// Services whose tags were changed in the catalog, as `EnableTagOverride` allows.
    pub(super) adopted: Vec<Service>,
}

/// One write to the catalog. It uses the ACL token with which the service or check `owner` was registered, or the agent
/// token if `owner` is `None`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Write {
    pub(super) owner: Option<Key>,
    pub(super) command: Command,
}

/// Compares the local state with the catalog. A changed output alone is written only for checks in `due`.
pub(super) fn plan(local: &Local, remote: &Rows, due: &BTreeSet<CheckId>) -> Plan {
    let mut plan = Plan::default();
    plan.node(local, remote);

    let known: BTreeMap<_, _> = remote.services.iter().map(|service| (&service.id, service)).collect();
    let mut registered = BTreeSet::new();
    for (id, service) in &local.services {
        match known.get(id) {
            // Written even if `remote` has the same tags, because it may lack a change that preceded the registration.
            _ if local.pending_tags.contains(id) => {
                registered.insert(id);
                plan.service(local, (**service).clone());
            }
            Some(known) if **known == **service => {}
            Some(known) if service.enable_tag_override && **known == with_catalog_tags(service, known) => {
                plan.adopted.push((*known).clone());
            }
            found => {
                let service = match found {
                    Some(known) if service.enable_tag_override => with_catalog_tags(service, known),
                    Some(_) | None => (**service).clone(),
                };
                registered.insert(id);
                plan.service(local, service);
            }
        }
    }

    plan.checks(local, remote, &registered, due);
    plan.deregister_unknown(local, remote);
    plan
}

/// A service of the local state, with the tags that it has in the catalog.
fn with_catalog_tags(service: &Service, known: &Service) -> Service {
    Service { tags: known.tags.clone(), ..service.clone() }
}

impl Plan {
    fn write(&mut self, owner: Option<Key>, command: Command) {
        self.writes.push(Write { owner, command });
    }

    fn node(&mut self, local: &Local, remote: &Rows) {
        // After an announced restart, registering `serfHealth` again reports that the agent is back.
        let is_alive = |check: &Check| check.id == SERF_HEALTH && check.output != node::RESTARTING;
        let is_alive = remote.checks.iter().any(is_alive);
        if remote.node.as_ref() == Some(&local.node) && is_alive {
            return;
        }
        let checks = if is_alive { vec![] } else { vec![node::alive(&local.node)] };
        let registration = Registration { node: local.node.clone(), checks, ..Registration::default() };
        self.write(None, Command::Register(Box::new(registration)));
    }

    /// Plans the write that registers a service with all its checks in the catalog.
    fn service(&mut self, local: &Local, service: Service) {
        let owner = Key::Service(service.id.clone());
        let checks = local.checks.values().filter(|check| check.service_id == service.id);
        let checks = checks.map(|check| (**check).clone()).collect();
        let services = vec![ServiceRegistration { service, ..ServiceRegistration::default() }];
        self.write(Some(owner), register(&local.node, services, checks));
    }

    /// Plans the writes for checks that differ from the catalog, except for those of the services in `registered`.
    fn checks(&mut self, local: &Local, remote: &Rows, registered: &BTreeSet<&ServiceId>, due: &BTreeSet<CheckId>) {
        let known: BTreeMap<_, _> = remote.checks.iter().map(|check| (&check.id, check)).collect();
        for (id, check) in local.checks.iter().filter(|(_, check)| !registered.contains(&check.service_id)) {
            let Some(known) = known.get(id) else {
                self.write(Some(Key::of(check)), register(&local.node, vec![], vec![(**check).clone()]));
                continue;
            };

            let same_output = known.output == check.output;
            let same_status = known.status == check.status;
            // The catalog copies the tags of a check from its service.
            let service_tags = known.service_tags.clone();
            let with_catalog_result =
                Check { status: known.status, output: known.output.clone(), service_tags, ..(**check).clone() };

            // A changed definition needs a new registration. A changed result needs only an update.
            if with_catalog_result != **known {
                self.write(Some(Key::of(check)), register(&local.node, vec![], vec![(**check).clone()]));
            } else if !same_status || (!same_output && due.contains(id)) {
                let status = check.status;
                let output = check.output.clone();
                let command = Command::UpdateCheck { node: local.node.name.clone(), check: id.clone(), status, output };
                self.write(Some(Key::of(check)), command);
            } else if !same_output {
                self.outputs.insert(id.clone());
            }
        }
    }

    /// Plans the writes that deregister services and checks that are not in the local state: the agent is authoritative
    /// for its node.
    fn deregister_unknown(&mut self, local: &Local, remote: &Rows) {
        let node = &local.node.name;
        let registered = remote.services.iter().map(|service| &service.id);
        let gone: BTreeSet<_> = registered.filter(|id| !local.services.contains_key(*id)).collect();
        for id in &gone {
            let command = Command::Deregister { node: node.clone(), target: Target::Service((*id).clone()) };
            self.write(Some(Key::Service((*id).clone())), command);
        }

        for check in &remote.checks {
            let is_own = check.id == SERF_HEALTH || local.checks.contains_key(&check.id);
            // Deregistering a service removes its checks, so they need no write of their own.
            if !is_own && !gone.contains(&check.service_id) {
                let command = Command::Deregister { node: node.clone(), target: Target::Check(check.id.clone()) };
                self.write(Some(Key::of(check)), command);
            }
        }
    }
}

/// The parts of a refused write that only keep calls away from a service. The node's token may write them.
pub(super) fn withdrawals(command: &Command) -> Vec<Command> {
    if let Command::Register(registration) = command {
        let failed = registration.checks.iter().filter(|check| check.status == CheckStatus::Critical);
        let update = |check: &Check| Command::UpdateCheck {
            node: registration.node.name.clone(),
            check: check.id.clone(),
            status: check.status,
            output: check.output.clone(),
        };
        return failed.map(update).collect();
    }
    let withdraws =
        matches!(command, Command::Deregister { .. } | Command::UpdateCheck { status: CheckStatus::Critical, .. });
    withdraws.then(|| command.clone()).into_iter().collect()
}

fn register(node: &Node, services: Vec<ServiceRegistration>, checks: Vec<Check>) -> Command {
    let registration =
        Registration { node: node.clone(), skip_node_update: true, services, checks, keep_status: false };
    Command::Register(Box::new(registration))
}

#[cfg(test)]
mod tests;
