//! The snapshots that a restore refuses, and the credentials that it must not bring back unnoticed.

use sha2::{Digest, Sha256};
use weft_model::Command;
use weft_model::acl::{AuthMethod, Role};
use weft_model::ca::{CaState, Revocation};
use weft_model::command::Target;
use weft_model::datacenter::FederationOp;
use weft_model::feature::{LEVEL, RECOVERY};
use weft_model::peering::Side;
use weft_state::Object;

use crate::access::support::{accept_west, invite_west, method, role, rule, secret, set_method, set_role, set_rule};
use crate::datacenters::restore;
use crate::federation_guards::add_secondary;
use crate::revoked::{EXPIRY, change_ca, cluster, id, member, root};
use crate::support::extras::query;
use crate::support::register;
use crate::support::sessions::World;

#[test]
fn a_snapshot_needs_its_feature_level() {
    let snapshot = cluster(LEVEL).state;
    let mut world = cluster(LEVEL - 1);
    let commit = stage(&mut world, snapshot.encode());
    world.refuses(commit, "upgrade all servers first");

    world.accepts(Command::Level(LEVEL));
    restore(&mut world, &snapshot);
}

#[test]
fn a_primary_with_secondaries_keeps_its_trust_domain() {
    let mut foreign = World::at_level(LEVEL);
    let ca = Box::new(CaState { trust_domain: "other.consul".into(), ..CaState::default() });
    foreign.accepts(Command::CaUpdate { expected_modify_index: 0, ca });
    let mut world = member("dc1");
    world.accepts(add_secondary("dc2", "dc1"));

    let commit = stage(&mut world, foreign.state.encode());
    world.refuses(commit, "another trust domain than the secondaries");
    restore(&mut world, &cluster(LEVEL).state);

    world.accepts(FederationOp::Forget("dc2".into()));
    restore(&mut world, &foreign.state);
}

#[test]
fn a_snapshot_must_be_complete_and_readable() {
    let mut world = cluster(LEVEL);
    let bytes = world.state.encode();
    let sha256 = Sha256::digest(&bytes).into();

    for (id, chunks) in [(id(1), 2), (id(2), 1)] {
        stage(&mut world, bytes.clone());
        world.refuses(Command::RestoreCommit { id, chunks, sha256 }, "restore chunks are missing");
    }
    for (unreadable, reason) in [(vec![0x81], "not a weft snapshot"), (bytes[..20].to_vec(), "cannot be decoded")] {
        let commit = stage(&mut world, unreadable);
        world.refuses(commit, reason);
    }

    let commit = stage(&mut world, bytes);
    world.accepts(commit);
}

#[test]
fn the_number_of_chunks_is_limited() {
    let chunk = |seq| Command::RestoreChunk { id: id(1), seq, bytes: "a".into() };
    let mut world = World::at_level(LEVEL);
    for seq in 0..1024 {
        world.accepts(chunk(seq));
    }
    world.refuses(chunk(1024), "at most 1024 chunks");
}

#[test]
fn a_rebuilt_cluster_keeps_a_peers_stream_secret_but_no_unused_peering_token() {
    let mut lost = cluster(LEVEL);
    lost.peer_with_west();
    lost.accepts(invite_west(2));

    let mut rebuilt = World::at_level(LEVEL);
    restore(&mut rebuilt, &lost.state);

    lost.accepts(accept_west(2));
    rebuilt.refuses(accept_west(2), "invalid peering establishment secret");
    let side = &rebuilt.state.peering_by_id(id(0)).unwrap().side;
    assert_eq!(*side, Side::Acceptor { establishment: None, stream: Some(secret(99)) });
}

#[test]
fn a_restore_brings_back_no_distrusted_root() {
    for level in [RECOVERY, LEVEL] {
        let mut world = cluster(level);
        let snapshot = world.state.clone();
        change_ca(&mut world, |ca| {
            ca.roots = vec![root("second")];
            ca.revoked.insert("first".into(), Revocation { until: EXPIRY, ..Revocation::default() });
        });

        restore(&mut world, &snapshot);
        assert_eq!(world.view().ca().unwrap().value.roots, [root("second")]);
        assert!(world.view().revoked().contains_key("first"));
    }
}

#[test]
fn an_object_that_a_restore_has_changed_back_is_listed_until_it_is_written_again() {
    let deregistration = Command::Deregister { node: "n1".into(), target: Target::Service("web".into()) };
    let query_id = query(1, "q").id;

    for (change, object, is_overwritten) in [
        (set_role(Role { description: "new".into(), ..role(1, "ops") }, false), Object::Role(id(1)), true),
        (set_method(AuthMethod { description: "new".into(), ..method("ci") }), Object::AuthMethod("ci".into()), true),
        (set_rule(rule(2, "ci", "api"), false), Object::BindingRule(id(2)), true),
        (Command::QueryUpdate(Box::new(query(1, "new"))), Object::Query(query_id), true),
        (Command::QueryDelete(query_id), Object::Query(query_id), false),
        (deregistration, Object::Instance("n1".into(), "web".into()), false),
    ] {
        let mut world = cluster(LEVEL);
        world.accepts(set_role(role(1, "ops"), true));
        world.accepts(set_method(method("ci")));
        world.accepts(set_rule(rule(2, "ci", "web"), true));
        world.accepts(Command::QueryCreate(Box::new(query(1, "q"))));
        world.accepts(register("n1", "web", "web"));
        let snapshot = world.state.clone();

        world.accepts(change.clone());
        world.accepts(set_role(role(3, "later"), true));
        restore(&mut world, &snapshot);
        assert_eq!(Vec::from_iter(world.state.revived()), [&object]);
        assert_eq!(world.state.has_changed_back(&object), is_overwritten, "{object:?}");

        world.accepts(change);
        assert_eq!(world.state.revived().next(), None);
    }
}

/// Sends a snapshot as one chunk, and returns the command that commits it.
fn stage(world: &mut World, bytes: Vec<u8>) -> Command {
    let sha256 = Sha256::digest(&bytes).into();
    world.accepts(Command::RestoreChunk { id: id(1), seq: 0, bytes: bytes.into() });
    Command::RestoreCommit { id: id(1), chunks: 1, sha256 }
}
