#![allow(clippy::unwrap_used)]

use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::sleep;

use weft_model::catalog::Node;
use weft_model::kv::KvVerb;
use weft_model::{Envelope, GoDuration, KvOp, Reply, RequestId, Session, Timestamp};
use weft_state::State;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn id(number: u128) -> SessionId {
    SessionId(Uuid::from_u128(number))
}

fn request() -> RequestId {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    RequestId { origin: 1, sequence: NEXT.fetch_add(1, Ordering::SeqCst) }
}

fn after(state: &State, commands: impl IntoIterator<Item = Command>) -> State {
    let mut state = state.clone();
    for command in commands {
        let envelope = Envelope::new(request(), 0, Timestamp(0), command);
        let outcome = weft_state::apply(&state, state.index() + 1, &envelope);
        outcome.reply.unwrap();
        state = outcome.state;
    }
    state
}

fn session(number: u128, ttl: Option<u64>) -> Command {
    Command::SessionCreate(Box::new(Session {
        id: id(number),
        name: String::new(),
        node: "n1".into(),
        lock_delay: GoDuration::from_secs(15),
        behavior: weft_model::session::Behavior::Release,
        ttl: ttl.map(GoDuration::from_secs),
        ttl_text: String::new(),
        node_checks: vec![],
        service_checks: vec![],
    }))
}

fn with_node() -> State {
    let node = Node { name: "n1".into(), address: "::1".into(), ..Node::default() };
    after(&State::default(), [Command::register_node(node)])
}

/// The commands of all timers that have expired at `now`.
fn due(session_timers: &mut SessionTimers, now: Instant) -> Vec<Command> {
    session_timers.due(now, usize::MAX).into_iter().map(|(_, command)| command).collect()
}

#[test]
fn a_session_expires_after_twice_its_ttl_unless_renewed() {
    let start = Instant::now();
    let keeper = Uuid::new_v4();
    let state = after(&with_node(), [session(1, Some(10)), session(2, None)]);
    let mut session_timers = SessionTimers::start(keeper, &state, start);
    assert_eq!(due(&mut session_timers, start + 19 * SECOND), []);
    assert!(session_timers.renew(id(1), start + 19 * SECOND));
    assert!(!session_timers.renew(id(2), start));
    assert_eq!(due(&mut session_timers, start + 38 * SECOND), []);
    let expired = Command::SessionExpire { session: id(1), modify_index: 2, keeper };
    assert_eq!(due(&mut session_timers, start + 39 * SECOND), [expired]);
}

#[test]
fn timers_follow_created_and_destroyed_sessions() {
    let start = Instant::now();
    let keeper = Uuid::new_v4();
    let empty = with_node();
    let mut session_timers = SessionTimers::start(keeper, &empty, start);
    let state = after(&empty, [session(1, Some(10)), session(2, Some(10))]);
    session_timers.receive_state(&state, start + 5 * SECOND);
    session_timers.receive_state(&after(&state, [Command::SessionDestroy(id(2))]), start + 6 * SECOND);
    assert_eq!(due(&mut session_timers, start + 24 * SECOND), []);
    assert_eq!(due(&mut session_timers, start + 25 * SECOND).len(), 1);
}

#[test]
fn a_lock_delay_ends_after_its_duration() {
    let start = Instant::now();
    let lock = Command::Kv(KvOp::new(KvVerb::Lock { session: id(1) }, "k"));
    let state = after(&with_node(), [session(1, None), lock, Command::SessionDestroy(id(1))]);
    let mut session_timers = SessionTimers::start(Uuid::nil(), &state, start);
    assert_eq!(due(&mut session_timers, start + 14 * SECOND), []);
    let expired = due(&mut session_timers, start + 15 * SECOND);
    assert_eq!(expired, [Command::LockDelayOver { key: "k".into(), since: 4 }]);
    let state = after(&state, expired);
    session_timers.receive_state(&state, start + 15 * SECOND);
    assert_eq!(state.lock_delays().count(), 0);
}

#[test]
fn tombstones_are_reaped_after_15_minutes() {
    let start = Instant::now();
    let set = |key: &str| Command::Kv(KvOp::set(key, "v"));
    let delete = |key: &str| Command::Kv(KvOp::new(KvVerb::Delete, key));
    let state = after(&State::default(), [set("a"), delete("a")]);
    let mut session_timers = SessionTimers::start(Uuid::nil(), &state, start);
    assert_eq!(due(&mut session_timers, start + 30 * SECOND), []);
    let state = after(&state, [set("b"), delete("b")]);
    session_timers.receive_state(&state, start + 40 * SECOND);
    assert_eq!(due(&mut session_timers, start + 60 * SECOND), []);
    assert_eq!(due(&mut session_timers, start + 930 * SECOND), [Command::KvReap { upto: 2 }]);
}

#[test]
fn a_command_that_was_not_applied_is_proposed_again() {
    let start = Instant::now();
    let state = after(&with_node(), [session(1, Some(10))]);
    let mut session_timers = SessionTimers::start(Uuid::nil(), &state, start);
    let (expired, _) = session_timers.due(start + 20 * SECOND, 9).remove(0);
    session_timers.retry(expired.clone(), start + 20 * SECOND);
    assert_eq!(due(&mut session_timers, start + 21 * SECOND).len(), 1);
    session_timers.receive_state(&after(&state, [Command::SessionDestroy(id(1))]), start + 21 * SECOND);
    session_timers.retry(expired, start + 21 * SECOND);
    assert_eq!(due(&mut session_timers, start + 30 * SECOND), []);
}

/// Session timers with a store of their own. The last returned value sets the Raft term in which they lead; 0: they do
/// not lead.
fn timers(state: State) -> (Arc<Timers>, Arc<Store>, Arc<AtomicU64>) {
    let (store, log) = weft_state::Store::without_raft(state, weft_host::now);
    tokio::spawn(log);
    let term = Arc::new(AtomicU64::new(1));
    let shown = Arc::clone(&term);
    let leader_term = Box::new(move || Some(shown.load(Ordering::SeqCst)).filter(|term| *term > 0));
    let timers = Timers::new(Arc::clone(&store), leader_term);
    tokio::spawn(Arc::clone(&timers).run());
    (timers, store, term)
}

fn has_session(store: &Store, number: u128) -> bool {
    StateView::new(&store.current()).session(id(number)).is_some()
}

/// A session TTL that is shorter than the least one that clients can set, to keep the tests short.
const TTL: Duration = Duration::from_millis(400);

fn short(number: u128) -> Command {
    let Command::SessionCreate(mut wanted) = session(number, None) else { panic!() };
    wanted.ttl = Some(GoDuration(TTL));
    Command::SessionCreate(wanted)
}

/// Waits until the sessions are gone. Returns how long that took.
async fn gone(store: &Store, numbers: impl IntoIterator<Item = u128>) -> Duration {
    let start = Instant::now();
    for number in numbers {
        while has_session(store, number) {
            assert!(start.elapsed() < 60 * SECOND);
            sleep(Duration::from_millis(10)).await;
        }
    }
    start.elapsed()
}

#[tokio::test]
async fn a_renewed_session_outlives_one_that_is_not() {
    let (timers, store, _) = timers(after(&with_node(), [short(1), short(2)]));
    let mut renewed = Instant::now();
    while has_session(&store, 2) {
        if timers.renew(id(1)).await == Ok(true) {
            renewed = Instant::now();
        }
        sleep(TTL / 10).await;
    }
    assert!(has_session(&store, 1));
    assert_eq!(timers.renew(id(2)).await, Ok(false));
    gone(&store, [1]).await;
    assert!(renewed.elapsed() >= TTL);
}

#[tokio::test]
async fn a_new_leader_restarts_all_timers_and_a_former_one_renews_nothing() {
    let (timers, store, term) = timers(after(&with_node(), [short(1)]));
    sleep(TTL).await;
    term.store(0, Ordering::SeqCst);
    sleep(2 * TTL).await;
    assert_eq!(timers.renew(id(1)).await, Err(NotTimekeeper));
    assert!(has_session(&store, 1));
    term.store(2, Ordering::SeqCst);
    assert!(gone(&store, [1]).await >= 2 * TTL);
}

#[tokio::test]
async fn an_expiry_of_a_former_timekeeper_has_no_effect() {
    let (_, store, _) = timers(after(&with_node(), [session(1, Some(10))]));
    while StateView::new(&store.current()).timekeeper().is_nil() {
        sleep(CHECK_INTERVAL).await;
    }
    let stale = Command::SessionExpire { session: id(1), modify_index: 2, keeper: Uuid::new_v4() };
    assert_eq!(store.propose(stale).await.unwrap().1, Reply::Done);
    assert!(has_session(&store, 1));
}

#[tokio::test]
async fn thousands_of_sessions_end_together() {
    let (_, store, _) = timers(after(&with_node(), (1..=3000).map(short)));
    assert!(gone(&store, 1..=3000).await >= 2 * TTL);
}
