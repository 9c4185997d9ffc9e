//! Properties of `apply`, tested with random histories: which readers are woken, what a raft snapshot preserves, and
//! that retries are applied once.

mod revisions;

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use proptest::prelude::*;
use weft_model::kv::KvVerb;
use weft_model::{Command, Envelope, Reply, RequestId, Timestamp, TxnOp};
use weft_state::{Reads, State, StateView, Store, Subscription, apply};

use crate::support;
use crate::support::sessions::{self, World};
use crate::support::{Answers, command, run};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_reader_whose_answer_changed_is_woken(history in prop::collection::vec(command(), 1..40)) {
        let mut state = State::default();
        for (position, command) in history.into_iter().enumerate() {
            let before = Answers::of(&state);
            let (store, _log) = Store::new(state.clone());
            let waiting = |(_, reads): &(String, Reads)| store.subscribe(reads.topics.clone());
            let mut readers: Vec<Subscription> = before.0.values().map(waiting).collect();
            let applied = run(&state, position as u64 + 1, command);
            store.publish(Arc::new(applied.state.clone()), &applied.changed);
            let after = Answers::of(&applied.state);
            for ((name, (answer, reads)), reader) in before.0.iter().zip(&mut readers) {
                let woken = pin!(reader.changed()).poll(&mut Context::from_waker(Waker::noop())).is_ready();
                prop_assert!(woken || after.0[name].0 == *answer, "{name} changed, but its reader was not woken");
                prop_assert!(after.0[name].1.index >= reads.index, "the index of {name} decreased");
            }
            state = applied.state;
        }
    }

    #[test]
    fn a_snapshot_restores_an_equal_state(history in prop::collection::vec(command(), 0..40)) {
        let state = support::replay(&history);
        prop_assert_eq!(State::decode(&state.encode()).unwrap(), state);
    }

    #[test]
    fn replaying_a_log_gives_an_equal_state(history in prop::collection::vec(command(), 0..40)) {
        prop_assert_eq!(support::replay(&history), support::replay(&history));
        prop_assert_eq!(support::replay(&history).encode(), support::replay(&history).encode());
    }

    #[test]
    fn a_snapshot_in_the_middle_changes_nothing(history in prop::collection::vec(command(), 1..30), cut in 0usize..30) {
        let cut = cut.min(history.len());
        let mut state = State::decode(&support::replay(&history[..cut]).encode()).unwrap();
        for (position, command) in history[cut..].iter().enumerate() {
            state = run(&state, (cut + position) as u64 + 1, command.clone()).state;
        }
        prop_assert_eq!(state, support::replay(&history));
    }

    #[test]
    fn a_refused_command_leaves_no_trace(history in prop::collection::vec(command(), 1..40)) {
        let mut state = State::default();
        for (position, command) in history.into_iter().enumerate() {
            let applied = run(&state, position as u64 + 1, command);
            if applied.reply.is_err() {
                prop_assert!(applied.changed.is_empty());
                prop_assert_eq!(Answers::of(&state).0, Answers::of(&applied.state).0);
            }
            state = applied.state;
        }
    }

    #[test]
    fn a_repeated_write_wakes_no_reader(history in prop::collection::vec(command(), 1..30)) {
        let mut state = State::default();
        for (position, command) in history.into_iter().enumerate() {
            state = run(&state, 2 * position as u64 + 1, command.clone()).state;
            if matches!(command, Command::Register(_) | Command::ConfigUpsert { .. } | Command::UpdateCheck { .. }) {
                let again = run(&state, 2 * position as u64 + 2, command);
                prop_assert!(again.changed.is_empty());
                state = again.state;
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn the_hash_is_the_same_for_the_same_log_and_after_a_raft_snapshot(
        history in prop::collection::vec(command(), 0..40),
    ) {
        let state = support::replay(&history);
        prop_assert_eq!(state.hash(), support::replay(&history).hash());
        prop_assert_eq!(State::decode(&state.encode()).unwrap().hash(), state.hash());
    }

    #[test]
    fn a_transaction_is_atomic_and_equals_its_operations_one_by_one(
        history in prop::collection::vec(sessions::command(), 1..20),
        ops in prop::collection::vec(sessions::kv_op(), 1..5),
    ) {
        let mut world = World::with_sessions(3);
        for command in history {
            drop(world.run(command));
        }
        let before = world.state.clone();
        let applied = world.apply(Command::Txn(ops.iter().cloned().map(TxnOp::Kv).collect()));
        let Ok(Reply::Txn(result)) = &applied.reply else { panic!("{:?}", applied.reply) };
        if result.is_err() {
            prop_assert!(applied.changed.is_empty());
            prop_assert_eq!(Answers::of(&before).0, Answers::of(&world.state).0);
            return Ok(());
        }
        let at = world.index();
        let mut single = World { state: before };
        for (sequence, op) in (0..).zip(ops) {
            let envelope = Envelope::new(RequestId { origin: 2, sequence }, 0, Timestamp(0), Command::Kv(op));
            let one = apply(&single.state, at, &envelope);
            // Each operation of a successful transaction must also succeed as a command of its own.
            prop_assert_eq!(one.reply, Ok(Reply::Swapped(true)));
            single.state = one.state;
        }
        prop_assert_eq!(single.view().kv_list(""), world.view().kv_list(""));
    }

    #[test]
    fn a_lock_has_one_existing_session_and_each_new_holder_increments_its_index(
        history in prop::collection::vec(sessions::command(), 1..60),
    ) {
        let mut world = World::with_sessions(2);
        for command in history {
            let before = world.view().kv_list("");
            let under_lock = matches!(&command, Command::Kv(op)
                if matches!(op.verb, KvVerb::Lock { .. } | KvVerb::Unlock { .. }));
            drop(world.run(command));
            for (key, entry) in world.view().kv_list("") {
                let holder = entry.value.session;
                let session_exists = holder.is_none_or(|id| world.view().session(id).is_some());
                prop_assert!(session_exists, "{key} is locked by a missing session");
                let former = before.iter().find(|(known, _)| *known == key).map(|(_, entry)| &entry.value);
                if let Some(former) = former.filter(|_| under_lock) {
                    let fresh = holder.is_some() && holder != former.session;
                    prop_assert_eq!(entry.value.lock_index, former.lock_index + u64::from(fresh));
                    // A session cannot acquire a lock that another session holds.
                    prop_assert!(!fresh || former.session.is_none());
                }
            }
        }
    }

    #[test]
    fn an_installed_raft_snapshot_wakes_the_readers_of_changed_topics(
        history in prop::collection::vec(command(), 1..40), cut in 0usize..40,
    ) {
        let older = support::replay(&history[..cut.min(history.len())]);
        let newer = State::decode(&support::replay(&history).encode()).unwrap();
        let (before, after) = (Answers::of(&older), Answers::of(&newer));
        let (store, _log) = Store::new(older.clone());
        for (name, (answer, reads)) in &before.0 {
            let mut reader = store.subscribe(reads.topics.clone());
            store.publish(Arc::new(newer.clone()), &newer.changes_since(&older));
            let woken = pin!(reader.changed()).poll(&mut Context::from_waker(Waker::noop())).is_ready();
            prop_assert!(woken || after.0[name].0 == *answer, "{name} changed, but its reader was not woken");
        }
    }
}

#[test]
fn a_retry_is_applied_once_and_gets_the_same_answer() {
    let envelope = Envelope::new(
        RequestId { origin: 1, sequence: 7 },
        7,
        Timestamp(1),
        Command::CaIssue { service: "web".into(), holder: None, until: None },
    );
    let state = support::with_ca();
    let first = apply(&state, 10, &envelope);
    let retried = apply(&first.state, 11, &envelope);
    assert_eq!(first.reply, retried.reply);
    assert!(retried.changed.is_empty());
    assert_eq!(retried.state.index(), 11);
}

#[test]
fn a_missing_service_reports_the_index_of_its_table_but_no_change() {
    let state = support::replay(&[support::register("n1", "web", "web")]);
    let view = StateView::new(&state);
    assert!(view.instances(&"nosuch".into()).is_empty());
    let reads = view.reads();
    assert_eq!((reads.changed_at, reads.index), (0, 1));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3))]

    /// The random history has more commands than a state can store answers for, so that old answers are dropped.
    #[test]
    fn a_decoded_state_behaves_like_the_original(
        history in prop::collection::vec((sessions::command(), any::<u128>(), 1u64..4, 0u64..5), 2500),
    ) {
        let mut kept = World::with_sessions(3).state;
        let mut restarted = kept.clone();
        for (step, (command, id, origin, open)) in history.into_iter().enumerate() {
            let index = kept.index() + 1;
            let command = Command::Once { id: uuid::Uuid::from_u128(id), command: Box::new(command) };
            let settled = index.saturating_sub(open);
            let id = RequestId { origin, sequence: index };
            let envelope = Envelope::new(id, settled, Timestamp(index.cast_signed()), command);
            kept = apply(&kept, index, &envelope).state;
            restarted = apply(&restarted, index, &envelope).state;
            if step % 40 == 39 {
                prop_assert_eq!(restarted.hash(), kept.hash(), "at {}", index);
                restarted = State::decode(&restarted.encode()).unwrap();
            }
        }
        prop_assert_eq!(restarted, kept);
    }
}
