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
    /// Starts and stops health checks, and updates those whose result depends only on the state. Returns the topics
    /// whose changes require another pass.
    pub(super) fn reconcile(&mut self) -> BTreeSet<Topic> {
        let state = self.store.current();
        let older = std::mem::replace(&mut self.seen, Arc::clone(&state));
        self.passes += 1;
        let mut affected = std::mem::take(&mut self.unsettled);
        let mut moved: BTreeSet<AliasTarget> = BTreeSet::new();
        for change in state.check_changes(&older) {
            for check in change.before.iter().chain(&change.after) {
                moved.insert((check.value.node.clone(), check.value.service_id.clone()));
            }
            match (change.before, change.after) {
                (_, Some(check)) if check.value.node == self.node => {
                    self.update_check(Arc::clone(&check.value));
                    affected.insert(check.value.id.clone());
                }
                (Some(check), None) if check.value.node == self.node => self.stop(&check.value.id),
                (_, Some(_)) | (Some(_) | None, None) => {}
            }
        }
        if !self.aliases.is_empty() {
            moved.extend(state.changed_instances(&older).cloned());
        }
        affected.extend(moved.iter().flat_map(|moved| self.aliases.affected_by(moved)).cloned());
        self.evaluate(&StateView::new(&state), affected);
        let nodes = self.aliases.nodes().chain([&self.node]);
        nodes.cloned().map(Topic::Node).collect()
    }

    fn update_check(&mut self, check: Arc<Check>) {
        let Some(method) = Method::of(&check, &self.settings) else { return self.stop(&check.id) };
        self.schedule_deregistration(&check);
        if let Some(known) = self.running.get_mut(&check.id).filter(|known| known.method == method) {
            known.seen = check;
            return;
        }
        let id = check.id.clone();
        if let Some(former) = self.running.remove(&id) {
            self.timers.cancel(&TimerKey::TtlExpired(id.clone()));
            self.forget_alias(&former.method, &id);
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
                let is_seen = *node == self.node || self.remote_health.is_none();
                is_seen.then(|| (node.clone(), service.clone()))
            }
            Method::Ttl(_) | Method::Probe(_) | Method::Refused(_) => None,
        }
    }

    fn start(&mut self, check: &Check, method: &Method) -> Work {
        let ttl_expired = TimerKey::TtlExpired(check.id.clone());
        match method {
            // A heartbeat that arrived before this pass has already set the TTL timer.
            Method::Ttl(_) if self.timers.is_set(&ttl_expired) => Work::NoTask,
            Method::Ttl(ttl) => {
                self.timers.set(ttl_expired, *ttl);
                Work::NoTask
            }
            Method::Probe(probe) => self.start_probe(check, probe),
            Method::Alias { node, service } => {
                match self.remote_health.clone().filter(|_| self.alias_target(method).is_none()) {
                    Some(remote_health) => {
                        self.runs += 1;
                        let of = (node.clone(), service.clone());
                        let watch = remote_alias::watch(
                            remote_health,
                            Arc::new(check.clone()),
                            of,
                            self.runs,
                            self.results.clone(),
                        );
                        Work::Watch {
                            run: self.runs,
                            last: None,
                            _task: AbortOnDropHandle::new(weft_tasks::spawn(watch)),
                        }
                    }
                    None => Work::NoTask,
                }
            }
            Method::Refused(why) => {
                self.write(check.id.clone(), CheckResult::critical(why.clone()), None);
                Work::NoTask
            }
        }
    }

    fn start_probe(&mut self, check: &Check, probe: &Probe) -> Work {
        self.runs += 1;
        let soon = Arc::new(Notify::new());
        let is_restart = self.passes == 1 && !check.output.is_empty();
        // Otherwise the threshold for failures in a row would be reached sooner than the user expects.
        let starts_quickly = !is_restart && check.definition.failures_before_critical <= 1;
        let prober = Prober {
            check: check.id.clone(),
            run: self.runs,
            probe: Box::new(probe.clone()),
            starts_quickly,
            exposure: Exposure::new(check, Arc::clone(&self.store), self.remote_health.clone()),
            soon: Arc::clone(&soon),
            gate: Arc::clone(&self.gate),
            tls: Arc::clone(&self.tls),
            results: self.results.clone(),
        };
        let spread = probe.interval.min(if is_restart { RESTART_SPREAD } else { FIRST_PROBE });
        let task = weft_tasks::spawn(prober.run(spread.mul_f64(rand::random())));
        Work::Probe {
            run: self.runs,
            soon,
            streak: Streak::default(),
            written: None,
            _task: AbortOnDropHandle::new(task),
        }
    }

    fn evaluate(&mut self, view: &StateView<'_>, affected: BTreeSet<CheckId>) {
        for id in affected {
            let Some(running) = self.running.get(&id) else { continue };
            match &running.method {
                Method::Alias { .. } => {
                    let result = match (self.alias_target(&running.method), &running.work) {
                        (Some((node, service)), _) => alias::alias_health(view, &node, &service),
                        (None, Work::Watch { last: Some(result), .. }) => result.clone(),
                        (None, Work::Watch { last: None, .. } | Work::NoTask | Work::Probe { .. }) => continue,
                    };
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
}
