//! Tests of `jwt-provider` entries: their fetched keys, and the intentions that need their tokens.

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use uuid::Uuid;
use weft_model::config_entry::{ConfigEntry, FetchedKeys, Kind};
use weft_model::feature::LEVEL;
use weft_model::{ApplyError, Command, Reply, Topic};
use weft_state::State;

use crate::support::sessions::World;

fn write(document: Value) -> Command {
    Command::ConfigUpsert { entry: Box::new(ConfigEntry::decode(document).unwrap()), cas: None }
}

fn provider() -> Command {
    write(json!({ "Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": { "Remote": { "URI": "http://a" } } }))
}

fn intentions() -> Command {
    write(json!({ "Kind": "service-intentions", "Name": "api", "Sources": [{ "Name": "web", "Action": "allow" }],
        "JWT": { "Providers": [{ "Name": "okta" }] } }))
}

fn keys(text: &str) -> Command {
    let fetched = FetchedKeys { keys: text.to_owned(), error: String::new() };
    Command::JwtKeysSet { provider: "okta".to_owned(), fetched: Box::new(fetched) }
}

fn new_world() -> World {
    let mut world = World { state: State::default() };
    world.run(Command::Level(LEVEL)).unwrap();
    world
}

#[test]
fn keys_exist_as_long_as_their_provider() {
    let mut world = new_world();
    world.run(keys("a")).unwrap();
    assert_eq!(world.view().jwt_keys("okta"), None);
    world.run(provider()).unwrap();
    let changed = world.apply(keys("a")).changed;
    assert_eq!(changed.0.into_iter().collect::<Vec<_>>(), [Topic::JwtKeys]);
    assert!(world.apply(keys("a")).changed.is_empty(), "unchanged keys wake nobody");
    let snapshot = world.state.encode();
    assert_eq!(State::decode(&snapshot).unwrap(), world.state);

    world.run(Command::ConfigDelete { kind: Kind::JwtProvider, name: "okta".to_owned(), cas: None }).unwrap();
    assert_eq!(world.view().jwt_keys("okta"), None);
    let id = Uuid::nil();
    let sha256 = Sha256::digest(&snapshot).into();
    world.run(Command::RestoreChunk { id, seq: 0, bytes: snapshot.into() }).unwrap();
    world.run(Command::RestoreCommit { id, chunks: 1, sha256 }).unwrap();
    assert_eq!(world.view().jwt_keys("okta").unwrap().keys, "a");
}

#[test]
fn a_provider_exists_while_an_intention_needs_its_tokens() {
    let mut world = new_world();
    let refused = |result: Result<Reply, ApplyError>| result.unwrap_err().to_string();
    assert!(refused(world.run(intentions())).contains("JWT provider does not exist. Provider Name: okta"));
    world.run(provider()).unwrap();
    world.run(intentions()).unwrap();
    let delete = Command::ConfigDelete { kind: Kind::JwtProvider, name: "okta".to_owned(), cas: None };
    assert!(refused(world.run(delete.clone())).contains("intention name: api"));
    world.run(Command::ConfigDelete { kind: Kind::ServiceIntentions, name: "api".to_owned(), cas: None }).unwrap();
    world.run(delete).unwrap();
}
