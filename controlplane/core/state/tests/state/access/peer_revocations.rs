//! The revocations that a cluster imports from its peers.

use std::sync::Arc;

use serde_json::json;
use weft_model::feature::LEVEL;
use weft_model::peering::{PeerCluster, PeeringOp};
use weft_model::replication::{Change, Feed, Origin, Row};
use weft_model::revocation::{CLOCK_ERROR, Closes, Holder, RevocationOp, RevokedHolder};
use weft_model::{Command, Timestamp};
use weft_state::revoked::PEER_REVOCATIONS;

use super::revocation_rows::{just_closed, row};
use super::support::{entry, west};
use crate::datacenters::{replicate, restore};
use crate::revoked::{EXPIRY, cluster};
use crate::support::register;
use crate::support::sessions::World;

#[test]
fn a_peers_row_only_grows_and_keeps_no_details() {
    let mut world = peered();
    for (until, closes, is_news) in [
        (1, Closes::All, false),
        (100, Closes::Nothing, true),
        (100, Closes::Nothing, false),
        (99, Closes::Tcp, true),
        (101, Closes::Nothing, true),
        (100, Closes::Nothing, false),
    ] {
        let command = import(&world, revocation(1, Timestamp(until), closes));
        assert_eq!(world.wakes(command, PEER_REVOCATIONS), is_news, "{until} {closes:?}");
    }

    let expected = RevokedHolder { until: Timestamp(101), closes: Closes::Tcp, ..RevokedHolder::default() };
    assert_eq!(Vec::from_iter(world.view().revoked_by_peer("west")), [(Holder::new(1), Arc::new(expected))]);
    assert!(world.view().revoked_by_peer("east").is_empty());
    assert!(!world.state.is_revoked(Holder::new(1)), "a peer revokes no certificate of this mesh");
}

#[test]
fn a_peers_revocation_closes_connections_only_at_the_services_exported_to_it() {
    let described = Row::Peer(Arc::new(PeerCluster { revoked: [Holder::new(1).to_string()].into(), ..west() }));
    for (row, closes) in [
        (revocation(1, EXPIRY, Closes::Nothing), Closes::Nothing),
        (revocation(1, EXPIRY, Closes::Tcp), Closes::Tcp),
        (revocation(1, EXPIRY, Closes::All), Closes::All),
        (described, Closes::All),
    ] {
        let mut world = peered();
        world.accepts(register("n1", "api", "api"));
        world.accepts(register("n1", "db", "db"));
        let services = json!([{ "Name": "api", "Consumers": [{ "Peer": "west" }] }]);
        world.accepts(entry(json!({ "Kind": "exported-services", "Name": "default", "Services": services })));

        world.accepts(import(&world, row));
        assert_eq!(["api", "db"].map(|service| just_closed(&world, service)), [closes, Closes::Nothing]);
        assert!(world.view().revoked_by_peer("west").contains_key(&Holder::new(1)));
    }
}

#[test]
fn a_peers_rows_end_with_their_certificates_or_with_the_peering() {
    let mut world = peered();
    world.accepts(import(&world, revocation(1, EXPIRY, Closes::Nothing)));
    world.accepts(import(&world, revocation(2, Timestamp(EXPIRY.0 + 1), Closes::Nothing)));
    world.accepts(import(&world, Row::RevokedThrough(42)));
    assert_eq!(progress(&world), (2, 42));
    assert!(world.state.has_ended_holders(EXPIRY.plus(CLOCK_ERROR)));

    world.accepts_at(EXPIRY, RevocationOp::Sweep);
    assert_eq!(progress(&world), (1, 42));

    assert!(world.wakes(PeeringOp::Delete("west".into()), PEER_REVOCATIONS));
    assert_eq!(progress(&world), (0, 0));
}

#[test]
fn only_a_rebuilt_cluster_takes_a_peers_rows_from_a_snapshot() {
    let mut world = peered();
    world.accepts(import(&world, revocation(1, EXPIRY, Closes::Nothing)));
    world.accepts(import(&world, Row::RevokedThrough(42)));
    let snapshot = world.state.clone();

    let mut rebuilt = World::at_level(LEVEL);
    restore(&mut rebuilt, &snapshot);
    assert_eq!(progress(&rebuilt), (1, 42));

    world.accepts(import(&world, revocation(2, EXPIRY, Closes::Nothing)));
    restore(&mut world, &snapshot);
    assert_eq!(progress(&world), (2, 42));

    world.accepts(PeeringOp::Delete("west".into()));
    restore(&mut world, &snapshot);
    assert_eq!(progress(&world), (0, 0));
}

fn peered() -> World {
    let mut world = cluster(LEVEL);
    world.peer_with_west();
    world
}

fn revocation(number: u128, until: Timestamp, closes: Closes) -> Row {
    Row::Revocation(Holder::new(number), Arc::new(RevokedHolder { until, closes, ..row(&["web"]) }))
}

fn import(world: &World, row: Row) -> Command {
    replicate(world, Feed::Instances(Origin::Peer("west".into())), vec![Change::Set(row)])
}

fn progress(world: &World) -> (usize, u64) {
    (world.state.revocation_count_of_peer("west"), world.state.revoked_through("west"))
}
