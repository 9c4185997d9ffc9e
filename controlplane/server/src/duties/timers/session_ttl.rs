//! The timers of sessions, lock delays and tombstones of deleted keys. States and the time are inputs, the commands to
//! propose are outputs.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use weft_model::catalog::Indexed;
use weft_model::mutant::{self, Mutant};
use weft_model::{Command, Key, Session, SessionId};
use weft_state::{LockDelay, State, StateView};

use super::deadlines::Deadlines;

/// A session expires after this many times its TTL, so that a slow renewal does not end it. The same as in Consul.
const TTL_MULTIPLIER: u32 = 2;
/// How long the tombstones of deleted KV keys are kept.
const TOMBSTONES_KEPT: Duration = Duration::from_secs(15 * 60);
/// How often tombstones that are older than [`TOMBSTONES_KEPT`] are deleted.
const TOMBSTONES_EVERY: Duration = Duration::from_secs(30);
/// The pause before the command for an expired timer is proposed again.
const RETRY: Duration = Duration::from_millis(500);

/// An expired timer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Expired {
    Session(SessionId),
    LockDelay(Key),
    Tombstones,
}

/// The timers of sessions, lock delays and tombstones while one server leads.
pub(super) struct SessionTimers {
    keeper: Uuid,
    deadlines: Deadlines,
    /// Modify index and TTL of each session that has a TTL.
    sessions: BTreeMap<SessionId, (u64, Duration)>,
    delays: BTreeMap<Key, LockDelay>,
    /// The Raft index at past times, which shows the tombstones that are old enough to be deleted.
    marks: VecDeque<(Instant, u64)>,
    seen: State,
}

impl SessionTimers {
    /// Starts all timers of `state` from the beginning: how long they ran on a former leader is unknown.
    pub(super) fn start(keeper: Uuid, state: &State, now: Instant) -> Self {
        let mut session_timers = Self {
            keeper,
            deadlines: Deadlines::default(),
            sessions: BTreeMap::new(),
            delays: BTreeMap::new(),
            marks: VecDeque::new(),
            seen: state.clone(),
        };
        for session in StateView::new(state).sessions() {
            session_timers.session(session.value.id, Some(&session), now);
        }
        for (key, delay) in state.lock_delays() {
            session_timers.lock_delay(key, Some(delay), now);
        }
        session_timers.deadlines.set(Expired::Tombstones, now + TOMBSTONES_EVERY);
        session_timers
    }

    /// Updates the timers of sessions and lock delays for the changes since the last state.
    pub(super) fn receive_state(&mut self, state: &State, now: Instant) {
        let seen = std::mem::replace(&mut self.seen, state.clone());
        for (id, session) in state.session_changes(&seen) {
            self.session(id, session, now);
        }
        for (key, delay) in state.lock_delay_changes(&seen) {
            self.lock_delay(key, delay, now);
        }
    }

    /// Restarts a session's timer. Returns whether the session has a timer.
    pub(super) fn renew(&mut self, id: SessionId, now: Instant) -> bool {
        let Some((_, ttl)) = self.sessions.get(&id) else { return false };
        self.deadlines.set(Expired::Session(id), now + session_lifetime(*ttl));
        true
    }

    /// The next deadline.
    pub(super) fn next(&self) -> Option<Instant> {
        self.deadlines.next()
    }

    /// The expired timers with the commands to propose for them; at most `room`, the rest at the next call.
    pub(super) fn due(&mut self, now: Instant, room: usize) -> Vec<(Expired, Command)> {
        let mut due = Vec::new();
        while due.len() < room {
            let Some(expired) = self.deadlines.pop_due(now) else { break };
            if expired == Expired::Tombstones {
                self.deadlines.set(Expired::Tombstones, now + TOMBSTONES_EVERY);
            }
            if let Some(command) = self.command(&expired, now) {
                due.push((expired, command));
            }
        }
        due
    }

    /// Proposes the command for an expired timer again later, because it failed or its outcome is unknown.
    pub(super) fn retry(&mut self, expired: Expired, now: Instant) {
        let pending = match &expired {
            Expired::Session(id) => self.sessions.contains_key(id),
            Expired::LockDelay(key) => self.delays.contains_key(key),
            Expired::Tombstones => false,
        };
        if pending {
            self.deadlines.set(expired, now + RETRY);
        }
    }

    fn command(&mut self, expired: &Expired, now: Instant) -> Option<Command> {
        match expired {
            Expired::Session(id) => {
                let (modify_index, _) = *self.sessions.get(id)?;
                Some(Command::SessionExpire { session: *id, modify_index, keeper: self.keeper })
            }
            Expired::LockDelay(key) => {
                let since = self.delays.get(key)?.since;
                Some(Command::LockDelayOver { key: key.clone(), since })
            }
            Expired::Tombstones => {
                // Each mark records the index at some time. The newest one that is old enough says how far to reap.
                self.marks.push_back((now, self.seen.index()));
                let mut upto = None;
                while let Some((_, index)) = self.marks.front().filter(|(at, _)| now - *at >= TOMBSTONES_KEPT) {
                    upto = Some(*index);
                    self.marks.pop_front();
                }

                let upto = upto?;
                self.seen.has_tombstones(upto).then_some(Command::KvReap { upto })
            }
        }
    }

    /// Restarts the timer of a session, or removes it if the session is gone or has no TTL.
    fn session(&mut self, id: SessionId, session: Option<&Indexed<Session>>, now: Instant) {
        if let Some(session) = session
            && let Some(ttl) = session.value.ttl
        {
            self.sessions.insert(id, (session.modify_index, ttl.0));
            self.deadlines.set(Expired::Session(id), now + session_lifetime(ttl.0));
        } else {
            self.sessions.remove(&id);
            self.deadlines.remove(&Expired::Session(id));
        }
    }

    fn lock_delay(&mut self, key: &Key, delay: Option<&LockDelay>, now: Instant) {
        let expired = Expired::LockDelay(key.clone());
        match delay {
            Some(delay) => {
                self.delays.insert(key.clone(), *delay);
                self.deadlines.set(expired, now + delay.duration());
            }
            None => {
                self.delays.remove(key);
                self.deadlines.remove(&expired);
            }
        }
    }
}

/// How long a session lives without renewal.
fn session_lifetime(ttl: Duration) -> Duration {
    if mutant::active(Mutant::EarlySessionExpiry) {
        return ttl / 4;
    }
    ttl * TTL_MULTIPLIER
}
