//! Tests of the feature level: level 0 is not encoded, the level never decreases, and a snapshot restore keeps it.

use sha2::{Digest, Sha256};
use uuid::Uuid;
use weft_model::Command;
use weft_model::acl::{AclOp, Policy};
use weft_model::feature::LEVEL;
use weft_state::{DecodeError, State};

use crate::support::sessions::{World, set};

#[test]
fn level_0_is_not_encoded() {
    let mut world = World { state: State::default() };
    world.write(set("a", "1")).unwrap();
    let holds_level = |state: &State| state.encode().windows(6).any(|word| word == b"\xa5level");
    assert!(!holds_level(&world.state));
    world.run(Command::Level(LEVEL)).unwrap();
    assert!(holds_level(&world.state));
}

#[test]
fn the_level_never_decreases_and_a_restore_keeps_it() {
    let mut world = World { state: State::default() };
    let low = world.state.encode();
    world.run(Command::Level(LEVEL)).unwrap();
    world.run(Command::Level(0)).unwrap();
    let id = Uuid::nil();
    let sha256 = Sha256::digest(&low).into();
    world.run(Command::RestoreChunk { id, seq: 0, bytes: low.into() }).unwrap();
    world.run(Command::RestoreCommit { id, chunks: 1, sha256 }).unwrap();
    assert_eq!(world.state.level(), LEVEL);
    assert_eq!(State::decode(&world.state.encode()).unwrap().level(), LEVEL);
}

#[test]
fn policies_must_be_valid_for_older_servers_only_at_level_0() {
    let policy = |number: u128, rules: &str| {
        let policy = Policy {
            id: Uuid::from_u128(number),
            name: format!("p{number}"),
            rules: rules.to_owned(),
            ..Policy::default()
        };
        Command::Acl(Box::new(AclOp::PolicySet { policy: Box::new(policy), create: true }))
    };
    let mut world = World { state: State::default() };
    for (number, (rules, is_stored)) in [
        ("", true),
        ("# all\nservice_prefix \"\" {\n  policy = \"read\"\n}\nacl = \"read\"", true),
        ("{\"key\": {\"a\": {\"policy\": \"read\"}}, \"key\": {\"b\": {\"policy\": \"list\"}}}", true),
        ("Service \"web\" { policy = \"read\" }", false),
        ("service \"web\" { Policy = \"read\" }", false),
        ("{\"acl\": \"read\",}", false),
        ("# JSON\n{\"acl\": \"read\"}", false),
        ("servise \"web\" { policy = \"read\" }", false),
    ]
    .into_iter()
    .enumerate()
    {
        let stored = world.run(policy(100 + number as u128, rules));
        assert_eq!(stored.is_ok(), is_stored, "{rules}: {stored:?}");
    }
    world.run(Command::Level(1)).unwrap();
    world.run(policy(200, "Service \"web\" { policy = \"read\" }")).unwrap();
}

#[test]
fn error_messages_are_not_part_of_the_hash() {
    let refused = |id: u128| {
        let mut world = World { state: State::default() };
        let policy = Policy { id: Uuid::from_u128(id), name: "p".to_owned(), ..Policy::default() };
        let change = Command::Acl(Box::new(AclOp::PolicySet { policy: Box::new(policy), create: false }));
        assert!(world.run(Command::Once { id: Uuid::nil(), command: Box::new(change) }).is_err());
        (world.state.encode(), world.state.hash())
    };
    let one = refused(100);
    let other = refused(101);
    assert_ne!(one.0, other.0);
    assert_eq!(one.1, other.1);
}

#[test]
fn a_state_of_an_unknown_level_is_not_decoded() {
    let mut world = World { state: State::default() };
    world.run(Command::Level(LEVEL + 1)).unwrap();
    let error = State::decode(&world.state.encode()).unwrap_err();
    assert!(matches!(error, DecodeError::Level(level) if level == LEVEL + 1), "{error}");
}
