//! Pruning hides no change from a reader, and disturbs nothing that exists.

use proptest::prelude::*;
use uuid::Uuid;
use weft_model::command::Target;
use weft_model::config_entry::{Kind, ProxyDefaults, ServiceIntentions, Source};
use weft_model::feature::PRUNING;
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::trial::Trial;
use weft_model::{Command, Envelope, RequestId, Timestamp, Topic, TransparentTopic};
use weft_state::{Changes, RETENTION, State, StateView, apply, rows};

use crate::datacenters::restore;
use crate::support::sessions::World;
use crate::support::{Answers, NODES, command, pick, register};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_reader_of_any_age_misses_no_change(history in prop::collection::vec(command_or_prune(), 50)) {
        let mut world = at_level(PRUNING);
        let mut past = vec![(world.state.clone(), Answers::of(&world.state))];

        for command in history {
            let is_prune = command == Command::Prune;
            let changed = if is_prune { prune(&mut world) } else { world.apply(command).changed };
            prop_assert!(!is_prune || changed.is_empty(), "pruning has woken {changed:?}");

            let answers = Answers::of(&world.state);
            for (older, former_answers) in &past {
                let installed = world.state.changes_since(older).0;
                for ((name, (former, read)), (answer, reads)) in former_answers.0.iter().zip(answers.0.values()) {
                    prop_assert!(reads.index >= read.index, "the index of {name} has decreased");
                    if answer == former {
                        continue;
                    }

                    prop_assert!(!is_prune || older.index() + 1 < world.index(), "pruning has changed {name}");
                    prop_assert!(reads.changed_at > read.index, "a blocking query misses the change of {name}");
                    let is_outdated = read.topics.iter().any(|topic| world.state.changed_at(topic) > older.index());
                    prop_assert!(is_outdated, "a cache or stream misses the change of {name}");
                    // The store finds the readers of a prefix by the changed keys.
                    let wakes = |topic: &Topic| installed.contains(topic) || matches!(topic, Topic::KvPrefix(_));
                    prop_assert!(read.topics.iter().any(wakes), "a raft snapshot hides the change of {name}");
                }
            }
            past.push((world.state.clone(), answers));
        }
        prop_assert_eq!(State::decode(&world.state.encode()).unwrap(), world.state);
    }
}

#[test]
fn a_service_that_exists_keeps_its_index_and_its_connections() {
    let mut world = at_level(PRUNING);
    for name in ["plain", "cut", "gone"] {
        world.run(register(name, name, name)).unwrap();
    }
    for name in ["cut", "gone"] {
        close_connections(&mut world, name);
    }
    world.run(deregister("gone")).unwrap();

    let observe = |state: &State| {
        ["plain", "cut"].map(|name| {
            let view = StateView::new(state);
            (view.instances(&name.into()).len(), view.reads(), cuts(state, name))
        })
    };
    let before = observe(&world.state);
    prune(&mut world);
    prune(&mut world);
    assert_eq!(cuts(&world.state, "gone").0, 0);
    assert_eq!(observe(&world.state), before);

    // A restart of the only instance does not make the service unknown.
    world.run(deregister("plain")).unwrap();
    prune(&mut world);
    world.run(register("plain", "plain", "plain")).unwrap();
    assert_eq!(cuts(&world.state, "plain"), before[0].2);
}

#[test]
fn a_proxy_that_returns_learns_of_the_cuts_that_were_dropped_meanwhile() {
    for is_restored in [false, true] {
        let mut world = at_level(PRUNING);
        world.run(register("db", "db", "db")).unwrap();
        let snapshot = world.state.clone();
        world.run(deregister("db")).unwrap();
        close_connections(&mut world, "db");
        let missed = cuts(&world.state, "db");

        prune(&mut world);
        prune(&mut world);
        assert_eq!(cuts(&world.state, "db"), cuts(&snapshot, "db"));

        if is_restored {
            restore(&mut world, &snapshot);
        } else {
            world.run(register("db", "db", "db")).unwrap();
        }
        assert_eq!(cuts(&world.state, "db"), missed);
    }
}

#[test]
fn trials_revisions_and_transparent_proxies_still_see_a_deletion() {
    let mut world = at_level(PRUNING);
    let before = world.index();
    world.run(Command::TrialStart(Box::new(trial(before)))).unwrap();
    close_connections(&mut world, "db");
    let deleted = world.index();

    prune(&mut world);
    prune(&mut world);
    assert_eq!(world.state.touched_at(&Topic::Intentions("db".into())), deleted);

    world.run(Command::TrialEnd(before + 1)).unwrap();
    prune(&mut world);
    assert_eq!(world.state.touched_at(&Topic::Intentions("db".into())), 0);
    assert_eq!(world.state.touched_at(&Topic::ConfigEntry(Kind::ServiceIntentions, "db".into())), deleted);
    let callable = Topic::Transparent(TransparentTopic::Callable("web".into(), None));
    assert_eq!((world.state.touched_at(&callable), world.state.changed_at(&callable)), (0, deleted));
    assert!(world.state.sources_changed_since(deleted).is_none());
}

#[test]
fn a_raft_snapshot_shows_that_the_defaults_of_listeners_were_deleted() {
    // Without a history, no revision keeps the row.
    let mut world = World { state: State::default() };
    let entry = ProxyDefaults { name: "global".into(), ..ProxyDefaults::default() };
    world.run(Command::ConfigUpsert { entry: Box::new(entry.into()), cas: None }).unwrap();
    world.run(Command::ConfigDelete { kind: Kind::ProxyDefaults, name: "global".into(), cas: None }).unwrap();
    let deleted = world.index();

    world.run(Command::Level(PRUNING)).unwrap();
    prune(&mut world);
    let installed = State::decode(&world.state.encode()).unwrap();
    assert_eq!(installed.changed_at(&Topic::ListenerDefaults), deleted);
}

#[test]
fn upgraded_and_restored_clusters_shrink() {
    let mut upgraded = at_level(PRUNING - 1);
    for name in (0..50).map(|number| format!("job-{number}")) {
        upgraded.run(register(&name, &name, &name)).unwrap();
        upgraded.run(deregister(&name)).unwrap();
    }
    assert!(!upgraded.state.is_prune_due(Timestamp(i64::MAX)));

    let mut restored = at_level(PRUNING);
    restore(&mut restored, &upgraded.state);
    upgraded.run(Command::Level(PRUNING)).unwrap();
    for world in [&mut upgraded, &mut restored] {
        assert!(rows(&world.state) > 150);
        prune(world);
        prune(world);
        assert!(rows(&world.state) < 5, "{:?}", weft_state::summary(&world.state));
    }
}

#[test]
fn answers_from_a_longer_log_do_not_displace_new_ones() {
    let once = |id| Command::Once { id: Uuid::from_u128(id), command: Box::new(Command::Mark) };
    let mut lost = at_level(PRUNING - 1);
    for id in 1..1100 {
        let request = RequestId { origin: 2, sequence: id };
        lost.state = apply(&lost.state, 5000 + id, &Envelope::new(request, id, Timestamp(0), once(id.into()))).state;
    }

    for level in [PRUNING - 1, PRUNING] {
        let mut world = at_level(level);
        restore(&mut world, &lost.state);
        if level < PRUNING {
            world.run(Command::Level(PRUNING)).unwrap();
            prune(&mut world);
        }
        world.run(once(0)).unwrap();
        assert!(world.state.has_applied(Uuid::nil()), "restored at level {level}");
    }
}

#[test]
fn a_restore_ends_after_a_whole_period_without_a_chunk() {
    let chunk = |seq| Command::RestoreChunk { id: Uuid::nil(), seq, bytes: "part".into() };
    let mut world = at_level(PRUNING);
    for seq in 0..3 {
        world.run(chunk(seq)).unwrap();
        prune(&mut world);
    }
    prune(&mut world);
    assert!(world.run(chunk(3)).unwrap_err().to_string().contains("has ended"));
}

fn command_or_prune() -> impl Strategy<Value = Command> {
    prop_oneof![8 => command(), 1 => pick(&NODES).prop_map(deregister), 2 => Just(Command::Prune)]
}

fn at_level(level: u32) -> World {
    let mut world = World { state: State::default() };
    world.run(Command::Level(level)).unwrap();
    world.run(Command::DefaultPolicySet { policy: DefaultPolicy::Deny, cas: None }).unwrap();
    world
}

/// Ends a retention period.
fn prune(world: &mut World) -> Changes {
    let index = world.index() + 1;
    let now = Timestamp(0).plus(RETENTION * index as u32);
    assert!(world.state.is_prune_due(now));

    let applied = apply(
        &world.state,
        index,
        &Envelope::new(RequestId { origin: 1, sequence: index }, index, now, Command::Prune),
    );
    world.state = applied.state;
    assert!(!world.state.is_prune_due(now));
    applied.changed
}

fn deregister(node: &str) -> Command {
    Command::Deregister { node: node.into(), target: Target::Node }
}

/// Cuts the connections of a service, and takes a caller away from it.
fn close_connections(world: &mut World, name: &str) {
    let sources = vec![Source { name: "web".into(), action: Some(Action::Allow), ..Source::default() }];
    let entry = ServiceIntentions { name: name.into(), sources, ..ServiceIntentions::default() };
    world.run(Command::ConnectionsCut(vec![name.into()])).unwrap();
    world.run(Command::ConfigUpsert { entry: Box::new(entry.into()), cas: None }).unwrap();
    world.run(Command::ConfigDelete { kind: Kind::ServiceIntentions, name: name.into(), cas: None }).unwrap();
}

/// The indexes in the names of a service's filter chains.
fn cuts(state: &State, name: &str) -> (u64, Option<u64>) {
    let view = StateView::new(state);
    (view.last_cut(&name.into()), view.last_revocation(&name.into()))
}

pub(crate) fn trial(based_on: u64) -> Trial {
    serde_json::from_value(serde_json::json!({"services": {}, "based_on": based_on, "since": 0, "until": 0})).unwrap()
}
