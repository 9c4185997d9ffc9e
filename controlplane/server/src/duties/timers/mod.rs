//! The timers of sessions and lock delays. The replicated state has no clock: the leader finds expired timers by its
//! monotonic clock and proposes commands for them, which are checked again when they are applied.
//!
//! ```text
//! State ─see─> SessionTimers ─due─> SessionExpire, LockDelayOver, KvReap ─propose─> State
//! renewals ─────^
//! ```
//!
//! A new leader first writes a random ID to the log as the timekeeper. Once that entry is applied, the leader starts
//! all timers from the beginning, and pending expiries of former leaders have no effect. So a session whose renewal
//! this leader has acknowledged cannot be ended by a former leader that does not know of the renewal.

mod deadlines;
mod session_ttl;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use uuid::Uuid;
use weft_model::{Command, SessionId, Topic, failpoint};
use weft_state::{ProposeError, StateView, Store, Subscription};

use self::session_ttl::{Expired, SessionTimers};

/// How often a follower checks whether it has become the leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How often a leader checks whether it still leads. It also does so before each renewal and each expiry.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a session renewal waits until this leader has started its timers, or until a pending expiry is applied.
const RENEW_MAX: Duration = Duration::from_secs(5);
/// The maximum number of commands for expired timers that are proposed at the same time.
const PROPOSALS_MAX: usize = 256;

/// The term in which this server leads, if it does.
pub(crate) type LeaderTerm = Box<dyn Fn() -> Option<u64> + Send + Sync>;

/// This server's timers of sessions and lock delays. They run only while it leads.
pub(crate) struct Timers {
    store: Arc<Store>,
    leader_term: LeaderTerm,
    inner: Mutex<Inner>,
    /// Changes whenever waiting session renewals should try again.
    retry_renewals: watch::Sender<u64>,
}

#[derive(Default)]
struct Inner {
    session_timers: Option<SessionTimers>,
    /// Sessions with a proposed expiry whose outcome is not known yet.
    expiring: BTreeSet<SessionId>,
}

/// The error of a session renewal when this server does not run the session timers, or does not know yet whether the
/// session has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NotTimekeeper;

impl Timers {
    pub(crate) fn new(store: Arc<Store>, leader_term: LeaderTerm) -> Arc<Self> {
        Arc::new(Self { store, leader_term, inner: Mutex::default(), retry_renewals: watch::Sender::new(0) })
    }

    /// Restarts a session's timer. Returns whether the session exists in the current state, so callers must first
    /// confirm that this server leads.
    ///
    /// # Errors
    /// The session may not have been renewed: another server may run the session timers.
    pub(crate) async fn renew(&self, id: SessionId) -> Result<bool, NotTimekeeper> {
        let give_up = Instant::now() + RENEW_MAX;
        let mut retry_renewals = self.retry_renewals.subscribe();
        loop {
            retry_renewals.mark_unchanged();
            if (self.leader_term)().is_none() {
                return Err(NotTimekeeper);
            }
            if let Some(renewed) = self.try_renew(id) {
                return Ok(renewed);
            }

            let Ok(Ok(())) = timeout_at(give_up, retry_renewals.changed()).await else { return Err(NotTimekeeper) };
        }
    }

    /// Renews a session and returns whether it exists; `None` if the timers have not started or an expiry of the
    /// session is pending.
    fn try_renew(&self, id: SessionId) -> Option<bool> {
        let mut inner = self.inner.lock();
        if inner.expiring.contains(&id) {
            return None;
        }
        let session_timers = inner.session_timers.as_mut()?;
        // The session may be newer than the last state that the timers have seen.
        let state = self.store.current();
        let now = Instant::now();
        session_timers.receive_state(&state, now);
        let exists = StateView::new(&state).session(id).is_some();
        session_timers.renew(id, now);
        Some(exists)
    }

    /// Runs the timers of sessions and lock delays for as long as the agent runs, but only while this server is the
    /// leader.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            if let Some(term) = (self.leader_term)() {
                self.lead(term).await;
                *self.inner.lock() = Inner::default();
            }
            sleep_until(weft_tasks::next_tick(CHECK_INTERVAL)).await;
        }
    }

    /// Runs the timers of sessions and lock delays until this server no longer leads in `term` or another server runs
    /// them.
    async fn lead(&self, term: u64) {
        let topics = BTreeSet::from([Topic::Sessions, Topic::LockDelays, Topic::Timekeeper]);
        let mut changes = self.store.subscribe(topics);

        let keeper = Uuid::new_v4();
        if let Err(error) = self.store.propose(Command::Timekeeper(keeper)).await {
            tracing::debug!(%error, "cannot start the session timers yet");
            return;
        }
        let start = SessionTimers::start(keeper, &self.store.current(), Instant::now());
        self.inner.lock().session_timers = Some(start);

        let mut proposals = JoinSet::new();
        while (self.leader_term)() == Some(term) && self.is_timekeeper(keeper) {
            self.retry_renewals.send_modify(|turns| *turns += 1);
            self.propose_due(&mut proposals);
            let next = self.inner.lock().session_timers.as_ref().and_then(SessionTimers::next);
            self.wait(next, &mut changes, &mut proposals).await;
        }
    }

    fn is_timekeeper(&self, keeper: Uuid) -> bool {
        let mut inner = self.inner.lock();
        // Read the state under the lock, so that the timers never see an older state after a newer one.
        let state = self.store.current();
        if let Some(session_timers) = inner.session_timers.as_mut() {
            session_timers.receive_state(&state, Instant::now());
        }
        StateView::new(&state).timekeeper() == keeper
    }

    fn propose_due(&self, proposals: &mut JoinSet<ProposalResult>) {
        let room = PROPOSALS_MAX.saturating_sub(proposals.len());
        let mut inner = self.inner.lock();
        let Some(session_timers) = &mut inner.session_timers else { return };
        let due = session_timers.due(Instant::now(), room);

        for (expired, command) in due {
            if let Expired::Session(id) = &expired {
                inner.expiring.insert(*id);
                tracing::info!(session = %id, "session has not been renewed in time: ending it");
            }
            let store = Arc::clone(&self.store);
            proposals.spawn(async move {
                failpoint::hit("session.expire.propose");
                (expired, store.propose(command).await)
            });
        }
    }

    /// Waits until a session timer is due, the state has changed or a proposal has completed.
    async fn wait(&self, next: Option<Instant>, changes: &mut Subscription, proposals: &mut JoinSet<ProposalResult>) {
        let next_check = weft_tasks::next_tick(LEADER_CHECK_INTERVAL);
        // While no further proposal can start, a timer that is due must not end the wait.
        let until = match next {
            Some(next) if proposals.len() < PROPOSALS_MAX => next.min(next_check),
            Some(_) | None => next_check,
        };
        tokio::select! {
            () = sleep_until(until) => {}
            _ = changes.changed() => {}
            Some(Ok((expired, outcome))) = proposals.join_next() => self.record_result(expired, outcome),
        }
    }

    fn record_result(&self, expired: Expired, outcome: Result<(u64, weft_model::Reply), ProposeError>) {
        let mut inner = self.inner.lock();
        match outcome {
            Ok(_) | Err(ProposeError::Refused(_)) => {
                if let Expired::Session(id) = &expired {
                    inner.expiring.remove(id);
                }
            }
            // The expiry may still be applied, so renewals of the session have to wait.
            Err(error) => {
                tracing::debug!(%error, "the outcome of a timer's command is unknown: proposing it again");
                if let Some(session_timers) = inner.session_timers.as_mut() {
                    session_timers.retry(expired, Instant::now());
                }
            }
        }
    }
}

/// An expired timer and the outcome of its proposal.
type ProposalResult = (Expired, Result<(u64, weft_model::Reply), ProposeError>);
