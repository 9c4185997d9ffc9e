//! Revoked certificates: how their rows are written, travel between datacenters, and end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;
use weft_model::acl::{AclOp, AuthMethod, MachineGrant, MachineOp, MachineRequest, SecretHash, Token, TokenForm};
use weft_model::ca::{CaRoot, CaState, Revocation};
use weft_model::catalog::ServiceKind;
use weft_model::datacenter::{Federation, FederationOp};
use weft_model::feature::{LAST_RESORT, LEVEL, REVOCABLE_LEAVES};
use weft_model::peering::{PeerCluster, PeeringOp};
use weft_model::replication::{Change, Feed, Origin, Row};
use weft_model::revocation::{
    CLOCK_ERROR, Closes, Deletion, Holder, Issued, PEER_ROWS_MAX, RevocationOp, RevokedHolder, SERVICES_MAX,
};
use weft_model::{Command, Envelope, RequestId, ServiceName, Timestamp};
use weft_state::holders::{holder, holder_text};
use weft_state::{State, apply, reconcile};

use crate::datacenters::{all_rows, replicate, restore};
use crate::support::sessions::World;

/// When all leaves of these tests expire.
pub(crate) const EXPIRY: Timestamp = Timestamp(72 * 3600 * 1_000_000_000);

#[test]
fn a_deletion_always_has_room_and_its_row_ends_with_the_certificates() {
    let mut world = cluster(LEVEL);
    for number in 1..=1500 {
        issue_and_delete(&mut world, number, "web");
    }
    world.run(deletion(9999, None)).unwrap();
    assert_eq!(world.state.revocation_count(), 1500, "a token without a leaf takes no row");
    assert!(world.run(issue(1, "web")).is_err());
    assert_eq!(State::decode(&world.state.encode()).unwrap(), world.state);

    let before = world.state.clone();
    issue_and_delete(&mut world, 2000, "job");
    assert_eq!(world.state.primary_changes(&before).len(), 1);
    assert_eq!(["web", "job", "db"].map(|service| revoked_of(&world, service)), [1500, 1, 0]);

    let for_older = world.state.primary_changes_with_list(&before);
    let [Change::Set(Row::Roots(ca))] = &for_older[..] else { panic!("{for_older:?}") };
    assert!(ca.revoked.len() == Revocation::COUNT_MAX && ca.revoked.contains_key(&holder_text(id(2000))));

    world.run(issue(3000, "web")).unwrap();
    sweep(&mut world, EXPIRY);
    assert_eq!(world.state.revocation_count(), 1501);

    let later = EXPIRY.plus(2 * CLOCK_ERROR);
    assert!(world.state.has_ended_holders(later) && !world.state.has_ended_holders(EXPIRY));
    sweep(&mut world, later);
    assert_eq!((world.state.revocation_count(), world.state.holding(id(3000))), (0, None));
    assert_eq!(State::decode(&world.state.encode()).unwrap(), world.state);
}

#[test]
fn a_token_of_many_services_counts_for_all() {
    let mut world = cluster(LEVEL);
    for number in 0..2 * SERVICES_MAX {
        world.run(issue(1, &format!("job-{number}"))).unwrap();
    }
    assert_eq!(world.state.holding(id(1)).unwrap().services.len(), 1);

    world.run(deletion(1, None)).unwrap();
    assert_eq!(revoked_of(&world, "job-0"), 1);
}

#[test]
fn the_removal_of_a_machine_also_revokes_its_former_tokens() {
    let mut world = cluster(LEVEL);
    for number in [1_u8, 2] {
        let secret = SecretHash([number; 32]);
        let grant = MachineGrant { secret, expires: EXPIRY, ..MachineGrant::default() };
        world.run(MachineOp::Invite { node: "n1".into(), grant }.into()).unwrap();

        let request =
            MachineRequest { node: "n1".into(), root: number.to_string(), agent_token: secret, ..Default::default() };
        world
            .run(MachineOp::Join { secret, request, accessor: id(number.into()), datacenter: "dc1".into() }.into())
            .unwrap();
        world.run(issue(number.into(), "web")).unwrap();
    }

    assert_eq!(world.state.revocations_keeping_connections(), 1);

    let deletion = Deletion::Machine("n1".into());
    world.run(RevocationOp::Delete { deletion, closes: Closes::All, elsewhere: None }.into()).unwrap();
    assert_eq!(world.state.revocations_keeping_connections(), 0);
    assert_eq!((world.view().machines().len(), revoked_of(&world, "web")), (0, 2));
}

#[test]
fn the_revocation_of_an_agents_token_names_its_machine() {
    // Older servers apply the same entry, and name no machine.
    for (level, expected) in [(LAST_RESORT, true), (LAST_RESORT - 1, false)] {
        let mut world = cluster(level);
        let secret = SecretHash([1; 32]);
        let grant = MachineGrant { secret, expires: EXPIRY, ..MachineGrant::default() };
        world.run(MachineOp::Invite { node: "n1".into(), grant }.into()).unwrap();

        let request = MachineRequest { node: "n1".into(), root: "1".into(), agent_token: secret, ..Default::default() };
        world.run(MachineOp::Join { secret, request, accessor: id(1), datacenter: "dc1".into() }.into()).unwrap();
        world.run(issue(1, "web")).unwrap();

        world.run(deletion(1, None)).unwrap();
        assert_eq!(world.state.revocation(holder(id(1))).unwrap().is_of_machine(&"n1".into()), expected);
    }
}

#[test]
fn the_replacement_of_a_machine_revokes_the_tokens_that_it_does_not_keep() {
    let join = |world: &mut World, number: u8| {
        let secret = SecretHash([number; 32]);
        let services = ["web", "db"].map(|name| (name.to_owned(), ServiceKind::Typical)).into();
        let grant = MachineGrant { secret, services, expires: EXPIRY };
        world.run(MachineOp::Invite { node: "n1".into(), grant }.into()).unwrap();

        let request = MachineRequest {
            node: "n1".into(),
            root: number.to_string(),
            agent_token: secret,
            service_tokens: [("web".to_owned(), SecretHash([11; 32]))].into(),
            ..MachineRequest::default()
        };
        world
            .run(MachineOp::Join { secret, request, accessor: id(number.into()), datacenter: "dc1".into() }.into())
            .unwrap();
    };

    // Older servers apply the same entry, and revoke nothing.
    for (level, expected) in [(LEVEL, [0, 1]), (REVOCABLE_LEAVES, [0, 0])] {
        let mut world = cluster(level);
        join(&mut world, 1);
        for (number, service) in [(11_u8, "web"), (12, "db")] {
            let tokens = [(service.to_owned(), (id(number.into()), SecretHash([number; 32])))].into();
            world.run(MachineOp::IssueTokens { node: "n1".into(), root: "1".into(), tokens }.into()).unwrap();
            world.run(issue(number.into(), service)).unwrap();
        }

        join(&mut world, 2);
        assert_eq!(["web", "db"].map(|service| revoked_of(&world, service)), expected);
        assert_eq!(world.state.revocation_count(), expected[1]);
    }
}

#[test]
fn a_peer_at_its_limit_has_room_again_when_its_rows_end() {
    let mut world = cluster(LEVEL);
    let secret = SecretHash([1; 32]);
    let cluster = Arc::new(PeerCluster { trust_domain: "west.consul".into(), ..PeerCluster::default() });
    world.run(PeeringOp::Invite { id: id(0), name: "west".into(), meta: [].into(), secret }.into()).unwrap();
    world.run(PeeringOp::Accept { id: id(0), secret, stream: SecretHash([2; 32]), cluster }.into()).unwrap();

    let import = |world: &mut World, numbers: std::ops::Range<usize>, until: Timestamp| {
        let row = Arc::new(RevokedHolder { until, ..RevokedHolder::default() });
        let rows = numbers.map(|number| Change::Set(Row::Revocation(Holder::new(number as u128), Arc::clone(&row))));
        let command = replicate(world, Feed::Instances(Origin::Peer("west".into())), rows.collect());
        world.run(command).is_ok()
    };
    let later = EXPIRY.plus(CLOCK_ERROR);
    assert!(import(&mut world, 0..2, EXPIRY) && import(&mut world, 2..PEER_ROWS_MAX, later));
    assert!(!import(&mut world, PEER_ROWS_MAX..PEER_ROWS_MAX + 2, later));
    assert_eq!(world.state.revocation_count_of_peer("west"), PEER_ROWS_MAX);

    sweep(&mut world, EXPIRY);
    assert!(import(&mut world, PEER_ROWS_MAX..PEER_ROWS_MAX + 2, later));
}

#[test]
fn the_deletion_of_an_auth_method_revokes_the_tokens_of_its_logins() {
    let mut world = cluster(LEVEL);
    for (number, name) in [(1_u8, "ci"), (2, "people")] {
        let method = Box::new(AuthMethod { name: name.into(), kind: "jwt".into(), ..AuthMethod::default() });
        let secret = SecretHash([number; 32]);
        let token =
            Box::new(Token { accessor: id(number.into()), secret, auth_method: name.into(), ..Token::default() });
        for op in [AclOp::MethodSet(method), AclOp::TokenSet { token, form: TokenForm::Create }] {
            world.run(Command::Acl(Box::new(op))).unwrap();
        }
        world.run(issue(number.into(), "web")).unwrap();
    }

    let deletion = Deletion::AuthMethod("ci".into());
    world.run(RevocationOp::Delete { deletion, closes: Closes::Nothing, elsewhere: None }.into()).unwrap();
    assert_eq!([1, 2].map(|number| world.state.is_revoked(holder(id(number)))), [true, false]);
}

#[test]
fn a_row_ends_with_its_roots() {
    let mut world = cluster(LEVEL);
    issue_and_delete(&mut world, 1, "web");
    change_ca(&mut world, |ca| ca.roots.push(root("second")));
    issue_and_delete(&mut world, 2, "web");

    change_ca(&mut world, |ca| {
        ca.roots.remove(0);
        ca.revoked.insert("first".into(), Revocation { until: EXPIRY, ..Revocation::default() });
    });
    sweep(&mut world, Timestamp(0).plus(Duration::from_secs(120)));
    assert_eq!([1, 2].map(|number| world.state.is_revoked(holder(id(number)))), [false, true]);
}

#[test]
fn the_released_list_becomes_rows_and_a_restore_undoes_none() {
    let mut world = cluster(REVOCABLE_LEAVES);
    let empty = world.state.clone();
    let listed = Revocation { services: ["web".into()].into(), subject: "machine m1".into(), until: EXPIRY };
    change_ca(&mut world, |ca| ca.revoked = [(holder_text(id(1)), listed)].into());
    let released = world.state.clone();
    assert_eq!((revoked_of(&world, "web"), world.state.revocation_count()), (1, 0));

    world.run(Command::Level(LEVEL)).unwrap();
    assert!(world.view().revoked().is_empty());
    assert_eq!(world.state.revocation_list(usize::MAX), released.revocation_list(usize::MAX));

    issue_and_delete(&mut world, 2, "web");
    restore(&mut world, &empty);
    assert_eq!(revoked_of(&world, "web"), 2);

    for (snapshot, count) in [(&released, 1), (&world.state, 2)] {
        let mut new = cluster(LEVEL);
        restore(&mut new, snapshot);
        assert_eq!(revoked_of(&new, "web"), count);
    }
}

#[test]
fn a_secondary_adds_its_own_leaves_and_delivers_what_its_primary_lacks() {
    let mut primary = member("dc1");
    let mut secondary = member("dc2");
    secondary.run(issue(1, "web")).unwrap();
    primary.run(deletion(1, Some(Issued::default()))).unwrap();
    assert_eq!(revoked_of(&primary, "web"), 0);

    // The second primary has lost its data.
    for mut primary in [primary, member("dc1")] {
        copy(&primary, &mut secondary);
        assert_eq!(revoked_of(&secondary, "web"), 1);

        let rows = secondary.state.undelivered_revocations().map(|(holder, row, _)| (holder, Arc::new(row.clone())));
        primary.run(RevocationOp::Merge(rows.collect()).into()).unwrap();
        assert_eq!(revoked_of(&primary, "web"), 1);

        copy(&primary, &mut secondary);
        assert_eq!(secondary.state.undelivered_revocations().count(), 0);
    }
}

pub(crate) fn cluster(level: u32) -> World {
    let mut world = World { state: State::default() };
    world.run(Command::Level(level)).unwrap();
    let ca = Box::new(CaState { trust_domain: "t.consul".into(), roots: vec![root("first")], ..CaState::default() });
    world.run(Command::CaUpdate { expected_modify_index: 0, ca }).unwrap();
    world
}

pub(crate) fn member(own: &str) -> World {
    let mut world = cluster(LEVEL);
    let federation = Federation { own: own.into(), primary: "dc1".into(), ..Federation::default() };
    world.run(FederationOp::Set { federation, expected: None }.into()).unwrap();
    world
}

fn copy(primary: &World, secondary: &mut World) {
    let feed = Feed::Primary("dc1".into());
    let changes = reconcile(secondary.state.copies(&feed), all_rows(&primary.state));
    let command = replicate(secondary, feed, changes);
    secondary.run(command).unwrap();
}

pub(crate) fn root(id: &str) -> CaRoot {
    CaRoot { id: id.into(), active: true, ..CaRoot::default() }
}

pub(crate) fn change_ca(world: &mut World, change: impl FnOnce(&mut CaState)) {
    let stored = world.view().ca().unwrap();
    let mut ca = CaState::clone(&stored.value);
    change(&mut ca);
    world.run(Command::CaUpdate { expected_modify_index: stored.modify_index, ca: Box::new(ca) }).unwrap();
}

pub(crate) fn id(number: u128) -> Uuid {
    Uuid::from_u128(0x1000 + number)
}

pub(crate) fn issue(token: u128, service: &str) -> Command {
    Command::CaIssue { service: service.into(), holder: Some(id(token)), until: Some(EXPIRY) }
}

fn deletion(token: u128, elsewhere: Option<Issued>) -> Command {
    RevocationOp::Delete { deletion: Deletion::Token(id(token)), closes: Closes::Nothing, elsewhere }.into()
}

fn issue_and_delete(world: &mut World, token: u128, service: &str) {
    world.run(issue(token, service)).unwrap();
    world.run(deletion(token, None)).unwrap();
}

fn sweep(world: &mut World, at: Timestamp) {
    let index = world.index() + 1;
    let envelope = Envelope::new(RequestId { origin: 1, sequence: index }, index, at, RevocationOp::Sweep.into());
    world.state = apply(&world.state, index, &envelope).state;
}

pub(crate) fn revoked_of(world: &World, service: &str) -> usize {
    let service = ServiceName::from(service);
    world.view().revoked_holders(&BTreeSet::from([&service])).into_values().flatten().count()
}
