//! The end of a round: what the agent, the probes, the log and systemd are told.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weft_model::registration::transparent::MachineFault;

use super::{Effect, Machine, READY_MAX};
use crate::transparent::closed_ports::Correction;
use crate::transparent::evidence::Loss;
use crate::transparent::follow::Report;
use crate::transparent::monitor::Situation;
use crate::transparent::owner_probes::Owners;
use crate::transparent::registered::Sidecar;
use crate::transparent::self_registration::Selection;
use crate::transparent::settings::{FirewallView, ProxyProgram};

/// How long the sidecars report that the rules were restored.
const REPORT_RESTORED_FOR: Duration = Duration::from_secs(900);

impl Machine {
    pub(super) fn publications(&mut self) -> Vec<Effect> {
        self.state.faults = self.round.faults.iter().cloned().chain(self.ledger.faults()).collect();
        self.state.faults.extend(self.foreign_instances());
        self.report = self.judge();
        self.follow_local_ports();

        let mut effects = Vec::from_iter(self.restore_firewall());
        if !self.keeps_previous_rules() {
            effects.push(Effect::Register(self.orders()));
            effects.extend([self.owners(), self.udp_questions(), self.older_connections()]);
        }
        effects.extend([self.names(), self.probes(), Effect::Report(self.report.clone()), self.corrections()]);
        effects.push(Effect::SaveListeners(self.report.listeners.clone()));
        effects.extend(self.saving());
        effects.push(self.run_proxies());
        effects.extend(self.new_warnings());
        effects.extend(self.readiness());
        effects
    }

    /// The fault of each sidecar, and the gaps of the machine.
    fn judge(&mut self) -> Report {
        let previous = std::mem::take(&mut self.faulty_since);
        let were_restored = self.rules_lost_at.is_some_and(|at| !self.clock.has_passed(at + REPORT_RESTORED_FOR));
        let are_rules_in_force = self.are_rules_in_force();

        let mut faults = BTreeMap::new();
        for sidecar in &self.state.registered.sidecars {
            // `enable` still waits for this sidecar, and says so itself if it gives up.
            let is_new =
                !self.state.workloads.is_redirected(&sidecar.id) && !self.report.faults.contains_key(&sidecar.id);
            if self.observed.desired.is_moving && is_new {
                continue;
            }

            let mut reported = were_restored.then_some(MachineFault::Restored);
            if !are_rules_in_force {
                reported = Some(MachineFault::Missing);
            } else if let Some(fault) = self.fault_of(sidecar) {
                // A proxy gets some time to start listening.
                let since = previous.get(&sidecar.id).copied().unwrap_or(self.clock.now);
                self.faulty_since.insert(sidecar.id.clone(), since);
                if fault == MachineFault::Bypassed || self.clock.has_passed(since + READY_MAX) {
                    reported = Some(fault);
                }
            }
            faults.extend(reported.map(|fault| (sidecar.id.clone(), fault)));
        }

        let (listeners, udp_ports) = self.account();
        let mut gaps = self.state.gaps();
        gaps.extend(self.attribution_gap());
        gaps.extend(self.foreign_instances());
        gaps.extend(self.gate_gap());
        Report { faults, udp_ports, listeners, gaps, self_registering: self.self_registering() }
    }

    /// The services that get added sidecars. Without the setting, only `enable` adds the first one.
    fn self_registering(&self) -> Option<Selection> {
        let desired = &self.observed.desired;
        if desired.is_moving || desired.is_disabled {
            return None;
        }

        let staying = BTreeSet::from_iter(self.state.owners().map(|(service, _)| service));
        let joining = if self.state.cluster_settings.sidecars_for_owners { staying.clone() } else { BTreeSet::new() };
        Some(Selection { joining, staying })
    }

    fn fault_of(&self, sidecar: &Sidecar) -> Option<MachineFault> {
        if self.sight_of(sidecar).is_none() {
            return Some(MachineFault::Missing);
        }

        let losses = self.observed.losses.as_ref();
        let loss = losses.and_then(|losses| losses.get(&sidecar.id));
        let fault = self.state.reported_fault(sidecar, loss, self.observed.found_open.contains(&sidecar.id));
        fault.or(losses.is_none().then_some(MachineFault::Unverified))
    }

    /// Lets the firewall see the applications, if that ends a bypass and breaks no call that the firewall allows. A fault is
    /// reported only after a while, so a half-loaded firewall does not decide this.
    fn restore_firewall(&mut self) -> Option<Effect> {
        let is_due = self.observed.losses.iter().flatten().any(|(id, loss)| {
            matches!(loss, Loss::FirewallBypassed { is_switch_safe: true, .. })
                && self.report.faults.get(id) == Some(&loss.fault())
        });
        if !is_due || !self.state.has_inherited_view() {
            return None;
        }

        self.state.default_view = FirewallView::Applications;
        let warning = "the firewall sees the applications from now on, and refuses the callers that have bypassed it";
        Some(Effect::Warn(warning.to_owned()))
    }

    fn owners(&self) -> Effect {
        let mut owners = Owners::new(&self.state);
        for place in self.sites.keys() {
            owners.add(place.as_deref(), &self.rules_of(place));
        }
        Effect::ServeOwners(Box::new(owners))
    }

    fn names(&self) -> Effect {
        let has_failed = self.ledger.failures().any(|(effect, _)| matches!(effect, Effect::WriteUnavailable(..)));
        Effect::ConfigureNames {
            agent: self.state.agent_dns(),
            takes_retries: !has_failed && self.sites.keys().all(|place| self.retries_port(place).is_some()),
            domains: self.state.registered.agent.dns_domains.clone(),
        }
    }

    fn probes(&self) -> Effect {
        let sights = self.observed.namespaces.values().flatten();
        Effect::Probe(Box::new(Situation {
            state: self.state.clone(),
            rules: sights.map(|sight| (sight.id, sight.foreign_changes)).collect(),
            running: self.observed.running.clone(),
        }))
    }

    /// The sidecars whose metadata does not show their closed ports.
    fn corrections(&self) -> Effect {
        let mut corrections = Vec::new();
        for sidecar in self.state.registered.sidecars.iter().filter(|sidecar| !sidecar.is_container) {
            let ports = self.listed_closed_ports(sidecar);
            if ports != sidecar.reported_closed_ports {
                corrections.push(Correction { id: sidecar.id.clone(), service: sidecar.service.clone(), ports });
            }
        }
        Effect::CorrectClosedPorts(corrections)
    }

    /// This round's faults with those of the sidecars and the settings, unless the previous round had them too.
    fn new_warnings(&mut self) -> Vec<Effect> {
        let mut faults = BTreeSet::from_iter(self.state.faults.iter().cloned());
        for sidecar in &self.state.registered.sidecars {
            faults.extend(self.state.fault(sidecar).map(|fault| format!("{}: {fault}", sidecar.id)));
        }
        faults.extend(self.report.gaps.iter().cloned());
        faults.extend(self.state.warnings());

        let warnings = faults.difference(&self.logged_faults).cloned().map(Effect::Warn).collect();
        self.logged_faults = faults;
        warnings
    }

    /// The unit is ready when the proxies listen, or at the deadline.
    fn readiness(&mut self) -> Option<Effect> {
        if self.is_ready {
            return None;
        }

        let are_proxies_listening = self.awaited_sidecars().all(|sidecar| self.is_listening(sidecar));
        // Envoy cannot listen without the agent, which starts after this unit.
        let is_waiting_futile = self.knows_sidecars() && self.state.settings.proxy == ProxyProgram::Envoy;
        self.is_ready = (self.knows_sidecars() && are_proxies_listening)
            || is_waiting_futile
            || self.clock.has_passed(self.started_at + READY_MAX);
        self.is_ready.then_some(Effect::Ready { are_proxies_listening })
    }
}
