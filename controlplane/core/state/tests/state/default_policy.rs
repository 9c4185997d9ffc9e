//! Tests of the default intention policy that the cluster stores.

use sha2::{Digest, Sha256};
use uuid::Uuid;
use weft_model::feature::{DEFAULT_POLICY, LEVEL};
use weft_model::intention::DefaultPolicy::{self, Allow, Deny};
use weft_model::{Command, Reply, Topic};
use weft_state::{ProposeError, State, Store};

use crate::support::sessions::World;

fn set(policy: DefaultPolicy, cas: Option<u64>) -> Command {
    Command::DefaultPolicySet { policy, cas }
}

fn at_level(level: u32) -> World {
    let mut world = World { state: State::default() };
    world.run(Command::Level(level)).unwrap();
    world
}

fn restore(world: &mut World, snapshot: Vec<u8>) {
    let id = Uuid::nil();
    let sha256 = Sha256::digest(&snapshot).into();
    world.run(Command::RestoreChunk { id, seq: 0, bytes: snapshot.into() }).unwrap();
    world.run(Command::RestoreCommit { id, chunks: 1, sha256 }).unwrap();
}

#[test]
fn only_the_first_leader_writes_its_policy_and_an_operator_can_change_it() {
    let mut world = at_level(LEVEL);
    assert_eq!(world.view().default_policy(), None);
    assert_eq!(world.run(set(Deny, Some(0))), Ok(Reply::Swapped(true)));
    assert_eq!(world.run(set(Allow, Some(0))), Ok(Reply::Swapped(false)));
    assert_eq!(world.view().default_policy(), Some(Deny));
    let changed = world.apply(set(Allow, None)).changed;
    assert_eq!(changed.0.into_iter().collect::<Vec<_>>(), [Topic::DefaultPolicy]);
    assert_eq!(world.view().default_policy(), Some(Allow));
    assert!(world.apply(set(Allow, None)).changed.is_empty(), "an unchanged policy wakes nobody");
}

#[tokio::test]
async fn the_policy_is_refused_until_all_servers_can_read_it() {
    let (store, _proposals) = Store::new(at_level(DEFAULT_POLICY - 1).state);
    let refused = store.propose(set(Deny, None)).await;
    assert!(matches!(refused, Err(ProposeError::TooEarly { level: DEFAULT_POLICY, .. })), "{refused:?}");
}

#[test]
fn a_state_without_a_policy_is_encoded_as_by_older_servers() {
    let mut world = at_level(LEVEL);
    let holds_policy = |state: &State| state.encode().windows(14).any(|word| word == b"default_policy");
    assert!(!holds_policy(&world.state));
    world.run(set(Deny, None)).unwrap();
    assert!(holds_policy(&world.state));
    assert_eq!(State::decode(&world.state.encode()).unwrap(), world.state);
}

#[test]
fn a_restore_replaces_the_policy_only_by_another_one() {
    let mut world = at_level(LEVEL);
    let without = world.state.encode();
    world.run(set(Deny, None)).unwrap();
    let with = world.state.encode();
    restore(&mut world, without);
    assert_eq!(world.view().default_policy(), Some(Deny));
    world.run(set(Allow, None)).unwrap();
    restore(&mut world, with.clone());
    assert_eq!(world.view().default_policy(), Some(Deny));

    let mut older = World { state: State::default() };
    restore(&mut older, with);
    assert_eq!(older.view().default_policy(), None, "older servers drop the policy");
}
