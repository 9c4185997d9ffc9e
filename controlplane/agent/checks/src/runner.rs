//! The task that runs the health checks of this agent.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use weft_metrics::limits::Limit;
use weft_model::catalog::ServiceKind;
use weft_model::health::{Check, CheckStatus};
use weft_model::{CheckId, NodeName, ServiceId, Topic};
use weft_settings::checks::CheckSettings;
use weft_state::{State, StateView, Store};

use super::Message;
use super::alias::Aliases;
use super::check_result::CheckResult;
use super::deregistration;
use super::method::Method;
use super::probe;
use super::remote_alias::RemoteHealth;
use super::threshold::Streak;
use super::timers::{TimerKey, Timers};
use super::tls::Tls;
use super::write::{Reply, WriteStatus, Writes};

/// The pause after a check result could not be written, before all health checks are compared with the state again.
const RETRY: Duration = Duration::from_secs(1);

/// The runner of health checks pauses after each pass for this many times its duration, to limit the CPU time of
/// passes.
const PASS_SHARE: u32 = 5;

/// Runs the checks of one node. Dropping it, or the future of [`Runner::run`], ends them all.
pub struct Runner {
    pub(super) node: NodeName,
    pub(super) store: Arc<Store>,
    pub(super) settings: CheckSettings,
    pub(super) tls: Arc<Tls>,
    messages: mpsc::Receiver<Message>,
    pub(super) results: mpsc::WeakSender<Message>,
    pub(super) running: HashMap<CheckId, Running>,
    /// The replicated state as it was at the last pass over the health checks.
    pub(super) seen: Arc<State>,
    pub(super) aliases: Aliases,
    /// Source of other nodes' health; only on client agents, whose state lacks them.
    pub(super) remote_health: Option<Arc<dyn RemoteHealth>>,
    /// Health checks that the next pass must evaluate even if they did not change.
    pub(super) unsettled: BTreeSet<CheckId>,
    pub(super) timers: Timers,
    pub(super) writes: Writes,
    pub(super) probe_permits: Arc<Semaphore>,
    /// The number of probes and watches started so far; identifies each of them.
    pub(super) runs: u64,
    pub(super) passes: u64,
    /// The minimum time before a critical service is deregistered.
    pub(super) deregister_min: Duration,
}

/// A health check that the runner has started.
pub(super) struct Running {
    /// The health check as it was when a pass over the checks last found it changed.
    pub(super) seen: Arc<Check>,
    pub(super) method: Method,
    pub(super) work: Work,
}

/// The task that runs a health check, if it needs one.
pub(super) enum Work {
    /// No task: the check depends on a timer or on the state.
    NoTask,
    /// Watches the health of another node; `last` is the latest outcome.
    Watch {
        run: u64,
        last: Option<CheckResult>,
        _task: AbortOnDropHandle<()>,
    },
    Probe {
        run: u64,
        probe_now: Arc<Notify>,
        streak: Streak,
        written: Option<Instant>,
        _task: AbortOnDropHandle<()>,
    },
}

impl Runner {
    /// Creates an idle runner. `results` is the sending end of `messages`, for the tasks of checks. It is weak, so that
    /// these tasks do not keep the runner alive.
    pub(super) fn new(
        node: NodeName,
        store: Arc<Store>,
        settings: CheckSettings,
        messages: mpsc::Receiver<Message>,
        results: mpsc::WeakSender<Message>,
    ) -> Self {
        let tls = Arc::new(Tls::new(settings.certificates.clone()));
        let writes = Writes::new(node.clone(), Arc::clone(&store));

        Self {
            node,
            store,
            settings,
            tls,
            writes,
            messages,
            results,
            running: HashMap::new(),
            seen: Arc::default(),
            aliases: Aliases::default(),
            remote_health: None,
            unsettled: BTreeSet::new(),
            timers: Timers::default(),
            probe_permits: Limit::RunningChecks.semaphore(probe::CONCURRENT_MAX),
            runs: 0,
            passes: 0,
            deregister_min: deregistration::MIN,
        }
    }

    /// For client agents: reads the health of other nodes from `remote_health`.
    pub fn with_remote_health(self, remote_health: Arc<dyn RemoteHealth>) -> Self {
        Self { remote_health: Some(remote_health), ..self }
    }

    /// Runs the health checks until every [`Checks`](super::Checks) handle is dropped.
    pub async fn run(mut self) {
        let mut watched = BTreeSet::from([Topic::Node(self.node.clone())]);
        let mut subscription = self.store.subscribe(watched.clone());
        // When the next pass compares the running checks with the state; `None` until something changes.
        let mut next_pass = Some(Instant::now());
        let mut earliest_pass = Instant::now();

        loop {
            tokio::select! {
                // Handle a heartbeat before the TTL expiry that it prevents.
                biased;
                message = self.messages.recv() => match message {
                    Some(message) => self.receive(message),
                    None => return,
                },
                status = self.writes.next() => if status == WriteStatus::Unknown {
                    self.timers.set(TimerKey::Retry, RETRY);
                },
                timer_key = self.timers.next() => match timer_key {
                    TimerKey::TtlExpired(check) => self.expire(&check),
                    TimerKey::DeregisterCritical(check) => self.deregister_critical(&check),
                    TimerKey::Retry => {
                        // A write may have failed, so compare every check with the state again.
                        self.unsettled = self.running.keys().cloned().collect();
                        next_pass = Some(earliest_pass);
                    }
                },
                () = sleep_until(next_pass.unwrap_or(earliest_pass)), if next_pass.is_some() => {
                    let started = Instant::now();
                    let topics = self.reconcile();

                    // A single change is handled immediately, but a stream of changes gets a limited share of the CPU.
                    earliest_pass = Instant::now() + started.elapsed() * PASS_SHARE;

                    // A new topic may have changed before it is subscribed to, which only another pass can notice.
                    next_pass = if topics == watched { None } else { Some(earliest_pass) };
                    watched.clone_from(&topics);
                    subscription.watch(topics);
                }
                _ = subscription.changed(), if next_pass.is_none() => next_pass = Some(earliest_pass),
            }
        }
    }

    fn receive(&mut self, message: Message) {
        match message {
            Message::Heartbeat { check, result, reply } => self.heartbeat(check, result, reply),
            Message::Probed { check, run, result } => self.probed(&check, run, result),
            Message::RemoteHealth { check, run, result } => self.remote_health_changed(check, run, result),
            Message::Settings(settings) => self.settings = *settings,
            Message::ProbeSidecars => self.probe_sidecars(),
        }
    }

    fn probe_sidecars(&self) {
        let state = self.store.current();
        let view = StateView::new(&state);
        let is_sidecar = |service: &ServiceId| {
            let service = view.own_service(&self.node, service);
            service.is_some_and(|service| service.value.kind != ServiceKind::Typical)
        };
        for Running { seen, work, .. } in self.running.values() {
            if let Work::Probe { probe_now, .. } = work
                && seen.status != CheckStatus::Passing
                && is_sidecar(&seen.service_id)
            {
                probe_now.notify_one();
            }
        }
    }

    fn remote_health_changed(&mut self, id: CheckId, run: u64, result: CheckResult) {
        if let Some(Running { work: Work::Watch { run: current, last, .. }, .. }) = self.running.get_mut(&id)
            && *current == run
        {
            *last = Some(result.clone());
            self.write(id, result, None);
        }
    }

    /// Handles the result of a probe. A new status is written once its threshold is reached; new output alone is
    /// written at most once in `output_every`.
    fn probed(&mut self, id: &CheckId, run: u64, result: CheckResult) {
        let Some(check) = self.stored(id) else { return };
        let Some(Running { work: Work::Probe { run: current_run, streak, written, .. }, method, .. }) =
            self.running.get_mut(id)
        else {
            return;
        };
        let Method::Probe(probe) = method else { return };
        // Ignore a late result from a probe task that has been replaced.
        if *current_run != run {
            return;
        }

        let Some(status) = streak.add(result.status, probe.thresholds) else { return };
        // If the write of a recovery has failed, the state still says critical, but this failure is a new one.
        let has_failed_again = status == CheckStatus::Critical && self.writes.has_recovered(id);
        let same_status = check.status == status && !has_failed_again;
        let was_written_recently = written.is_some_and(|written| written.elapsed() < self.settings.output_every);
        if same_status && was_written_recently {
            return;
        }

        *written = Some(Instant::now());
        if !same_status {
            tracing::info!(check = %id, %status, "check status changed");
        }
        self.write(id.clone(), CheckResult { status, ..result }, None);
    }

    /// Writes the result of a health check, unless the state already has it and no other write for this check is
    /// pending.
    pub(super) fn write(&mut self, check: CheckId, result: CheckResult, reply: Option<Reply>) {
        let result = if self.settings.discard_output { result.cut(0) } else { result };
        let unchanged = !self.writes.is_under_way(&check)
            && self
                .stored(&check)
                .is_some_and(|stored| stored.status == result.status && stored.output == result.output);
        if !unchanged {
            self.writes.update(check, result, reply);
            return;
        }

        self.writes.settle(&check);
        if let Some(reply) = reply {
            // Sending the reply fails if the client has disconnected.
            drop(reply.send(Ok(())));
        }
    }

    pub(super) fn stored(&self, id: &CheckId) -> Option<Arc<Check>> {
        let state = self.store.current();
        StateView::new(&state).check(&self.node, id).map(|check| check.value)
    }
}
