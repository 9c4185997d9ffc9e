//! The join tokens of machines, and the ACL tokens that a machine gets.

use weft_model::Timestamp;
use weft_model::acl::{
    GROUP_TOKENS_MAX, Grantee, GroupJoin, GroupMember, GroupToken, Machine, MachineGrant, MachineOp, MachineRequest,
    Token,
};
use weft_model::catalog::ServiceKind::{TerminatingGateway, Typical};
use weft_model::command::{Command, Target};
use weft_model::feature::{CAREFUL_RESTORES, LEVEL};
use weft_model::names::SERVERS;
use weft_model::revocation::Closes;
use weft_state::MachineJoinError;
use weft_state::holders::holder;

use super::support::{JOINED, identities, request, secret, token};
use crate::datacenters::restore;
use crate::machine_groups::group_token;
use crate::revoked::{EXPIRY, cluster, id, issue};
use crate::support::register;

#[test]
fn a_join_token_admits_one_machine_with_its_exact_name_and_services() {
    let mut world = cluster(LEVEL);
    let grant = MachineGrant { secret: secret(1), services: [("web".into(), Typical)].into(), expires: EXPIRY };
    world.accepts(MachineOp::Invite { node: "n1".into(), grant: grant.clone() });
    let with_db = MachineRequest { services: vec!["web".into(), "db".into()], ..request("n1", 1) };

    for (number, request, now, expected) in [
        (1, request("n1", 1), Timestamp(EXPIRY.0 - 1), Ok(Some(grant))),
        (1, request("n1", 1), EXPIRY, Err(MachineJoinError::Expired)),
        (2, request("n1", 1), JOINED, Err(MachineJoinError::Unknown)),
        (1, request("N1", 1), JOINED, Err(MachineJoinError::Unknown)),
        (1, request("n2", 1), JOINED, Err(MachineJoinError::Unknown)),
        (1, with_db, JOINED, Err(MachineJoinError::ServiceNotGranted("db".into()))),
    ] {
        assert_eq!(world.view().check_machine_join(&secret(number), &request, now), expected);
    }

    world.join_machine("n1", 1, &[]);
    assert!(world.view().machine_grants().is_empty());
    assert_eq!(world.view().check_machine_join(&secret(1), &request("n1", 1), JOINED), Ok(None));
    assert_eq!(world.view().check_machine_join(&secret(1), &request("n1", 2), JOINED), Err(MachineJoinError::Used));
}

#[test]
fn an_invitation_drops_the_expired_join_tokens() {
    let mut world = cluster(LEVEL);
    for (node, expires) in [("n1", 99), ("n2", 100), ("n3", 101), ("n4", 101)] {
        world.accepts(invite(node, Timestamp(expires)));
    }

    world.accepts(MachineOp::Remove("n4".into()));
    world.accepts_at(Timestamp(100), invite("n5", EXPIRY));
    assert_eq!(Vec::from_iter(world.view().machine_grants().keys().map(ToString::to_string)), ["n3", "n5"]);
}

#[test]
fn a_machine_gets_one_local_token_for_each_of_its_services() {
    let mut world = cluster(LEVEL);
    world.join_machine("n1", 1, &[("web", Typical), ("api", Typical)]);
    world.refuses(issue_token("1", "db", 2), "did not name the service db");
    world.refuses(issue_token("other", "web", 2), "the machine n1 was removed");
    world.refuses(issue_token("1", "web", 1), "already in use");

    world.accepts(issue_token("1", "web", 2));
    world.accepts_at(Timestamp(600), issue_token("1", "web", 3));

    let view = world.view();
    let expected = Token {
        description: "Service web on the machine n1".into(),
        identities: identities(&["web"]),
        local: true,
        created: Timestamp(600),
        ..token(3)
    };
    assert_eq!(*view.token(id(3)).unwrap().value, expected);
    assert_eq!(view.token(id(2)), None);
    assert_eq!([2, 3].map(|number| view.service_token(&"n1".into(), "web", &secret(number))), [None, Some(id(3))]);
}

#[test]
fn a_granted_service_extends_the_token_of_a_terminating_gateway_but_not_of_another_service() {
    let mut world = cluster(LEVEL);
    world.join_machine("n1", 1, &[("egress", TerminatingGateway), ("web", Typical)]);
    world.accepts(issue_token("1", "egress", 2));
    world.accepts(issue_token("1", "web", 3));

    world.accepts(MachineOp::Grant { to: Grantee::Machine("n1".into()), services: [("db".into(), Typical)].into() });
    assert_eq!(world.view().token(id(2)).unwrap().value.identities, identities(&["egress", "web", "db"]));
    assert_eq!(world.view().token(id(3)).unwrap().value.identities, identities(&["web"]));
    world.accepts(issue_token("1", "db", 4));
}

#[test]
fn a_restore_keeps_the_present_machines_and_drops_the_nodes_of_removed_ones() {
    for (level, has_removed_node) in [(CAREFUL_RESTORES - 1, true), (CAREFUL_RESTORES, false)] {
        let mut world = cluster(level);
        for (node, number) in [("kept", 1), ("removed", 2)] {
            world.join_machine(node, number, &[]);
            world.accepts(register(node, "web", "web"));
        }
        let snapshot = world.state.clone();

        world.accepts(MachineOp::Remove("removed".into()));
        world.accepts(Command::Deregister { node: "removed".into(), target: Target::Node });
        world.join_machine("new", 3, &[]);
        restore(&mut world, &snapshot);

        let view = world.view();
        assert_eq!([1, 2, 3].map(|number| view.token(id(number)).is_some()), [true, false, true]);
        assert_eq!(["kept", "removed"].map(|node| view.node(&node.into()).is_some()), [true, has_removed_node]);
    }
}

#[test]
fn expired_group_tokens_stay_until_their_room_is_needed() {
    let invite = |number: usize, expires| MachineOp::InviteGroup {
        id: id(number as u128),
        token: GroupToken { expires, ..group_token() },
    };
    let mut world = cluster(LEVEL);
    world.accepts(invite(0, Some(Timestamp(0))));
    for number in 1..GROUP_TOKENS_MAX {
        world.accepts(invite(number, None));
    }
    assert!(world.view().group_tokens().contains_key(&id(0)));

    world.accepts(invite(GROUP_TOKENS_MAX, None));
    assert!(!world.view().group_tokens().contains_key(&id(0)));
    world.refuses(invite(GROUP_TOKENS_MAX + 1, None), "there are 1024 group tokens already");
}

#[test]
fn a_member_of_a_group_can_take_the_name_of_an_expired_invitation() {
    let mut world = cluster(LEVEL);
    world.accepts(MachineOp::InviteGroup { id: id(0), token: group_token() });
    world.accepts(invite("web-1", JOINED));

    world.refuses(join_group(1), "the node name web-1 is in use");
    world.accepts_at(JOINED, join_group(1));
    world.accepts(join_group(2));

    let GroupToken { group, services, remove_after, .. } = group_token();
    let member = Some(GroupMember { group, token: id(0), remove_after, instance: Some(secret(1)) });
    let expected =
        Machine { root: "1".into(), joined: JOINED, services, agent_token: id(1), member, ..Machine::default() };
    assert_eq!(world.view().machines().values().next(), Some(&expected));
    assert_eq!(world.view().group_sizes(), [("web", 2)].into());
}

#[test]
fn a_retirement_closes_no_connections_and_keeps_the_node_of_a_server() {
    let mut world = cluster(LEVEL);
    world.accepts(MachineOp::InviteGroup { id: id(0), token: group_token() });
    world.accepts(join_group(1));
    world.accepts(register("web-1", SERVERS, SERVERS));
    world.accepts(issue(1, "web"));

    world.accepts(MachineOp::Retire { node: "web-1".into(), agent_token: id(1) });

    let row = world.state.revocation(holder(id(1))).unwrap();
    assert_eq!((row.subject.as_str(), row.group_token, row.closes), ("machine web-1", Some(id(0)), Closes::Nothing));
    assert_eq!(world.view().nodes().len(), 1);
}

fn invite(node: &str, expires: Timestamp) -> MachineOp {
    MachineOp::Invite { node: node.into(), grant: MachineGrant { expires, ..MachineGrant::default() } }
}

fn issue_token(root: &str, service: &str, number: u8) -> MachineOp {
    let tokens = [(service.to_owned(), (id(number.into()), secret(number)))].into();
    MachineOp::IssueTokens { node: "n1".into(), root: root.into(), tokens }
}

fn join_group(number: u8) -> MachineOp {
    MachineOp::JoinGroup(GroupJoin {
        token: id(0),
        request: request(&format!("web-{number}"), number),
        instance: Some(secret(number)),
        datacenter: "dc1".into(),
        accessor: id(number.into()),
        service_accessors: Vec::new(),
    })
}
