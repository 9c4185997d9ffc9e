//! Tests of the registry of other datacenters, and of the copies of their rows.

use std::collections::BTreeSet;

use proptest::prelude::*;
use sha2::{Digest, Sha256};
use uuid::Uuid;
use weft_model::acl::{AclOp, Policy, Role, SecretHash, Token, TokenForm};
use weft_model::config_entry::{InlineCertificate, ServiceDefaults};
use weft_model::datacenter::{Federation, FederationOp, JoinGrant, OTHERS_MAX, OtherDatacenter, WanServer};
use weft_model::feature::{SEALED_ENTRIES, SINGLE_SIGN_ON};
use weft_model::replication::{Change, Feed, Listing, Origin, Replication, Row};
use weft_model::{ApplyError, Command, Datacenter, Timestamp, Topic};
use weft_state::{State, reconcile};

use crate::support;
use crate::support::sessions::World;
use crate::support::{pick, register};

fn described(index: u64, name: &str, cluster: &str, address: &str) -> OtherDatacenter {
    let servers = BTreeSet::from([WanServer { address: address.to_owned(), ..WanServer::default() }]);
    OtherDatacenter { name: name.into(), cluster: cluster.to_owned(), servers, index, ..OtherDatacenter::default() }
}

fn add(name: &str, cluster: &str, address: &str) -> Command {
    FederationOp::Add(described(1, name, cluster, address)).into()
}

/// A datacenter whose primary is `dc1`.
fn member(own: &str) -> World {
    let mut world = World { state: State::default() };
    let federation = Federation { own: own.into(), primary: "dc1".into(), ..Federation::default() };
    world.run(FederationOp::Set { federation, expected: None }.into()).unwrap();
    world
}

fn primary_feed() -> Feed {
    Feed::Primary("dc1".into())
}

/// The command with which a cluster writes changes of a feed.
pub(crate) fn replicate(world: &World, feed: Feed, changes: Vec<Change>) -> Command {
    let after = world.state.cursor(&feed).written_at;
    FederationOp::Replicate(Replication { feed, after, source_index: Some(1), changes }).into()
}

pub(crate) fn all_rows(primary: &State) -> Vec<Row> {
    primary.primary_changes(&State::default()).into_iter().filter_map(Change::into_row).collect()
}

pub(crate) fn restore(world: &mut World, snapshot: &State) {
    let bytes = snapshot.encode();
    let id = Uuid::nil();
    let sha256 = Sha256::digest(&bytes).into();
    world.run(Command::RestoreChunk { id, seq: 0, bytes: bytes.into() }).unwrap();
    world.run(Command::RestoreCommit { id, chunks: 1, sha256 }).unwrap();
}

#[test]
fn a_datacenter_keeps_its_cluster_until_it_is_forgotten() {
    let dc2 = Datacenter::from("dc2");
    let mut world = World { state: State::default() };
    let changed = world.apply(add("dc2", "a", "10.0.0.1:8300")).changed;
    assert_eq!(changed.0.into_iter().collect::<Vec<_>>(), [Topic::Datacenters]);
    let later = FederationOp::Update(described(9, "dc2", "a", "10.0.0.1:8300"));
    assert!(world.apply(later.into()).changed.is_empty(), "an unchanged datacenter wakes nobody");
    assert!(!world.apply(add("dc2", "a", "10.0.0.2:8300")).changed.is_empty());
    let older = FederationOp::Update(described(0, "dc2", "a", "10.0.0.1:8300"));
    assert!(world.apply(older.clone().into()).changed.is_empty(), "older servers never come back");
    let refused = world.run(add("dc2", "b", "10.0.0.3:8300"));
    assert!(matches!(&refused, Err(ApplyError::Refused(why)) if why.contains("another name")), "{refused:?}");
    assert!(world.view().datacenters()[&dc2].addresses().contains("10.0.0.2:8300"));

    let snapshot = world.state.clone();
    assert_eq!(State::decode(&snapshot.encode()).unwrap(), snapshot);
    world.run(FederationOp::Forget(dc2.clone()).into()).unwrap();
    assert!(world.state.changes_since(&snapshot).0.contains(&Topic::Datacenters), "a removal counts as a change");
    assert!(world.apply(older.into()).changed.is_empty(), "an update adds no datacenter");
    world.run(add("dc2", "b", "10.0.0.3:8300")).unwrap();

    // A restored snapshot may come from another cluster, which has other neighbours.
    restore(&mut world, &snapshot);
    assert_eq!(world.view().datacenters()[&dc2].cluster, "b");
}

#[test]
fn the_number_of_datacenters_is_limited() {
    let mut world = World { state: State::default() };
    for number in 0..OTHERS_MAX {
        world.run(add(&format!("dc{number}"), "a", "10.0.0.1:8300")).unwrap();
    }
    assert!(world.run(add("more", "a", "10.0.0.1:8300")).is_err());
    world.run(add("dc0", "a", "10.0.0.2:8300")).unwrap();
}

#[test]
fn a_join_token_works_once_and_for_one_datacenter() {
    let mut world = member("dc1");
    let secret = SecretHash([7; 32]);
    let grant = JoinGrant { datacenter: "dc2".into(), expires: Timestamp(100), used_by: None };
    world.run(FederationOp::Invite { secret, grant }.into()).unwrap();
    let redeem =
        |name| Command::from(FederationOp::Redeem { secret, datacenter: described(1, name, "a", "10.0.0.1:8300") });
    assert!(
        world
            .state
            .check_join_token(&secret, &"dc2".into(), Timestamp(100))
            .unwrap_err()
            .to_string()
            .contains("has expired")
    );
    assert!(world.run(redeem("dc3")).unwrap_err().to_string().contains("is for datacenter dc2"));
    world.run(redeem("dc2")).unwrap();
    assert!(world.run(redeem("dc2")).unwrap_err().to_string().contains("was used already"));
}

pub(crate) fn token(number: u8, local: bool) -> Command {
    let accessor = Uuid::from_u128(0x1000 + u128::from(number));
    let secret = SecretHash([number; 32]);
    let token = Box::new(Token { accessor, secret, local, ..Token::default() });
    Command::Acl(Box::new(AclOp::TokenSet { token, form: TokenForm::Create }))
}

fn defaults(name: &str) -> Command {
    let entry = ServiceDefaults { name: name.into(), protocol: "http".into(), ..ServiceDefaults::default() };
    Command::ConfigUpsert { entry: Box::new(entry.into()), cas: None }
}

#[test]
fn the_copy_of_a_token_has_its_person_only_if_all_servers_can_store_it() {
    let mut primary = member("dc1");
    primary.run(Command::Level(SINGLE_SIGN_ON)).unwrap();
    let accessor = Uuid::from_u128(0x1000);
    let token = Box::new(Token { accessor, person: "dana".into(), ..Token::default() });
    primary.run(Command::Acl(Box::new(AclOp::TokenSet { token, form: TokenForm::Create }))).unwrap();

    for (level, person) in [(SINGLE_SIGN_ON - 1, ""), (SINGLE_SIGN_ON, "dana")] {
        let mut secondary = member("dc2");
        secondary.run(Command::Level(level)).unwrap();
        let copy = replicate(&secondary, primary_feed(), primary.state.primary_changes(&State::default()));
        secondary.run(copy).unwrap();
        assert_eq!(secondary.view().token(accessor).unwrap().value.person, person);
    }
}

#[test]
fn only_the_primary_writes_what_it_owns() {
    let mut secondary = member("dc2");
    let once = Command::Once { id: Uuid::nil(), command: Box::new(defaults("web")) };
    for command in [defaults("web"), once, token(1, false)] {
        assert!(secondary.run(command).unwrap_err().to_string().contains("write it in the primary datacenter, dc1"));
    }
    secondary.run(token(1, true)).unwrap();
    secondary.run(register("n1", "web", "web")).unwrap();

    let mut primary = member("dc1");
    primary.run(defaults("web")).unwrap();
    let expected = primary.state.place().cloned();
    let federation = Federation { successor: Some("dc2".into()), ..expected.clone().unwrap() };
    primary.run(FederationOp::Set { federation, expected }.into()).unwrap();
    assert!(primary.run(defaults("api")).unwrap_err().to_string().contains("dc2 is becoming the primary"));
    assert_eq!(primary.run(replicate(&primary, primary_feed(), Vec::new())), Err(ApplyError::Stale));
}

#[test]
fn a_feed_of_instances_writes_only_instances_and_only_once() {
    let mut source = World { state: State::default() };
    source.run(register("n1", "web", "web")).unwrap();
    source.run(defaults("web")).unwrap();
    let origin = Origin::Datacenter("dc2".into());
    let listing = Listing::Service("web".into());
    let instance = Row::Instance(listing.clone(), source.view().instances(&"web".into())[0].exported());
    let mut world = member("dc1");
    let feed = Feed::Instances(origin.clone());
    let first = replicate(&world, feed.clone(), vec![Change::Set(instance.clone())]);
    assert_eq!(world.run(first.clone()), Err(ApplyError::Stale), "the datacenter is not known");
    world.run(add("dc2", "a", "10.0.0.1:8300")).unwrap();
    world.run(first.clone()).unwrap();
    assert_eq!(world.run(first), Err(ApplyError::Stale));
    assert_eq!(world.view().imported(&origin, &listing)[0].service.value.port, 80);
    assert!(world.apply(replicate(&world, feed.clone(), vec![Change::Set(instance)])).changed.is_empty());
    assert!(world.run(replicate(&world, feed, source.state.primary_changes(&State::default()))).is_err());
    world.run(FederationOp::Forget("dc2".into()).into()).unwrap();
    assert_eq!(world.view().imported_listings(&origin), BTreeSet::new());
}

#[test]
fn a_change_among_many_entries_is_one_row() {
    let mut primary = member("dc1");
    (0..1000).for_each(|number| drop(primary.run(defaults(&format!("s{number}")))));
    let before = primary.state.clone();
    for command in [defaults("new"), token(1, true), register("n1", "web", "web")] {
        primary.run(command).unwrap();
    }
    assert_eq!(primary.state.primary_changes(&before).len(), 1);
}

/// What happens to a primary and its secondary.
#[derive(Clone, Debug)]
enum Step {
    Write(Command),
    /// The stream sends the changes since it has sent last.
    Send,
    /// A new stream sends all rows.
    Reconnect,
    /// The primary or the secondary restores one of its former states.
    Restore {
        is_primary: bool,
        age: usize,
    },
}

fn acl_write() -> impl Strategy<Value = Command> {
    let id = |number: u8| Uuid::from_u128(0x1000 + u128::from(number));
    let acl = |op| Command::Acl(Box::new(op));
    (1..4u8, pick(&["a", "b", "c"]), any::<bool>(), 0..6).prop_map(move |(number, name, flag, kind)| {
        let id = id(number);
        let name = name.to_owned();
        match kind {
            0 => token(number, flag),
            1 => acl(AclOp::TokenDelete(id)),
            2 => acl(AclOp::PolicySet { policy: Box::new(Policy { id, name, ..Policy::default() }), create: true }),
            3 => acl(AclOp::PolicyDelete(id)),
            4 => acl(AclOp::RoleSet { role: Box::new(Role { id, name, ..Role::default() }), create: true }),
            _ => acl(AclOp::RoleDelete(id)),
        }
    })
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => support::command().prop_map(Step::Write),
        12 => acl_write().prop_map(Step::Write),
        3 => Just(Step::Send),
        1 => Just(Step::Reconnect),
        1 => (any::<bool>(), 0..20usize).prop_map(|(is_primary, age)| Step::Restore { is_primary, age }),
    ]
}

proptest! {
    #[test]
    fn the_copy_equals_the_rows_that_were_sent_last(steps in prop::collection::vec(step(), 0..80)) {
        let (mut primary, mut secondary, mut sent) = (member("dc1"), member("dc2"), State::default());
        let mut history = vec![(primary.state.clone(), secondary.state.clone())];
        for step in steps {
            let changes = match step {
                Step::Write(command) => primary.run(command).ok().and(None),
                Step::Send => Some(primary.state.primary_changes(&sent)),
                Step::Reconnect => Some(reconcile(secondary.state.copies(&primary_feed()), all_rows(&primary.state))),
                Step::Restore { is_primary, age } => {
                    let (of_primary, of_secondary) = &history[history.len().saturating_sub(age + 1)];
                    if is_primary { restore(&mut primary, of_primary) } else { restore(&mut secondary, of_secondary) }
                    None
                }
            };
            if let Some(changes) = changes {
                secondary.run(replicate(&secondary, primary_feed(), changes)).unwrap();
                sent = primary.state.clone();
            }
            prop_assert_eq!(reconcile(secondary.state.copies(&primary_feed()), all_rows(&sent)), []);
            history.push((primary.state.clone(), secondary.state.clone()));
        }
        // The indexes by name and by secret are those that the tables give.
        prop_assert_eq!(&State::decode(&secondary.state.encode()).unwrap(), &secondary.state);
    }
}

fn write_certificate(world: &mut World, key: &str) {
    let entry = InlineCertificate { name: "shop".into(), private_key: key.into(), ..InlineCertificate::default() };
    world.run(Command::ConfigUpsert { entry: Box::new(entry.into()), cas: None }).unwrap();
}

#[test]
fn rows_that_are_set_aside_keep_no_private_key() {
    for level in [SEALED_ENTRIES - 1, SEALED_ENTRIES] {
        let mut world = World { state: State::default() };
        world.run(Command::Level(level)).unwrap();
        write_certificate(&mut world, "private\nk3y");
        let federation = Federation { own: "dc2".into(), primary: "dc1".into(), ..Federation::default() };
        world.run(FederationOp::Set { federation, expected: None }.into()).unwrap();
        let changes = reconcile(world.state.copies(&primary_feed()), []);
        world.run(replicate(&world, primary_feed(), changes)).unwrap();
        let has_key = |world: &World| world.state.encode().windows(3).any(|bytes| bytes == b"k3y");
        assert_eq!(has_key(&world), level < SEALED_ENTRIES, "older servers keep the key");
        world.run(Command::Level(SEALED_ENTRIES)).unwrap();
        assert!(!has_key(&world) && world.view().set_aside().len() == 1);
    }
}

#[test]
fn a_feed_of_instances_writes_no_row_of_a_primary() {
    let mut source = World { state: State::default() };
    write_certificate(&mut source, "k3y");
    let mut world = World { state: State::default() };
    world.run(add("dc2", "a", "10.0.0.1:8300")).unwrap();
    let row = all_rows(&source.state).remove(0);
    for change in [Change::Remove(row.key()), Change::Set(row)] {
        let command = replicate(&world, Feed::Instances(Origin::Datacenter("dc2".into())), vec![change]);
        assert!(matches!(world.run(command), Err(ApplyError::Refused(why)) if why.contains("does not belong")));
    }
}
