//! Reconciliation: a pass starts and stops health checks to match the registered ones.
//!
//! A node may have thousands of checks, and every result triggers a pass. A pass therefore only visits the checks that
//! changed since the previous one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use weft_model::health::{Check, CheckStatus};
use weft_model::{CheckId, Topic};
use weft_state::StateView;

use super::alias::{self, AliasTarget};
use super::check_result::CheckResult;
use super::exposed::Exposure;
use super::method::{Method, Probe};
use super::probe::Prober;
use super::remote_alias;
use super::runner::{Runner, Running, Work};
use super::threshold::Streak;
use super::timers::TimerKey;

/// A check without a result is first probed within `FIRST_PROBE`. After a restart, checks with an earlier result are
/// spread over their interval, up to `RESTART_SPREAD`, so that they do not all run at once.
const FIRST_PROBE: Duration = Duration::from_millis(100);
const RESTART_SPREAD: Duration = Duration::from_secs(30);

impl Runner {
    /// Starts, restarts and stops health checks according to the state changes since the last pass, and corrects the
    /// stored results of alias checks and expired TTL checks. Returns the topics (parts of the state) whose changes
    /// require another pass.
    pub(super) fn reconcile(&mut self) -> BTreeSet<Topic> {
        let state = self.store.current();
        let previous = std::mem::replace(&mut self.seen, Arc::clone(&state));
        self.passes += 1;

        // These checks are evaluated even if they have not changed, for example after a failed write.
        let mut to_evaluate = std::mem::take(&mut self.unsettled);
        // The instances and nodes whose health may have changed, on any node.
        let mut changed_targets: BTreeSet<AliasTarget> = BTreeSet::new();
        for change in state.check_changes(&previous) {
            for check in change.before.iter().chain(&change.after) {
                changed_targets.insert((check.value.node.clone(), check.value.service_id.clone()));
            }

            // This agent runs only the checks of its own node.
            match (change.before, change.after) {
                (_, Some(check)) if check.value.node == self.node => {
                    self.update_check(Arc::clone(&check.value));
                    to_evaluate.insert(check.value.id.clone());
                }
                (Some(removed), None) if removed.value.node == self.node => self.stop(&removed.value.id),
                _ => {}
            }
        }

        // An alias check also changes when its target is registered or deregistered.
        if !self.aliases.is_empty() {
            changed_targets.extend(state.changed_instances(&previous).cloned());
        }
        for target in &changed_targets {
            to_evaluate.extend(self.aliases.affected_by(target).cloned());
        }
        self.evaluate(&StateView::new(&state), to_evaluate);

        let watched_nodes = self.aliases.nodes().chain([&self.node]);
        watched_nodes.cloned().map(Topic::Node).collect()
    }

    /// Starts a new check, or restarts a running one if the way to run it has changed.
    fn update_check(&mut self, check: Arc<Check>) {
        let Some(method) = Method::of(&check, &self.settings) else { return self.stop(&check.id) };
        self.schedule_deregistration(&check);

        if let Some(running) = self.running.get_mut(&check.id)
            && running.method == method
        {
            running.seen = check;
            return;
        }

        let id = check.id.clone();
        if let Some(replaced) = self.running.remove(&id) {
            self.timers.cancel(&TimerKey::TtlExpired(id.clone()));
            self.forget_alias(&replaced.method, &id);
        }

        if let Some(alias_target) = self.alias_target(&method) {
            self.aliases.add(alias_target, id.clone());
        }
        let work = self.start(&check, &method);
        self.running.insert(id, Running { seen: check, method, work });
    }

    fn stop(&mut self, id: &CheckId) {
        let Some(former) = self.running.remove(id) else { return };
        self.forget_alias(&former.method, id);
        self.timers.cancel(&TimerKey::TtlExpired(id.clone()));
        self.timers.cancel(&TimerKey::DeregisterCritical(id.clone()));
    }

    fn forget_alias(&mut self, method: &Method, id: &CheckId) {
        if let Some(alias_target) = self.alias_target(method) {
            self.aliases.remove(&alias_target, id);
        }
    }

    /// The target of an alias check if the local state has its health; `None` for other targets and kinds of checks.
    fn alias_target(&self, method: &Method) -> Option<AliasTarget> {
        match method {
            Method::Alias { node, service } => {
                let node = if node.is_empty() { &self.node } else { node };
                let is_in_local_state = *node == self.node || self.remote_health.is_none();
                is_in_local_state.then(|| (node.clone(), service.clone()))
            }
            Method::Ttl(_) | Method::Probe(_) | Method::Refused(_) => None,
        }
    }

    /// Starts the timer or the task that a check needs.
    fn start(&mut self, check: &Check, method: &Method) -> Work {
        match method {
            Method::Ttl(ttl) => {
                // A heartbeat that arrived before this pass has already set the TTL timer.
                let ttl_expired = TimerKey::TtlExpired(check.id.clone());
                if !self.timers.is_set(&ttl_expired) {
                    self.timers.set(ttl_expired, *ttl);
                }
                Work::NoTask
            }
            Method::Probe(probe) => self.start_probe(check, probe),
            // Each pass evaluates the aliases whose target is in the local state.
            Method::Alias { .. } if self.alias_target(method).is_some() => Work::NoTask,
            Method::Alias { node, service } => self.start_remote_alias(check, (node.clone(), service.clone())),
            Method::Refused(why) => {
                self.write(check.id.clone(), CheckResult::critical(why.clone()), None);
                Work::NoTask
            }
        }
    }

    /// Spawns the task that asks the servers for the health of an alias check's target on another node.
    fn start_remote_alias(&mut self, check: &Check, target: AliasTarget) -> Work {
        let Some(remote_health) = self.remote_health.clone() else { return Work::NoTask };

        self.runs += 1;
        let watch =
            remote_alias::watch(remote_health, Arc::new(check.clone()), target, self.runs, self.results.clone());
        Work::Watch { run: self.runs, last: None, _task: AbortOnDropHandle::new(weft_tasks::spawn(watch)) }
    }

    /// Spawns the task that probes a check's target at its interval.
    fn start_probe(&mut self, check: &Check, probe: &Probe) -> Work {
        // Each task has a number, so that late results of a replaced task can be ignored.
        self.runs += 1;
        let probe_now = Arc::new(Notify::new());

        // A check that has output at the first pass was already running before the agent restarted.
        let is_restart = self.passes == 1 && !check.output.is_empty();
        // Quick first probes would reach a threshold of consecutive failures sooner than the user expects.
        let starts_quickly = !is_restart && check.definition.failures_before_critical <= 1;
        let prober = Prober {
            check: check.id.clone(),
            run: self.runs,
            probe: Box::new(probe.clone()),
            starts_quickly,
            exposure: Exposure::new(check, Arc::clone(&self.store), self.remote_health.clone()),
            probe_now: Arc::clone(&probe_now),
            probe_permits: Arc::clone(&self.probe_permits),
            tls: Arc::clone(&self.tls),
            results: self.results.clone(),
        };

        // A random delay keeps the checks from all running at the same moment.
        let spread = probe.interval.min(if is_restart { RESTART_SPREAD } else { FIRST_PROBE });
        let first_delay = spread.mul_f64(rand::random());
        let task = weft_tasks::spawn(prober.run(first_delay));
        Work::Probe {
            run: self.runs,
            probe_now,
            streak: Streak::default(),
            written: None,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Corrects the stored results of these checks, as far as they follow from the state: alias checks and expired
    /// TTLs.
    fn evaluate(&mut self, view: &StateView<'_>, checks: BTreeSet<CheckId>) {
        for id in checks {
            let Some(running) = self.running.get(&id) else { continue };

            match &running.method {
                Method::Alias { .. } => {
                    let Some(result) = self.alias_result(view, running) else { continue };
                    if result.status != running.seen.status || result.output != running.seen.output {
                        self.write(id, result, None);
                    }
                }
                // A TTL check that is not critical needs a timer. If it has none, its expiry was not written or was
                // overwritten by another write: expire the check again.
                Method::Ttl(_) if running.seen.status != CheckStatus::Critical => {
                    let ttl_expired = TimerKey::TtlExpired(id.clone());
                    if !self.timers.is_set(&ttl_expired) && !self.writes.is_under_way(&id) {
                        self.timers.set(ttl_expired, Duration::ZERO);
                    }
                }
                Method::Ttl(_) | Method::Probe(_) | Method::Refused(_) => {}
            }
        }
    }

    /// The current result of an alias check. `None` if its target is on another node and no server has answered yet.
    fn alias_result(&self, view: &StateView<'_>, running: &Running) -> Option<CheckResult> {
        if let Some((node, service)) = self.alias_target(&running.method) {
            return Some(alias::alias_health(view, &node, &service));
        }
        match &running.work {
            Work::Watch { last, .. } => last.clone(),
            Work::NoTask | Work::Probe { .. } => None,
        }
    }
}
