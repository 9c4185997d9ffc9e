//! Properties of transactions of config entries, and of the history of policy.

use proptest::prelude::*;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use uuid::Uuid;
use weft_model::ca::{CaConfig, CaState};
use weft_model::config_entry::{ConfigEntry, KINDS, Kind};
use weft_model::datacenter::{Federation, FederationOp};
use weft_model::feature::{self, CONDITIONS, REVISIONS};
use weft_model::intention::DefaultPolicy;
use weft_model::replication::{Feed, Replication, RowKey};
use weft_model::{Author, Command, ConfigOp, Envelope, Reply, RequestId, Timestamp, Topic, TxnOp};
use weft_state::history::{BYTES_MAX, Cause, LaterChanges, REVISIONS_MAX, RollbackError, Setting, Subject};
use weft_state::{State, StateView, apply};

use crate::support::sessions::World;
use crate::support::{command, pick};

const SERVICES: [&str; 3] = ["api", "db", "web"];

/// A step of a random run.
#[derive(Clone, Debug)]
enum Step {
    Apply(Command),
    /// Replaces the state with its raft snapshot.
    Restart,
    /// Restores the snapshot of an earlier state.
    Restore(prop::sample::Index),
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_state_as_of_an_index_has_the_policy_that_it_had(steps in prop::collection::vec(step(), 1..40)) {
        let states = run(steps);
        let last = states.last().unwrap();
        for state in &states {
            let past = last.as_of(state.index()).unwrap();
            prop_assert_eq!(policy(&past, true), policy(state, true), "as of {}", state.index());
            prop_assert!(past.revisions().eq(state.revisions()));
        }
        for pair in states.windows(2) {
            let is_changed = policy(&pair[0], false) != policy(&pair[1], false);
            prop_assert_eq!(last.revision(pair[1].index()).is_some(), is_changed);
        }
    }

    #[test]
    fn a_rollback_directly_after_a_revision_brings_back_the_policy_before_it(
        steps in prop::collection::vec(step(), 1..40),
    ) {
        for pair in run(steps).windows(2) {
            let Some(changes) = pair[1].changes_of(pair[1].index()) else { continue };
            prop_assert_eq!(&changes, &pair[1].differences(&pair[0]));
            let ops = pair[1].rollback(&changes, LaterChanges::Refuse).unwrap();
            let back = pair[1].with(&ops, Timestamp(0)).unwrap();
            prop_assert_eq!(policy(&back, false), policy(&pair[0], false));
            prop_assert_eq!(back.revisions().count(), pair[1].revisions().count() + 1);
        }
    }

    #[test]
    fn a_transaction_equals_its_operations_in_order_and_a_refused_one_changes_nothing(
        steps in prop::collection::vec(step(), 0..20), ops in prop::collection::vec(config_op(), 1..5),
    ) {
        let before = run(steps).pop().unwrap();
        let (mut together, mut single) = (World { state: before.clone() }, World { state: before.clone() });
        let all: Vec<_> = ops.iter().cloned().map(TxnOp::Config).collect();
        let applied = together.apply(Command::Txn(all.clone()));
        let is_each_accepted = ops.into_iter().all(|op| single.run(alone(op)).is_ok());
        let candidate = before.with(&all, Timestamp(0));
        if let Ok(Reply::Txn(Err(errors))) = applied.reply {
            prop_assert!(!is_each_accepted && applied.changed.is_empty());
            prop_assert_eq!(policy(&together.state, true), policy(&before, true));
            prop_assert_eq!(candidate.unwrap_err(), errors);
            return Ok(());
        }
        prop_assert_eq!(policy(&candidate.unwrap(), true), policy(&together.state, true));
        prop_assert!(!is_each_accepted || policy(&single.state, false) == policy(&together.state, false));
        for service in SERVICES {
            prop_assert!(compiles(&together.state, service), "the chain of {service} is broken");
        }
    }
}

#[test]
fn a_transaction_changes_a_protocol_across_a_redirect() {
    let mut world = started();
    let redirect = json!({ "Kind": "service-resolver", "Name": "web", "Redirect": { "Service": "api" } });
    world.run(upsert(redirect)).unwrap();
    let both = ["web", "api"].map(|name| defaults(name, "http"));
    for one in &both {
        assert!(world.run(upsert(one.clone())).unwrap_err().to_string().contains("inconsistent protocols"));
    }
    assert!(matches!(world.run(txn(both)), Ok(Reply::Txn(Ok(_)))));
    let subjects: Vec<_> = world.state.revision(world.index()).unwrap().subjects().map(ToString::to_string).collect();
    assert_eq!(subjects, ["service-defaults/api", "service-defaults/web"]);
}

#[test]
fn a_transaction_checks_indexes_and_jwt_providers() {
    let mut world = started();
    let keys = json!({ "Remote": { "URI": "https://issuer.example/keys" } });
    let provider = json!({ "Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": keys });
    let user = json!({ "Kind": "service-intentions", "Name": "api", "JWT": { "Providers": [{ "Name": "okta" }] },
        "Sources": [{ "Name": "web", "Action": "allow" }] });
    let failure = |state: &State, op| state.with(&[TxnOp::Config(op)], Timestamp(0)).unwrap_err().remove(0).what;
    assert!(failure(&world.state, set(user.clone())).starts_with("referenced JWT provider does not exist"));
    assert!(matches!(world.run(txn([user, provider])), Ok(Reply::Txn(Ok(_)))));
    let delete = |cas| ConfigOp::Delete { kind: Kind::JwtProvider, name: "okta".into(), cas };
    assert!(failure(&world.state, delete(None)).starts_with("cannot delete jwt provider"));
    assert_eq!(
        failure(&world.state, delete(Some(1))),
        "failed to delete config entry jwt-provider/okta, index is stale"
    );
}

#[test]
fn below_the_feature_level_the_state_has_no_history() {
    let mut world = World { state: State::default() };
    world.run(Command::Level(REVISIONS - 1)).unwrap();
    world.run(upsert(defaults("web", "http"))).unwrap();
    assert!(!world.state.encode().windows(8).any(|word| word == b"\xa7history"));
    assert_eq!(feature::missing(&txn([defaults("web", "tcp")]), world.state.level()).unwrap().level, REVISIONS);
    world.run(Command::Level(REVISIONS)).unwrap();
    assert_eq!(world.state.history_floor().unwrap().index, 3);
    assert!(world.state.as_of(2).is_none() && world.state.as_of(3).is_some());
}

#[test]
fn the_oldest_revisions_go_first() {
    let entry = |number: usize, pairs: usize| {
        let meta: serde_json::Map<_, _> = (0..pairs).map(|key| (key.to_string(), json!("x".repeat(500)))).collect();
        upsert(json!({ "Kind": "service-defaults", "Name": "web", "Meta": meta, "ExternalSNI": number.to_string() }))
    };
    for (writes, pairs) in [(REVISIONS_MAX + 50, 0), (600, 64)] {
        let mut world = started();
        let mut sampled = Vec::new();
        for number in 0..writes {
            world.run(entry(number, pairs)).unwrap();
            sampled.push((world.index(), world.view().config_entry(Kind::ServiceDefaults, "web")));
        }
        let state = State::decode(&world.state.encode()).unwrap();
        let floor = state.history_floor().unwrap();
        let kept = state.revisions().count();
        assert_eq!(floor.index, state.index() - kept as u64);
        let fitting = usize::try_from(BYTES_MAX).unwrap() / (64 * 500);
        assert!(if pairs == 0 { kept == REVISIONS_MAX } else { (fitting * 9 / 10..fitting).contains(&kept) }, "{kept}");
        assert!(state.as_of(floor.index - 1).is_none() && state.index_at(Timestamp(floor.at.0 - 1)).is_none());
        for (index, entry) in sampled.into_iter().filter(|(index, _)| *index >= floor.index).step_by(kept / 4) {
            let past = state.as_of(index).unwrap();
            assert_eq!(StateView::new(&past).config_entry(Kind::ServiceDefaults, "web"), entry);
            // The log entries of the test have their index as their time.
            assert_eq!(state.index_at(Timestamp(index.cast_signed())), Some(index));
        }
    }
}

#[test]
fn a_rollback_names_a_later_change_unless_that_was_undone() {
    let mut world = started();
    world.run(upsert(defaults("web", "http"))).unwrap();
    let first = world.state.changes_of(world.index()).unwrap();
    let index = world.index() + 1;
    let command = upsert(defaults("web", "grpc"));
    let envelope = Envelope {
        author: Some(Author { accessor: "3f0c".into(), name: "dana".into() }),
        note: "INC-4711".into(),
        ..Envelope::new(RequestId { origin: 2, sequence: 1 }, 0, Timestamp(77), command)
    };
    world.state = apply(&world.state, index, &envelope).state;
    let Err(RollbackError::Changed(later)) = world.state.rollback(&first, LaterChanges::Refuse) else { panic!() };
    let [(_, revision)] = &later[..] else { panic!("{later:?}") };
    assert_eq!((revision.index, revision.at, revision.cause), (index, Timestamp(77), Cause::Write));
    assert_eq!((&revision.author, &revision.note), (&envelope.author, &envelope.note));

    let forced = world.state.rollback(&first, LaterChanges::Overwrite).unwrap();
    assert!(StateView::new(&world.state.with(&forced, Timestamp(0)).unwrap()).service_defaults("web").is_none());
    let undo = world.state.rollback(&world.state.changes_of(index).unwrap(), LaterChanges::Refuse).unwrap();
    world.run(Command::Txn(undo)).unwrap();
    assert!(world.state.with(&forced, Timestamp(0)).is_err(), "the operations expect the former index");
    assert_eq!(world.state.rollback(&first, LaterChanges::Refuse).unwrap().len(), 1);
}

#[test]
fn the_history_has_no_private_keys() {
    let certificate = |chain: &str, key: &str| {
        upsert(json!({ "Kind": "inline-certificate", "Name": "shop", "Certificate": chain, "PrivateKey": key }))
    };
    let undo_last = |state: &State| state.rollback(&state.changes_of(state.index()).unwrap(), LaterChanges::Refuse);
    let mut world = started();
    world.run(certificate("first", "former-secret")).unwrap();
    let first = world.view().config_entry(Kind::InlineCertificate, "shop").unwrap();
    world.run(certificate("second", "former-secret")).unwrap();
    world.run(Command::Txn(undo_last(&world.state).unwrap())).unwrap();
    assert_eq!(world.view().config_entry(Kind::InlineCertificate, "shop").unwrap().value, first.value);
    world.run(certificate("first", "current")).unwrap();
    assert!(matches!(undo_last(&world.state), Err(RollbackError::KeyIsGone(_))));

    for (ttl, key) in [("1h", "former-secret"), ("2h", "current")] {
        let settings = json!({ "LeafCertTTL": ttl, "PrivateKey": key }).as_object().unwrap().clone();
        let ca = CaState { config: CaConfig { config: settings, ..CaConfig::default() }, ..CaState::default() };
        let expected_modify_index = world.view().ca().map_or(0, |ca| ca.modify_index);
        world.run(Command::CaUpdate { expected_modify_index, ca: Box::new(ca) }).unwrap();
    }
    let before = world.state.as_of(world.index() - 1).unwrap().setting(&Subject::CaConfig);
    assert!(matches!(before, Some(Setting::CaConfig(config)) if config.config["LeafCertTTL"] == "1h"));
    assert_eq!(undo_last(&world.state), Err(RollbackError::CaConfig));
    assert!(!world.state.encode().windows(13).any(|word| word == b"former-secret"));
}

#[test]
fn the_history_of_a_secondary_begins_with_that_of_its_primary() {
    const CONCURRENT: usize = 100;
    let mut primary = started();
    let mut secondary = started();
    let federation = Federation { own: "dc2".into(), primary: "dc1".into(), ..Federation::default() };
    secondary.run(FederationOp::Set { federation, expected: None }.into()).unwrap();
    for world in [&mut primary, &mut secondary] {
        world.run(Command::Level(feature::LEVEL)).unwrap();
    }

    let mut sent = State::default();
    for _ in 0..REVISIONS_MAX / CONCURRENT + 10 {
        for _ in 0..CONCURRENT {
            let name = primary.index().to_string();
            primary.run(upsert(json!({ "Kind": "service-defaults", "Name": "web", "ExternalSNI": name }))).unwrap();
        }
        // The log entries of the test have their index as their time.
        while secondary.index() < primary.index() {
            secondary.run(Command::Mark).unwrap();
        }

        let feed = Feed::Primary("dc1".into());
        let after = secondary.state.cursor(&feed).written_at;
        let changes = primary.state.primary_changes(&sent);
        let replication = Replication { feed, after, source_index: Some(primary.index()), changes };
        secondary.run(FederationOp::Replicate(replication).into()).unwrap();
        sent = primary.state.clone();
    }

    assert_eq!(secondary.state.revisions().count(), REVISIONS_MAX / CONCURRENT + 1);
    let for_older_servers = primary.state.primary_changes_with_list(&State::default());
    assert!(for_older_servers.iter().all(|change| change.key() != RowKey::HistoryFloor));
}

#[test]
fn a_rollback_restores_the_age_of_a_route_in_all_datacenters() {
    for (kind, is_written_again) in
        [Kind::HttpRoute, Kind::TcpRoute].into_iter().flat_map(|kind| [(kind, false), (kind, true)])
    {
        let route =
            |name: &str| upsert(json!({ "Kind": kind.as_str(), "Name": name, "Parents": [{ "Name": "edge" }] }));
        let age = |state: &State| StateView::new(state).config_entry(kind, "old").unwrap().create_index;
        let mut world = started();
        let mut secondary = started();
        let federation = Federation { own: "dc2".into(), primary: "dc1".into(), ..Federation::default() };
        secondary.run(FederationOp::Set { federation, expected: None }.into()).unwrap();
        let mut sent = State::default();
        let mut copy = |primary: &State| {
            let feed = Feed::Primary("dc1".into());
            let changes = primary.primary_changes(&sent);
            let after = secondary.state.cursor(&feed).written_at;
            sent = primary.clone();
            secondary.run(Command::Level(CONDITIONS)).unwrap();
            let replication = Replication { feed, after, source_index: Some(primary.index()), changes };
            secondary.apply(FederationOp::Replicate(replication).into())
        };
        for command in [Command::Level(CONDITIONS), route("old"), route("new")] {
            world.run(command).unwrap();
        }
        let first = world.state.clone();
        world.run(Command::ConfigDelete { kind, name: "old".into(), cas: None }).unwrap();
        let deletion = world.state.changes_of(world.index()).unwrap();
        if is_written_again {
            world.run(route("old")).unwrap();
        }
        assert_eq!(world.state.differences(&first).len(), 1, "the route is missing, or is the newer one");
        copy(&world.state);

        let ops = Command::Txn(world.state.rollback(&deletion, LaterChanges::Refuse).unwrap());
        assert_eq!(feature::missing(&ops, REVISIONS).unwrap().level, CONDITIONS);
        for applied in [world.apply(ops), copy(&world.state)] {
            assert_eq!(age(&applied.state), age(&first));
            assert!(applied.changed.0.contains(&Topic::ConfigKind(kind)), "gateways are woken");
            assert!(applied.state.revision(applied.state.index()).is_some());
        }
        assert_eq!(world.state.differences(&first), []);
        assert_eq!(world.state.rollback(&deletion, LaterChanges::Refuse).unwrap(), []);
    }
}

#[test]
fn a_condition_fails_after_a_change_of_what_it_names() {
    let marked = |name: &str, mark: &str| {
        upsert(json!({ "Kind": "service-defaults", "Name": name, "Meta": { "weft-apply": mark } }))
    };
    let delete = Command::ConfigDelete { kind: Kind::ServiceDefaults, name: "web".into(), cas: None };
    for (command, keeps_mark, keeps_policy) in [
        (marked("web", "shop"), true, true),
        (marked("db", "billing"), true, false),
        (Command::DefaultPolicySet { policy: DefaultPolicy::Allow, cas: None }, true, false),
        (marked("db", "shop"), false, false),
        (marked("web", "billing"), false, false),
        (delete, false, false),
    ] {
        let mut world = started();
        world.run(marked("web", "shop")).unwrap();
        let planned = world.index();
        world.run(command.clone()).unwrap();
        let holds = |since, mark: Option<&str>| {
            let condition = ConfigOp::Unchanged { since, mark: mark.map(str::to_owned) };
            world.state.with(&[TxnOp::Config(condition)], Timestamp(0)).is_ok()
        };
        assert_eq!((holds(planned, Some("shop")), holds(planned, None)), (keeps_mark, keeps_policy), "{command:?}");
        assert!(holds(world.index(), None) && !holds(world.index() + 1, None) && !holds(0, Some("other")));
    }
}

/// A state with a history and a default policy.
fn started() -> World {
    let mut world = World { state: State::default() };
    world.run(Command::Level(REVISIONS)).unwrap();
    world.run(Command::DefaultPolicySet { policy: DefaultPolicy::Deny, cas: None }).unwrap();
    world
}

/// The states before the first step and after each one.
fn run(steps: Vec<Step>) -> Vec<State> {
    let mut world = started();
    let mut states = vec![world.state.clone()];
    for step in steps {
        match step {
            Step::Apply(command) => drop(world.run(command)),
            Step::Restart => {
                world.state = State::decode(&world.state.encode()).unwrap();
                world.run(Command::Mark).unwrap();
            }
            Step::Restore(which) => {
                let bytes = which.get(&states).encode();
                let id = Uuid::nil();
                let sha256 = Sha256::digest(&bytes).into();
                world.run(Command::RestoreChunk { id, seq: 0, bytes: bytes.into() }).unwrap();
                world.run(Command::RestoreCommit { id, chunks: 1, sha256 }).unwrap();
            }
        }
        states.push(world.state.clone());
    }
    states
}

/// The config entries and the default policy, read without any code of the history.
fn policy(state: &State, with_indexes: bool) -> String {
    let view = StateView::new(state);
    let entries = KINDS.iter().flat_map(|row| view.config_entries(row.kind));
    let entries = entries.map(|entry| (with_indexes.then_some((entry.create_index, entry.modify_index)), entry.value));
    format!("{:?} {:?}", entries.collect::<Vec<_>>(), view.default_policy())
}

fn compiles(state: &State, service: &str) -> bool {
    use weft_model::discovery_chain::{Overrides, Request, compile};
    let service = service.to_owned();
    let datacenter = "dc1".into();
    compile(state, &Request { service, datacenter, trust_domain: String::new(), overrides: Overrides::default() })
        .is_ok()
}

fn step() -> impl Strategy<Value = Step> {
    let ops = prop::collection::vec(config_op().prop_map(TxnOp::Config), 1..4);
    prop_oneof![
        5 => command().prop_map(Step::Apply),
        3 => config_op().prop_map(|op| Step::Apply(alone(op))),
        3 => ops.prop_map(|ops| Step::Apply(Command::Txn(ops))),
        1 => Just(Step::Restart),
        1 => any::<prop::sample::Index>().prop_map(Step::Restore),
    ]
}

/// An operation on entries that often contradict one another.
fn config_op() -> impl Strategy<Value = ConfigOp> {
    let kinds = prop::sample::select(&[Kind::ServiceDefaults, Kind::ServiceResolver, Kind::ServiceRouter][..]);
    let policies = prop::sample::select(&[DefaultPolicy::Allow, DefaultPolicy::Deny][..]);
    prop_oneof![
        4 => (pick(&SERVICES), pick(&["http", "tcp"])).prop_map(|(name, protocol)| set(defaults(name, protocol))),
        2 => (pick(&SERVICES), pick(&SERVICES)).prop_map(|(name, to)| {
            set(json!({ "Kind": "service-resolver", "Name": name, "Redirect": { "Service": to } }))
        }),
        2 => (pick(&SERVICES), pick(&SERVICES)).prop_map(|(name, to)| {
            set(json!({ "Kind": "service-router", "Name": name, "Routes": [{ "Destination": { "Service": to } }] }))
        }),
        3 => (kinds, pick(&SERVICES)).prop_map(|(kind, name)| ConfigOp::Delete { kind, name: name.into(), cas: None }),
        1 => policies.prop_map(|policy| ConfigOp::DefaultPolicy { policy, cas: None }),
    ]
}

fn alone(op: ConfigOp) -> Command {
    match op {
        ConfigOp::Set { entry, cas } => Command::ConfigUpsert { entry, cas },
        ConfigOp::Delete { kind, name, cas } => Command::ConfigDelete { kind, name, cas },
        ConfigOp::DefaultPolicy { policy, cas } => Command::DefaultPolicySet { policy, cas },
        ConfigOp::Restore { .. } | ConfigOp::Unchanged { .. } => Command::Txn(vec![TxnOp::Config(op)]),
    }
}

fn defaults(name: &str, protocol: &str) -> Value {
    json!({ "Kind": "service-defaults", "Name": name, "Protocol": protocol })
}

fn set(document: Value) -> ConfigOp {
    ConfigOp::Set { entry: Box::new(ConfigEntry::decode(document).unwrap()), cas: None }
}

fn upsert(document: Value) -> Command {
    alone(set(document))
}

fn txn(documents: impl IntoIterator<Item = Value>) -> Command {
    Command::Txn(documents.into_iter().map(|document| TxnOp::Config(set(document))).collect())
}
