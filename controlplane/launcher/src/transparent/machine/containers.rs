//! Follows the containers of the engines, registers them, and lets them through the gate once they have their rules.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use weft_model::catalog::Meta;
use weft_model::registration::transparent::{CLOSED_PORTS_META, RULES_META};

use super::{Effect, Machine, READY_MAX, RulesSeen};
use crate::transparent::containers::{self, Inventory, Orders, PORTS_MAX, Wanted};
use crate::transparent::rules::gate;
use crate::transparent::workload::{Event, Phase, Workloads};

/// How long an instance waits for its container to start again.
const RESTART_TIME: Duration = Duration::from_secs(10);
/// How long callers take to learn that a container has left the mesh.
const MOVING_OUT_TIME: Duration = Duration::from_secs(2);
/// How long a port has to be open to count as one of the service, and not as one that has opened on demand.
const LASTING_TIME: Duration = Duration::from_secs(3);
/// The pause after the copy of the gate could not be written.
const OWNED_GATE_PAUSE: Duration = Duration::from_secs(10);

impl Machine {
    /// Brings the instances and their sidecars in line with the engines.
    pub(super) fn follow_containers(&mut self) {
        let before = self.state.workloads.clone();

        // This needs no engine.
        self.stop_containers_without_namespace(true);
        match &self.observed.links {
            Ok(links) => {
                let settings = self.observed.desired.selecting();
                self.state.containers.apply(&settings, &self.observed.listings, links, &mut self.state.workloads);
            }
            Err(error) => self.round.faults.push(error.clone()),
        }
        self.stop_containers_without_namespace(false);

        self.hold_containers_with_rules(&before);
        self.forget_containers();
        for id in Vec::from_iter(self.state.containers.instances.keys().cloned()) {
            let phase = self.state.workloads.phase(&id);
            if phase != before.phase(&id) && matches!(phase, Some(Phase::Stopped | Phase::Held)) {
                self.kill_proxy(&id);
            }
        }

        self.add_container_sidecars();
        self.note_registrations();
        self.note_missing_listeners();
        self.follow_new_addresses();
        self.follow_local_addresses();
    }

    /// Stops the instances whose namespace is gone, or with `also_replaced` is another one than in the previous round.
    fn stop_containers_without_namespace(&mut self, also_replaced: bool) {
        for (id, instance) in &mut self.state.containers.instances {
            if instance.netns.is_none() {
                continue;
            }

            let sight = self.observed.namespaces.get(&instance.netns).and_then(|sight| sight.as_ref().ok());
            let site = self.sites.get(&instance.netns).filter(|site| also_replaced && site.is_container);
            if sight.is_none_or(|sight| site.is_some_and(|site| site.id != sight.id)) {
                instance.stop();
                self.state.workloads.apply(id, Event::NamespaceEnded);
            }
        }
    }

    /// The rules of a new instance show that it was in the mesh before the saved state was lost. Moving in would open it.
    fn hold_containers_with_rules(&mut self, before: &Workloads) {
        for (id, instance) in &self.state.containers.instances {
            let is_new = before.phase(id).is_none() && self.state.workloads.phase(id) == Some(Phase::MovingIn);
            let sight = self.observed.namespaces.get(&instance.netns).and_then(|sight| sight.as_ref().ok());
            if is_new && sight.is_some_and(|sight| sight.rules != RulesSeen::Missing) {
                self.state.workloads.apply(id, Event::FoundClosed);
            }
        }
    }

    /// Removes the instances whose time is over. None is while its engine is away, as during a boot.
    fn forget_containers(&mut self) {
        let previous = std::mem::take(&mut self.deadlines);
        let mut expired = Vec::new();
        for (id, instance) in &self.state.containers.instances {
            let time = match (self.state.workloads.phase(id), self.observed.listings.get(&instance.engine)) {
                (None, _) => Duration::ZERO,
                (Some(Phase::MovingOut), _) | (Some(Phase::Stopped), None) => MOVING_OUT_TIME,
                (Some(Phase::Stopped), Some(Ok(_))) => RESTART_TIME,
                (Some(Phase::Stopped), Some(Err(_)))
                | (Some(Phase::Held | Phase::MovingIn | Phase::Joining | Phase::Protected), _) => continue,
            };

            let deadline = previous.get(id).copied().unwrap_or(self.clock.now + time);
            if self.clock.has_passed(deadline) {
                expired.push(id.clone());
            } else {
                self.deadlines.insert(id.clone(), deadline);
            }
        }

        for id in expired {
            let state_dir = self.state.proxy_dir(&id).join(crate::supervisor::dir_name(&id));
            self.round.consequences.push(Effect::DeleteProxyFiles { state_dir, open_file: self.state.open_file(&id) });
            self.kill_proxy(&id);
            self.state.vacated.extend(self.state.containers.instances.remove(&id).and_then(|instance| instance.netns));
            self.state.workloads.apply(&id, Event::Removed);
        }
    }

    /// Chooses the ports of the running containers, and lists their sidecars beside those of the agent.
    fn add_container_sidecars(&mut self) {
        let previous = std::mem::take(&mut self.listening_since);
        for (id, instance) in &mut self.state.containers.instances {
            let (Some(_), Some(Ok(sight))) = (&instance.netns, self.observed.namespaces.get(&instance.netns)) else {
                continue;
            };
            let listening = sight.tcp.clone().unwrap_or_default();

            let mut lasting = BTreeSet::new();
            for port in containers::application_ports(&listening) {
                let since = previous.get(&(id.clone(), port)).copied().unwrap_or(self.clock.now);
                self.listening_since.insert((id.clone(), port), since);
                if self.clock.has_passed(since + LASTING_TIME) {
                    lasting.insert(port);
                }
            }

            instance.has_ipv6 = sight.has_ipv6;
            instance.observe(&listening, &lasting);
            if let Some(listed) = self.listed_containers.iter().find(|listed| listed.id == *id) {
                instance.direct_ports.clone_from(&listed.exposed_ports);
            }
            self.state.registered.sidecars.push(instance.sidecar(id));
        }
    }

    /// Notes which instances the agent has accepted, and what keeps others from working.
    fn note_registrations(&mut self) {
        let agent_ports = self.state.agent_ports(self.http_port);
        let Inventory { instances, problems, .. } = &mut self.state.containers;

        for (id, instance) in instances {
            let name = &instance.name;
            match self.observed.agent.registrations.get(id) {
                Some(Ok(_)) => instance.was_registered = true,
                Some(Err(error)) => {
                    problems.insert(format!("{name}: {}", error.lines().next().unwrap_or_default()));
                }
                None => {}
            }
            if instance.has_further_ports {
                problems
                    .insert(format!("{name}: it listens on more than {PORTS_MAX} ports, and the others are closed"));
            }
            if let Some((port, _)) = instance.ports.iter().find(|(port, _)| agent_ports.contains(port)) {
                problems
                    .insert(format!("{name}: its proxy needs port {port} for the agent; give the agent another one"));
            }
        }
    }

    /// Notes the new ports that have waited too long for their own listeners. Their calls work, so nothing else shows this.
    fn note_missing_listeners(&mut self) {
        let Inventory { instances, problems, .. } = &mut self.state.containers;

        for (id, instance) in instances {
            for (port, listener) in instance.pending_listeners() {
                let Some(&since) = self.listening_since.get(&(id.clone(), port)) else { continue };

                if self.clock.has_passed(since + LASTING_TIME + READY_MAX) {
                    problems.insert(format!(
                        "{}: its proxy does not listen on port {listener}, so the rules for port {port} alone do not apply",
                        instance.name
                    ));
                }
            }
        }
    }

    /// What the agent should have of containers.
    pub(super) fn orders(&self) -> Orders {
        let instances = &self.state.containers.instances;

        let mut orders = Orders::default();
        for (id, instance) in instances {
            // Other sidecars get these keys by a patch, which could undo a concurrent registration.
            let fault = self.report.faults.get(id).map(|fault| fault.as_str().to_owned()).unwrap_or_default();
            let sidecar = self.state.registered.sidecars.iter().find(|sidecar| sidecar.id == *id);
            let closed_ports = sidecar.map(|sidecar| self.listed_closed_ports(sidecar)).unwrap_or_default();
            let mut reports =
                Meta::from([(RULES_META.to_owned(), fault), (CLOSED_PORTS_META.to_owned(), closed_ports)]);
            reports.retain(|_, value| !value.is_empty());

            let phase = self.state.workloads.phase(id).unwrap_or_default();
            let definition = instance.definition(id, phase, reports);
            let addresses = instance.places(phase).addresses.iter().map(|address| address.ip).collect();
            orders.wanted.insert(id.clone(), Wanted { definition, addresses, health: instance.health() });
        }

        let obsolete = self.listed_containers.iter().filter(|listed| !instances.contains_key(&listed.id));
        orders.obsolete = obsolete.map(|listed| (listed.id.clone(), listed.service.clone())).collect();
        orders
    }

    /// Marks the workloads whose rules are in force as protected, and releases their links. A held one first has to restart its
    /// waiting connections.
    pub(super) fn protect(&mut self) -> Vec<Effect> {
        let mut effects = Vec::new();
        for sidecar in &self.state.registered.sidecars {
            let id = &sidecar.id;
            let place = self.state.netns(sidecar).map(ToOwned::to_owned);
            let Some(site) = self.sites.get(&place).filter(|site| site.has_wanted_rules()) else { continue };

            if self.state.workloads.phase(id) == Some(Phase::Held) {
                let restart = Effect::RestartConnections(site.id);
                let Some(outcome) = self.ledger.outcome(&restart) else {
                    effects.push(restart);
                    continue;
                };
                if let Some(error) = outcome.error() {
                    let name = self.state.containers.instances.get(id).map_or(id, |instance| &instance.name);
                    let problem = format!("{name}: this needs the kernel module nf_conntrack_netlink: {error}");
                    self.state.containers.problems.insert(problem);
                    continue;
                }
            }

            self.state.workloads.apply(id, Event::RulesInForce);
            let Inventory { instances, released, .. } = &mut self.state.containers;
            if let (Some(Phase::Protected), Some(instance), Some(released)) =
                (self.state.workloads.phase(id), instances.get(id), released)
            {
                released.extend(&instance.links);
            }
        }
        effects
    }

    /// Without containers, the gate is removed once, because a saved firewall or an earlier process may have left one.
    pub(super) fn gate(&mut self) -> Vec<Effect> {
        if !self.observed.has_owned_gate && !self.round.has_begun_stage {
            self.ledger.forget(|effect| matches!(effect, Effect::WriteOwnedGate(Some(_))));
        }

        let released = self.state.containers.released.as_ref();
        let owned = Effect::WriteOwnedGate(released.map(gate::owned_script));
        let domains = &self.state.registered.agent.dns_domains;
        let ordinary = Effect::WriteGate(released.map(|released| gate::script(released, domains)));

        let mut effects = Vec::new();
        if released.is_some() {
            effects.push(Effect::CreateProxyDir(containers::proxy_dir(&self.state.proxy_state_dir)));
        }

        let failure = self.ledger.outcome(&owned).and_then(|outcome| outcome.error()).map(str::to_owned);
        if failure.is_some() {
            self.ledger.forget(|effect| matches!(effect, Effect::WriteOwnedGate(_)));
            self.clock.has_passed(self.clock.now + OWNED_GATE_PAUSE);
        }
        self.state.containers.owned_gate_failure = failure;

        effects.extend([owned, ordinary]);
        effects
    }

    /// Without the gate, a new container is open until its engine lists it, and has no sidecar that could report this.
    pub(super) fn gate_gap(&self) -> Option<String> {
        let (gate, error) = self.ledger.failures().find(|(effect, _)| matches!(effect, Effect::WriteGate(Some(_))))?;
        gate.fault(error)
    }

    /// The ports at bridge addresses on which no container listens. Scripts that wait for a port rely on a refusal.
    pub(super) fn closed_container_ports(&self) -> Vec<SocketAddr> {
        let mut closed = Vec::new();
        for sidecar in &self.state.registered.sidecars {
            let Some(instance) = self.state.containers.instances.get(&sidecar.id) else { continue };
            for port in self.closed_ports(sidecar).unwrap_or_default() {
                closed.extend(instance.addresses.iter().map(|address| SocketAddr::new(address.ip, port)));
            }
            if let Some(listening) = self.sight_of(sidecar).and_then(|sight| sight.tcp.as_ref()) {
                closed.extend(instance.closed_to_ipv6(listening));
            }
        }
        closed
    }
}
