//! Groups of machines: whom a token admits, further services, and the end of ephemeral machines.

use std::collections::VecDeque;
use std::time::Duration;

use weft_model::acl::{
    AclOp, Admission, AuthMethod, Grantee, GroupJoin, GroupToken, JwtAdmission, MachineGrant, MachineOp,
    MachineRequest, SecretHash,
};
use weft_model::catalog::ServiceKind;
use weft_model::feature::{self, LEVEL, MACHINE_GROUPS};
use weft_model::{Command, Timestamp};
use weft_state::State;

use crate::datacenters::restore;
use crate::revoked::{cluster, id, issue, revoked_of};
use crate::support::register;
use crate::support::sessions::World;

#[test]
fn a_token_admits_only_free_names_of_its_group_up_to_its_limit() {
    let mut world = with_token(group_token());
    let of_instance = |node, number| GroupJoin { instance: Some(SecretHash([7; 32])), ..join(node, number) };
    admit(&mut world, of_instance("web-1", 1)).unwrap();
    world.run(register("WEB-old", "db", "db")).unwrap();
    let grant = MachineGrant { expires: Timestamp(i64::MAX), ..MachineGrant::default() };
    world.run(MachineOp::Invite { node: "web-invited".into(), grant }.into()).unwrap();

    let mut with_db = join("web-2", 2);
    with_db.request.services = vec!["db".to_owned()];
    for (refused, reason) in [
        (join("web-1", 2), "is in use"),
        (join("web-old", 2), "is in use"),
        (join("web-invited", 2), "is in use"),
        (join("web", 2), "node_name: expected"),
        (join("webshop-1", 2), "node_name: expected"),
        (join("web-A", 2), "node_name: expected"),
        (of_instance("web-2", 2), "has already joined as web-1"),
        (with_db, "does not name the service"),
        (GroupJoin { token: id(99), ..join("web-2", 2) }, "is unknown"),
    ] {
        let error = admit(&mut world, refused).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }

    admit(&mut world, join("web-2", 2)).unwrap();
    admit(&mut world, join("web-2", 2)).expect("a retry takes no further place");
    assert!(admit(&mut world, join("web-3", 3)).unwrap_err().contains("limit of 2"));
    assert_eq!(State::decode(&world.state.encode()).unwrap(), world.state);

    let mut expired = with_token(GroupToken { expires: Some(Timestamp(0)), ..group_token() });
    assert!(admit(&mut expired, join("web-1", 1)).unwrap_err().contains("token has expired"));
    assert!(feature::missing(&MachineOp::JoinGroup(join("web-1", 1)).into(), MACHINE_GROUPS - 1).is_some());
}

#[test]
fn a_retired_machine_may_return_and_a_removed_one_may_not() {
    let removals = [MachineOp::Remove("web-1".into()).into(), Command::Acl(Box::new(AclOp::TokenDelete(id(2))))];
    for removal in removals {
        let mut world = with_token(group_token());
        admit(&mut world, join("web-1", 1)).unwrap();
        world.run(register("web-1", "web", "web")).unwrap();
        world.run(issue(1, "web")).unwrap();

        world.run(retire()).unwrap();
        assert!(world.view().machines().is_empty() && world.view().nodes().is_empty());
        assert!(world.view().token(id(1)).is_none());
        assert_eq!(revoked_of(&world, "web"), 1);

        let mut again = GroupJoin { accessor: id(2), service_accessors: vec![id(3), id(4)], ..join("web-1", 1) };
        again.request.service_tokens =
            [("db".to_owned(), SecretHash([3; 32])), ("web".to_owned(), SecretHash([4; 32]))].into();
        admit(&mut world, again.clone()).unwrap();
        assert!(world.view().token(id(3)).is_none() && world.view().token(id(4)).is_some());

        world.run(retire()).unwrap();
        assert_eq!(world.view().machines().len(), 1, "the late command is about the former join");

        world.run(removal).unwrap();
        assert!(admit(&mut world, again).unwrap_err().contains("an operator has removed"));
    }
}

#[test]
fn a_permanent_machine_is_not_retired() {
    let mut world = with_token(GroupToken { remove_after: None, ..group_token() });
    admit(&mut world, join("web-1", 1)).unwrap();
    world.run(retire()).unwrap();
    assert_eq!(world.view().machines().len(), 1);
}

#[test]
fn a_grant_reaches_one_machine_or_the_present_and_future_ones_of_a_group() {
    let grant =
        |to, name: &str, kind| Command::from(MachineOp::Grant { to, services: [(name.to_owned(), kind)].into() });
    let mut world = with_token(group_token());
    admit(&mut world, join("web-1", 1)).unwrap();
    world.run(grant(Grantee::Machine("web-1".into()), "db", ServiceKind::Typical)).unwrap();
    world.run(grant(Grantee::Group("web".into()), "logs", ServiceKind::Typical)).unwrap();
    world.run(grant(Grantee::Group("other".into()), "pay", ServiceKind::Typical)).unwrap();
    admit(&mut world, join("web-2", 2)).unwrap();
    assert!(world.run(grant(Grantee::Group("web".into()), "db", ServiceKind::MeshGateway)).is_err());

    let services = |number| {
        let token = world.view().token(id(number)).unwrap().value;
        Vec::from_iter(token.identities.services.iter().map(|identity| identity.service.clone()))
    };
    assert_eq!(services(1), ["web", "db", "logs"]);
    assert_eq!(services(2), ["logs", "web"]);
}

#[test]
fn a_restore_undoes_no_revocation_and_a_rebuild_suspends_the_tokens() {
    let mut world = with_token(group_token());
    let snapshot = world.state.clone();
    world.run(MachineOp::RevokeGroupToken(id(0)).into()).unwrap();
    restore(&mut world, &snapshot);
    assert!(world.view().group_tokens().is_empty());

    let mut rebuilt = World { state: State::default() };
    rebuilt.run(Command::Level(LEVEL)).unwrap();
    // The second restore is one of the cluster's own snapshot.
    for _ in 0..2 {
        restore(&mut rebuilt, &snapshot);
        assert!(admit(&mut rebuilt, join("web-1", 1)).unwrap_err().contains("has suspended"));
    }

    let resume = Command::from(MachineOp::ResumeGroupToken(id(0)));
    assert!(world.run(resume.clone()).is_err());
    rebuilt.run(resume).unwrap();
    admit(&mut rebuilt, join("web-1", 1)).unwrap();
}

#[test]
fn a_token_ends_with_its_auth_method() {
    let mut world = with_token(group_token());
    let admission = Admission::Jwt(JwtAdmission { auth_method: "cloud".into(), ..JwtAdmission::default() });
    let invite = Command::from(MachineOp::InviteGroup { id: id(1), token: GroupToken { admission, ..group_token() } });
    assert!(world.run(invite.clone()).is_err());

    let method = AuthMethod { name: "cloud".into(), kind: "jwt".into(), ..AuthMethod::default() };
    world.run(Command::Acl(Box::new(AclOp::MethodSet(Box::new(method))))).unwrap();
    world.run(invite).unwrap();
    world.run(Command::Acl(Box::new(AclOp::MethodDelete("cloud".into())))).unwrap();
    assert_eq!(Vec::from_iter(world.view().group_tokens().keys().copied()), [id(0)]);
}

pub(crate) fn group_token() -> GroupToken {
    GroupToken {
        group: "web".to_owned(),
        admission: Admission::Secret(SecretHash([1; 32])),
        services: [("web".to_owned(), ServiceKind::Typical)].into(),
        created: Timestamp(0),
        expires: None,
        machines_max: 2,
        remove_after: Some(Duration::from_secs(600)),
        removed: VecDeque::new(),
        is_suspended: false,
    }
}

fn with_token(token: GroupToken) -> World {
    let mut world = cluster(LEVEL);
    world.run(MachineOp::InviteGroup { id: id(0), token }.into()).unwrap();
    world
}

fn join(node: &str, number: u8) -> GroupJoin {
    let agent_token = SecretHash([number; 32]);
    GroupJoin {
        token: id(0),
        request: MachineRequest { node: node.into(), root: number.to_string(), agent_token, ..Default::default() },
        instance: None,
        datacenter: "dc1".into(),
        accessor: id(number.into()),
        service_accessors: Vec::new(),
    }
}

fn admit(world: &mut World, join: GroupJoin) -> Result<(), String> {
    world.run(MachineOp::JoinGroup(join).into()).map(drop).map_err(|error| error.to_string())
}

fn retire() -> Command {
    MachineOp::Retire { node: "web-1".into(), agent_token: id(1) }.into()
}
