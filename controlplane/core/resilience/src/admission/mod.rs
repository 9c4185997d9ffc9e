//! Ends the overload of an application whose capacity is unknown.
//!
//! An application works through its queue in order, even for callers who have left. So the limiter moves that queue into
//! the sidecar, where callers get equal shares and abandoned requests disappear. That costs no throughput. A request is only
//! shed if its caller would give up before the response.
//!
//! As in TCP, the limit is a window: the number of requests that were sent after the newest answered one. Long polls,
//! streams and abandoned requests leave the window as soon as later requests overtake them.

mod onset;
mod patience;
mod queues;
mod recent;
mod window;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use self::onset::{Onset, Pace, Response};
use self::patience::{Patience, TOLERANCE};
use self::queues::Queues;
use self::recent::RecentCount;
use self::window::Window;

/// How often [`Limiter::poll`] has to be called while requests are held.
pub const POLL_EVERY: Duration = Duration::from_millis(50);

/// No request is held for longer, and no more requests are held. The others go to the application.
pub const HOLD_MAX: Duration = Duration::from_secs(20);
const HELD_MAX: usize = 10_000;

/// An application that answers within this time has no queue that matters.
pub const QUICK: Duration = Duration::from_millis(50);

/// The fewest unanswered requests that count as a queue.
const BACKLOG_MIN: u64 = 6;

/// The limit ends when no request had to be held for this time.
const CALM_AFTER: Duration = Duration::from_secs(2);

/// After timeouts it stays for this time, because callers that have ejected the instance will return.
const SETTLES_AFTER: Duration = Duration::from_secs(10);

/// After a limit that has not helped, only timeouts start another one for this time.
const DOUBT_FOR: Duration = Duration::from_secs(30);

/// A queue explains no silence of more than this many target times. A limit that has helped gets more time.
const SILENCE_TARGETS: u32 = 4;
const SATURATED_GRACE: Duration = Duration::from_millis(1500);

/// An application has stalled if this many requests in a row were abandoned after the same time, up to this limit.
const STALL_REQUESTS: f64 = 8.0;
const STALL_REQUESTS_PER_CANCELLED: f64 = 4.0;
const STALL_TIMEOUT_MAX: Duration = Duration::from_secs(16);

/// The least time between two requests that pass a full window.
const TRICKLE_MIN: Duration = Duration::from_millis(100);

/// Identifies a calling service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallerId(u64);

impl CallerId {
    #[must_use]
    pub fn of(identity: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        identity.hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// A request that the application has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    number: u64,
    /// Whether a window had room for it.
    has_slot: bool,
    caller: CallerId,
    arrived: Duration,
    sent: Duration,
}

/// A request that waits in the sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Held {
    id: u64,
    caller: CallerId,
    arrived: Duration,
}

/// What happens to a new request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    Admitted(Ticket),
    /// [`Limiter::poll`] will return its [`Release`].
    Held(Held),
}

/// How the wait of a held request ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    Admitted(Ticket),
    Shed,
}

/// Admits the requests to one application.
#[derive(Debug, Default)]
pub struct Limiter {
    onset: Onset,
    /// `None` while there is no limit.
    window: Option<Window>,
    queues: Queues,
    /// The numbers of the last admitted request, of the last answered one, and of the last one that has left the window.
    sent: u64,
    last_answered: u64,
    passed: u64,
    /// The requests that were abandoned since the last response, and the caller of the latest one.
    unanswered: Patience,
    last_to_leave: CallerId,
    /// The timeout of the callers, if the limit rests only on abandoned requests.
    stall: Option<Duration>,
    /// When the next request may pass a full window.
    trickle_at: Duration,
    /// Since when requests are held without any response or timeout.
    silent_since: Duration,
    held_at: Duration,
    swept_at: Duration,
    lateness: Option<Lateness>,
    doubts_until: Duration,
    /// The abandoned requests that were in no queue, such as long polls.
    cancelled: RecentCount,
    overloaded_until: Duration,
}

/// A time in which the window has had room for requests, and none was answered in about the target time.
#[derive(Clone, Copy, Debug)]
struct Lateness {
    since: Duration,
    quickest: Option<Duration>,
}

impl Limiter {
    /// Whether requests may be held.
    #[must_use]
    pub const fn is_limiting(&self) -> bool {
        self.window.is_some() || self.queues.len() > 0
    }

    /// Whether requests may bypass the limiter, until one takes longer than [`QUICK`].
    #[must_use]
    pub fn is_idle(&self) -> bool {
        !self.is_limiting() && self.unanswered.abandoned == 0 && self.onset.is_quick()
    }

    /// Prepares for requests after some have bypassed the limiter. `usual` is their response time.
    pub fn resume(&mut self, usual: Option<Duration>) {
        self.onset.reset();
        self.onset.unloaded = usual.map(|usual| usual.min(HOLD_MAX)).or(self.onset.unloaded);
    }

    pub fn arrive(&mut self, caller: CallerId, now: Duration) -> Arrival {
        self.check_limit(now);
        let held = self.queues.len();
        if (held == 0 && self.has_room(now)) || held >= HELD_MAX {
            return Arrival::Admitted(self.admit(caller, now, now));
        }

        if held == 0 {
            self.silent_since = now;
        }
        self.held_at = now;
        Arrival::Held(self.queues.push(caller, now))
    }

    /// Records that the application's response has begun.
    pub fn answered(&mut self, ticket: &Ticket, now: Duration) {
        let took = now.saturating_sub(ticket.sent);
        self.note_answered(ticket, now);

        // A quick response may have bypassed the application's queue, so it takes two to move the window.
        let is_overtaken = ticket.number < self.passed;
        let reached = if took > self.onset.target() { ticket.number } else { ticket.number.min(self.last_answered) };
        self.passed = self.passed.max(reached);
        self.last_answered = ticket.number;

        let response = Response { at: now, took, is_overtaken, sent: self.sent, passed: self.passed };
        if self.window.is_some() {
            if !is_overtaken {
                self.adjust_window(ticket, now);
            }
        } else if let Some(pace) = self.onset.add(response)
            && self.backlog() >= BACKLOG_MIN
            && now >= self.doubts_until
        {
            self.limit(pace, now);
        }
    }

    fn adjust_window(&mut self, ticket: &Ticket, now: Duration) {
        let took = now.saturating_sub(ticket.sent);
        let target = self.target(now);
        self.postpone_trickle(now);
        let Some(window) = &mut self.window else { return };

        if took < target * 3 / 2 {
            self.lateness = None;
        } else if let Some(lateness) = &mut self.lateness
            && ticket.has_slot
        {
            lateness.quickest = Some(lateness.quickest.unwrap_or(took).min(took));
        }

        if ticket.number > self.passed + window.size() {
            // This request has overtaken a whole window. The next one shows whether the queue is gone.
            self.trickle_at = now;
        }
        if !window.add(ticket, target, now) {
            return;
        }

        window.resize(target, self.sent);
        if window.is_futile() {
            let response_time = window.pace.response_time;
            self.handle_lateness(response_time, now);
        }
    }

    /// The response time that the window aims at. It leaves callers half of their timeout, if the application allows that.
    fn target(&self, now: Duration) -> Duration {
        let target = self.onset.target();
        self.queues.shortest_timeout(now).map_or(target, |timeout| (timeout / 2).clamp(target * 2 / 3, target))
    }

    /// Records that the application has refused or reset the connection. It then has no queue, and the held requests should
    /// get to other instances.
    pub fn failed(&mut self, ticket: &Ticket) {
        self.passed = self.passed.max(ticket.number);
        self.lateness = None;
    }

    /// Records that the caller of an admitted request has left.
    pub fn abandoned(&mut self, ticket: &Ticket, now: Duration) {
        self.note_abandoned(ticket.caller, ticket.arrived, now);
        if self.window.is_none() {
            self.onset.add_abandoned(now.saturating_sub(ticket.arrived));
        }

        if ticket.number < self.last_answered {
            self.cancelled.increment(now);
        } else if ticket.sent == ticket.arrived {
            self.unanswered.note_abandoned(now.saturating_sub(ticket.sent), now);
            self.last_to_leave = ticket.caller;
        }

        // No response will free its slot.
        if ticket.has_slot && ticket.number > self.passed {
            self.passed += 1;
        }

        // The queue may be so long that no caller waits for its response, as after a pause of the application.
        if self.window.is_none()
            && f64::from(self.unanswered.abandoned)
                >= STALL_REQUESTS + STALL_REQUESTS_PER_CANCELLED * self.cancelled.at(now)
            && let Some(timeout) = self.unanswered.timeout(now)
            && let Some(unloaded) = self.onset.unloaded
            && (self.onset.target()..STALL_TIMEOUT_MAX).contains(&timeout)
            && self.queues.timeout(ticket.caller, now).is_some()
        {
            self.limit(Pace { response_time: timeout, interval: unloaded.max(TRICKLE_MIN / 8) }, now);
            self.stall = Some(timeout);
        }
    }

    /// Records that the caller of a held request has left.
    pub fn withdraw(&mut self, held: &Held, now: Duration) {
        self.queues.remove(held);
        if let Some(history) = self.queues.history_of(held.caller, now) {
            history.withdrawn.increment(now);
            history.withdrawn_after = now.saturating_sub(held.arrived);
        }

        self.note_abandoned(held.caller, held.arrived, now);
        if self.queues.timeout(held.caller, now).is_some() {
            self.overloaded_until = now + SETTLES_AFTER;
        }
    }

    /// Returns the held requests whose wait ends now. Call it after each response, and at least [`POLL_EVERY`].
    pub fn poll(&mut self, now: Duration) -> Vec<(Held, Release)> {
        let mut released = Vec::new();
        if self.queues.len() > 0 {
            self.held_at = now;
        }
        self.check_limit(now);

        if self.queues.len() > 0 && now >= self.swept_at + POLL_EVERY / 2 {
            self.swept_at = now;
            self.sweep(&mut released, now);
        }
        while self.has_room(now)
            && let Some(held) = self.queues.pop(self.window.is_none() || self.has_slot(), now)
        {
            released.push((held, Release::Admitted(self.admit(held.caller, held.arrived, now))));
        }
        released
    }

    /// Releases the requests for which waiting has become useless, and those that were held for too long.
    fn sweep(&mut self, released: &mut Vec<(Held, Release)>, now: Duration) {
        let longest_wait = self.queues.note_waits(now);
        if self.stall.is_some_and(|timeout| longest_wait > timeout.mul_f64(TOLERANCE)) {
            // Not all callers give up after that time, so the application may only have long requests.
            self.lift_limit();
        }

        if let Some(Window { is_saturated: true, pace, .. }) = self.window {
            let useful = |timeout: Duration| timeout.saturating_sub(pace.response_time).max(timeout / 4);
            let useless = self.queues.take_overdue(&|timeout| timeout.map_or(Duration::MAX, useful), now);
            if !useless.is_empty() {
                self.overloaded_until = now + SETTLES_AFTER;
            }
            released.extend(useless.into_iter().map(|held| (held, Release::Shed)));
        }
        for held in self.queues.take_overdue(&|_| HOLD_MAX, now) {
            released.push((held, Release::Admitted(self.admit(held.caller, held.arrived, now))));
        }
    }

    fn note_answered(&mut self, ticket: &Ticket, now: Duration) {
        self.silent_since = now;
        if let Some(history) = self.queues.history_of(ticket.caller, now) {
            history.patience.note_answered(now.saturating_sub(ticket.arrived), now);
        }

        // A patient caller's response does not disprove the queue in which other callers time out.
        let is_same_caller = ticket.caller == self.last_to_leave;
        if is_same_caller || !self.unanswered.is_exceeded_by(now.saturating_sub(ticket.sent)) {
            self.unanswered = Patience::default();
        }

        // A caller that has waited beyond its supposed timeout does disprove it.
        let was_stalled = self.stall.take().is_some();
        if was_stalled && is_same_caller && self.queues.timeout(ticket.caller, now).is_none() {
            self.lift_limit();
        }
    }

    fn note_abandoned(&mut self, caller: CallerId, arrived: Duration, now: Duration) {
        let waited = now.saturating_sub(arrived);
        if let Some(history) = self.queues.history_of(caller, now) {
            history.patience.note_abandoned(waited, now);
        }
        if self.queues.timeout(caller, now).is_some() {
            self.silent_since = now;
        }
    }

    fn limit(&mut self, pace: Pace, now: Duration) {
        self.window = Some(Window::new(pace, self.target(now), self.passed + 1..self.sent + 1, now));
        self.held_at = now;
        self.trickle_at = now;
    }

    /// Lifts a limit that is not needed, or that the application's behaviour no longer explains.
    fn check_limit(&mut self, now: Duration) {
        let Some(Window { is_saturated, .. }) = self.window else { return };
        if self.queues.len() == 0 {
            let is_settled = self.has_slot() && now > self.overloaded_until;
            let calm_after = if is_settled { CALM_AFTER } else { HOLD_MAX };
            if now > self.held_at + calm_after {
                self.lift_limit();
            }
            return;
        }

        // A saturated application answers all the time, unless its callers leave.
        let grace = if is_saturated { SATURATED_GRACE } else { Duration::ZERO };
        let silence_max = self.onset.target() * SILENCE_TARGETS + grace;
        let is_silent = now > self.silent_since + silence_max + self.queues.shortest_timeout(now).unwrap_or_default();
        let is_stuck = self.lateness.is_some_and(|lateness| now > lateness.since + silence_max);
        let quickest = self.lateness.and_then(|lateness| lateness.quickest);
        if is_stuck && let Some(quickest) = quickest {
            self.handle_lateness(quickest, now);
        } else if is_silent || is_stuck {
            self.onset.unloaded = quickest.or(self.onset.unloaded);
            self.give_up(now);
        }
    }

    /// Decides what follows from a window in which even the quickest responses miss the target.
    fn handle_lateness(&mut self, response_time: Duration, now: Duration) {
        let Some(window) = &mut self.window else { return };
        self.lateness = None;

        if window.has_overshot() && !window.is_futile() {
            window.back_off(response_time, self.sent);
        } else if window.is_useful(response_time) {
            // The requests have become slower, so the target is out of reach.
            self.onset.unloaded = Some(response_time / 2);
        } else {
            self.onset.unloaded = Some(response_time);
            self.give_up(now);
        }
    }

    fn give_up(&mut self, now: Duration) {
        self.doubts_until = now + DOUBT_FOR;
        self.lift_limit();
    }

    fn lift_limit(&mut self) {
        self.lateness = None;
        self.window = None;
        self.stall = None;
        self.unanswered = Patience::default();
        self.onset.reset();
    }

    /// The number of requests in the window.
    const fn backlog(&self) -> u64 {
        self.sent.saturating_sub(self.passed)
    }

    fn has_room(&self, now: Duration) -> bool {
        self.window.is_none() || self.has_slot() || now >= self.trickle_at
    }

    fn has_slot(&self) -> bool {
        self.window.as_ref().is_some_and(|window| self.backlog() < window.size())
    }

    fn admit(&mut self, caller: CallerId, arrived: Duration, now: Duration) -> Ticket {
        let has_slot = self.has_slot();
        self.sent += 1;
        self.postpone_trickle(now);
        if let Some(history) = self.queues.history_of(caller, now) {
            history.admitted.increment(now);
        }

        let ticket = Ticket { number: self.sent, has_slot, caller, arrived, sent: now };
        if has_slot {
            self.lateness.get_or_insert(Lateness { since: now, quickest: None });
        }
        ticket
    }

    fn postpone_trickle(&mut self, now: Duration) {
        if let Some(window) = &self.window {
            // At an eighth of the application's pace, these requests cannot keep its queue from draining.
            self.trickle_at = now + (window.pace.interval * 8).max(TRICKLE_MIN);
        }
    }
}
