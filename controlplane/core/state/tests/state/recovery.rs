//! Tests of a cluster that is rebuilt from a snapshot, and of the objects that a recovery brings back.

use uuid::Uuid;
use weft_model::acl::{AclOp, MachineGrant, MachineOp, MachineRequest, SecretHash};
use weft_model::ca::{CaRoot, CaState, Revocation};
use weft_model::catalog::Node;
use weft_model::command::Target;
use weft_model::config_entry::{ServiceIntentions, Source};
use weft_model::datacenter::{Federation, FederationOp, OtherDatacenter};
use weft_model::feature::{CAREFUL_RESTORES, RECOVERY};
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::peering::PeeringOp;
use weft_model::registration::Registration;
use weft_model::replication::{Feed, Origin};
use weft_model::{Command, Timestamp};
use weft_state::{Object, State, reconcile};

use crate::datacenters::{all_rows, replicate, restore, token};
use crate::support::sessions::World;

fn cluster(domain: &str, root: &str) -> World {
    let mut world = World { state: State::default() };
    world.run(Command::Level(RECOVERY)).unwrap();
    set_root(&mut world, domain, root);
    world
}

fn set_root(world: &mut World, domain: &str, id: &str) {
    let roots = vec![CaRoot { id: id.into(), active: true, ..CaRoot::default() }];
    let ca = Box::new(CaState { trust_domain: domain.into(), roots, ..CaState::default() });
    let expected_modify_index = world.view().ca().map_or(0, |ca| ca.modify_index);
    world.run(Command::CaUpdate { expected_modify_index, ca }).unwrap();
}

fn roots(world: &World) -> Vec<(String, bool)> {
    world.view().ca().unwrap().value.roots.iter().map(|root| (root.id.clone(), root.active)).collect()
}

fn set_place(world: &mut World, own: &str, primary: &str) {
    let federation = Federation { own: own.into(), primary: primary.into(), ..Federation::default() };
    world.run(FederationOp::Set { federation, expected: world.state.place().cloned() }.into()).unwrap();
}

fn dc2(cluster: &str, rebuilt: Option<i64>) -> Command {
    let name = "dc2".into();
    let primary = "dc1".into();
    let cluster = cluster.into();
    let rebuilt = rebuilt.map(Timestamp);
    FederationOp::Add(OtherDatacenter { name, primary, cluster, rebuilt, ..OtherDatacenter::default() }).into()
}

fn primary() -> World {
    let mut world = cluster("t.consul", "first");
    set_place(&mut world, "dc1", "dc1");
    world.run(dc2("a", None)).unwrap();
    world
}

fn allow(world: &mut World, callers: &[&str]) {
    let source = |name: &&str| Source { name: (*name).into(), action: Some(Action::Allow), ..Source::default() };
    let entry =
        ServiceIntentions { name: "db".into(), sources: callers.iter().map(source).collect(), ..Default::default() };
    world.run(Command::ConfigUpsert { entry: Box::new(entry.into()), cas: None }).unwrap();
}

fn invite(id: Uuid) -> Command {
    PeeringOp::Invite { id, name: "west".into(), meta: [].into(), secret: SecretHash([1; 32]) }.into()
}

fn allowed(source: &str) -> Object {
    Object::Intention { destination: "db".into(), peer: String::new(), source: source.into(), allows: Some(true) }
}

fn revived(world: &World) -> Vec<Object> {
    world.state.revived().cloned().collect()
}

#[test]
fn an_empty_cluster_takes_the_place_of_the_snapshots_cluster() {
    let lost = primary();
    // `connect.cluster_id` gives a new cluster the old trust domain.
    for domain in ["other.consul", "t.consul"] {
        let mut new = cluster(domain, "new");
        restore(&mut new, &lost.state);
        assert_eq!((new.state.other_members(), roots(&new)), (vec!["dc2".into()], roots(&lost)));
        assert_eq!(State::decode(&new.state.encode()).unwrap(), new.state);
        for feed in [Feed::Primary("dc2".into()), Feed::Instances(Origin::Datacenter("dc2".into()))] {
            assert!(new.state.is_catching_up(Timestamp(100)) && !new.state.is_catching_up(Timestamp(i64::MAX)));
            new.run(FederationOp::CaughtUp(feed).into()).unwrap();
        }
        assert!(!new.state.is_catching_up(Timestamp(100)));
        new.run(invite(Uuid::nil())).unwrap();
        new.run(FederationOp::CancelRebuild.into()).unwrap();
        assert!(new.view().peerings().is_empty() && !new.state.has_deleted_peering(Uuid::nil()));
    }
    let mut copy = cluster("other.consul", "new");
    let mut renamed = cluster("other.consul", "new");
    let mut alone = primary();
    restore(&mut copy, &lost.state.clone().isolated());
    set_place(&mut renamed, "test", "test");
    restore(&mut renamed, &lost.state);
    alone.run(FederationOp::Forget("dc2".into()).into()).unwrap();
    restore(&mut alone, &lost.state);
    assert!(alone.state.has_forgotten("a"));
    for world in [copy, renamed, alone] {
        assert_eq!((world.state.other_members(), world.state.rebuilt_at()), (Vec::new(), None));
    }
}

#[test]
fn a_restore_loses_the_tokens_that_its_snapshot_lacks_or_has_in_another_form() {
    let mut world = cluster("t.consul", "first");
    world.run(token(1, false)).unwrap();
    world.run(token(2, false)).unwrap();
    let own = world.state.clone();
    world.run(token(3, false)).unwrap();

    let mut other = cluster("other.consul", "other");
    for command in [token(4, false), token(2, true), token(1, false)] {
        other.run(command).unwrap();
    }

    for (snapshot, lost) in [(own, vec![0x1003]), (other.state, vec![0x1002, 0x1003])] {
        let mut restored = World { state: world.state.clone() };
        restore(&mut restored, &snapshot);
        let expected: Vec<_> = lost.into_iter().map(Uuid::from_u128).map(Object::Token).collect();
        assert_eq!(world.state.acl_losses(&restored.state, Timestamp(0)), expected);
    }
}

#[test]
fn only_a_cluster_that_was_rebuilt_later_replaces_a_known_one() {
    let mut world = primary();
    for (cluster, rebuilt, is_accepted) in
        [("b", None, false), ("b", Some(5), true), ("a", None, false), ("c", Some(4), false)]
    {
        assert_eq!(world.run(dc2(cluster, rebuilt)).is_ok(), is_accepted, "{cluster} {rebuilt:?}");
    }
}

#[test]
fn a_restored_history_has_the_newest_revisions_that_fit_into_the_log() {
    let mut lost = primary();
    for number in 0..20 {
        allow(&mut lost, &[&format!("web{number}")]);
        lost.run(Command::Mark).unwrap();
    }
    let history = |state: &State| -> Vec<_> {
        let sources =
            |past: State| Vec::from_iter(World { state: past }.view().intentions().into_iter().map(|one| one.source));
        state.revisions().map(|one| (one.at, sources(state.as_of(one.index - 1).unwrap()))).collect()
    };
    for (entries, kept) in [(0, 3), (20, 20), (60, 20)] {
        let mut new = cluster("other.consul", "new");
        (0..entries).for_each(|_| drop(new.apply(Command::Mark)));
        restore(&mut new, &lost.state);
        assert_eq!(history(&new.state), history(&lost.state)[..kept]);
        let newest = new.state.revisions().next().unwrap().index;
        assert_eq!(newest, lost.state.revisions().next().unwrap().index.min(new.index() - 1));
    }
}

#[test]
fn a_restore_keeps_the_roots_that_have_signed_since_the_snapshot() {
    let first = |active| ("first".to_owned(), active);
    let second = |active| ("second".to_owned(), active);
    for (mut world, expected) in
        [(primary(), vec![second(true)]), (cluster("t.consul", "first"), vec![first(true), second(false)])]
    {
        let snapshot = world.state.clone();
        set_root(&mut world, "t.consul", "second");
        world.run(Command::CaIssue { service: "web".into(), holder: None, until: None }).unwrap();
        restore(&mut world, &snapshot);
        assert_eq!(roots(&world), expected);
    }
}

#[test]
fn deleted_objects_that_come_back_are_listed_until_they_are_deleted_or_kept() {
    let mut world = primary();
    let accessor = Uuid::from_u128(0x1001);
    world.run(token(1, false)).unwrap();
    allow(&mut world, &["intern", "web"]);
    let mut promoted = World { state: world.state.clone() };
    world.run(Command::Acl(Box::new(AclOp::TokenDelete(accessor)))).unwrap();
    allow(&mut world, &["web"]);

    let mut restored = World { state: world.state.clone() };
    restore(&mut restored, &promoted.state);
    assert_eq!(revived(&restored), [allowed("intern"), Object::Token(accessor)]);
    allow(&mut restored, &["web"]);
    assert_eq!(revived(&restored), [Object::Token(accessor)]);
    restored.run(FederationOp::KeepRevived.into()).unwrap();
    assert!(revived(&restored).is_empty() && restored.view().token(accessor).is_some());

    // What the new primary has created has not come back.
    promoted.run(token(2, false)).unwrap();
    allow(&mut promoted, &["intern", "new", "web"]);
    set_place(&mut world, "dc1", "dc2");
    let feed = Feed::Primary("dc2".into());
    let changes = reconcile(world.state.copies(&feed), all_rows(&promoted.state));
    world.run(replicate(&world, feed, changes)).unwrap();
    assert_eq!(revived(&world), [allowed("intern"), Object::Token(accessor)]);
}

#[test]
fn a_cluster_tells_a_peering_that_it_has_deleted_from_one_that_it_never_had() {
    let mut world = cluster("t.consul", "first");
    let id = Uuid::from_u128(7);
    assert!(!State::default().has_deleted_peering(id) && !world.state.has_deleted_peering(id));
    world.run(invite(id)).unwrap();
    world.run(PeeringOp::Delete("west".into()).into()).unwrap();
    assert!(world.state.has_deleted_peering(id));
}

#[test]
fn a_restore_keeps_the_machines_and_marks_an_intention_that_had_only_changed() {
    let join = |world: &mut World, number: u8| {
        let secret = SecretHash([number; 32]);
        let agent_token = SecretHash([100 + number; 32]);
        let grant = MachineGrant { secret, expires: Timestamp(i64::MAX), ..MachineGrant::default() };
        world.run(MachineOp::Invite { node: "n1".into(), grant }.into()).unwrap();
        let request = MachineRequest { node: "n1".into(), root: number.to_string(), agent_token, ..Default::default() };
        let accessor = Uuid::from_u128(0x2000 + u128::from(number));
        world.run(MachineOp::Join { secret, request, accessor, datacenter: "dc1".into() }.into()).unwrap();
        agent_token
    };
    let mut world = primary();
    let revoked = join(&mut world, 1);
    allow(&mut world, &["web"]);
    let snapshot = world.state.clone();
    let current = join(&mut world, 2);
    let sources = vec![Source { name: "web".into(), action: Some(Action::Deny), ..Source::default() }];
    let entry = ServiceIntentions { name: "db".into(), sources, ..Default::default() };
    world.run(Command::ConfigUpsert { entry: Box::new(entry.into()), cas: None }).unwrap();
    restore(&mut world, &snapshot);
    assert_eq!([revoked, current].map(|secret| world.view().token_by_secret(&secret).is_some()), [false, true]);
    assert_eq!((revived(&world), world.state.has_changed_back(&allowed("web"))), (vec![allowed("web")], true));

    // The node of a machine that was removed after the snapshot does not return.
    world.run(Command::Level(CAREFUL_RESTORES)).unwrap();
    let node = Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() };
    world.run(Command::Register(Box::new(Registration { node, ..Registration::default() }))).unwrap();
    let snapshot = world.state.clone();
    world.run(MachineOp::Remove("n1".into()).into()).unwrap();
    world.run(Command::Deregister { node: "n1".into(), target: Target::Node }).unwrap();
    restore(&mut world, &snapshot);
    assert_eq!((world.view().nodes().len(), world.view().machines().len()), (0, 0));
}

#[test]
fn a_restore_lists_the_restrictions_that_it_undoes_and_keeps_revocations() {
    let mut world = cluster("t.consul", "first");
    world.run(Command::Level(CAREFUL_RESTORES)).unwrap();
    world.run(Command::DefaultPolicySet { policy: DefaultPolicy::Allow, cas: None }).unwrap();
    let snapshot = world.state.clone();
    world.run(Command::DefaultPolicySet { policy: DefaultPolicy::Deny, cas: None }).unwrap();
    let sources = vec![Source { name: "web".into(), action: Some(Action::Deny), ..Source::default() }];
    let entry = ServiceIntentions { name: "db".into(), sources, ..Default::default() };
    world.run(Command::ConfigUpsert { entry: Box::new(entry.into()), cas: None }).unwrap();
    let stored = world.view().ca().unwrap();
    let revocation = Revocation { services: ["web".into()].into(), subject: "m1".into(), until: Timestamp(i64::MAX) };
    let ca = Box::new(CaState { revoked: [("a".repeat(32), revocation)].into(), ..CaState::clone(&stored.value) });
    world.run(Command::CaUpdate { expected_modify_index: stored.modify_index, ca }).unwrap();

    restore(&mut world, &snapshot);
    let denial =
        Object::Intention { destination: "db".into(), peer: String::new(), source: "web".into(), allows: Some(false) };
    assert_eq!(revived(&world), [denial.clone(), Object::DefaultPolicy]);
    assert_eq!(world.view().revoked().len(), 1);
    world.run(Command::DefaultPolicySet { policy: DefaultPolicy::Deny, cas: None }).unwrap();
    assert_eq!(revived(&world), [denial]);
}
