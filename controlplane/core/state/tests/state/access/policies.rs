//! ACL policies and roles, and the rules that a token gets through them.

use weft_model::Topic;
use weft_model::acl::{AclOp, AclTable, Link, Policy, Role, Rules, Token, management, read_only, service_identity};
use weft_model::feature::LEVEL;
use weft_state::Grant;

use super::support::{acl, create, identities, policy, role, secret, set_policy, set_role, token};
use crate::revoked::{EXPIRY, cluster, id};

const READ_KEY: &str = r#"key "a" { policy = "read" }"#;

#[test]
fn a_policy_needs_a_free_name_and_the_builtin_ones_cannot_change() {
    let mut world = cluster(LEVEL);
    world.accepts(set_policy(policy(1, "a"), true));
    world.accepts(set_policy(policy(2, "b"), true));

    for (refused, is_new, reason) in [
        (policy(3, "a"), true, "A Policy with Name \"a\" already exists"),
        (policy(2, "a"), false, "A policy with name \"a\" already exists"),
        (policy(3, "global-management"), true, "already exists"),
        (policy(3, "c"), false, "cannot find policy"),
        (policy(3, "c d"), true, "invalid Name"),
        (Policy { id: Policy::MANAGEMENT, ..policy(3, "c") }, false, "builtin global-management policy"),
    ] {
        world.refuses(set_policy(refused, is_new), reason);
    }
    world.refuses(acl(AclOp::PolicyDelete(Policy::READ_ONLY)), "Delete operation not permitted on the builtin");

    let names = Vec::from_iter(world.view().policies().iter().map(|stored| stored.value.name.clone()));
    assert_eq!(names, ["global-management", "builtin/global-read-only", "a", "b"]);
    assert_eq!(world.view().policy_by_name("global-management").unwrap().value.id, Policy::MANAGEMENT);
}

#[test]
fn a_renamed_or_deleted_policy_frees_its_name() {
    let links = [Link::to(id(1))];
    let mut world = cluster(LEVEL);
    world.accepts(set_policy(policy(1, "old"), true));

    for is_change in [true, false] {
        assert_eq!(world.wakes(set_policy(policy(1, "new"), false), Topic::Acl(AclTable::Policies)), is_change);
    }
    assert_eq!(world.view().policy_by_name("old"), None);
    assert_eq!(world.view().named_policies(&links), [Link { id: id(1), name: "new".into() }]);

    assert!(world.wakes(acl(AclOp::PolicyDelete(id(1))), Topic::Acl(AclTable::Policies)));
    world.accepts(set_policy(policy(2, "new"), true));
    assert_eq!(*world.view().policy_by_name("new").unwrap().value, policy(2, "new"));
    assert_eq!(world.view().named_policies(&links), []);
}

#[test]
fn a_role_needs_a_free_name_and_existing_policies() {
    let mut world = cluster(LEVEL);
    world.accepts(set_role(role(1, "a"), true));
    world.accepts(set_role(Role { identities: identities(&["web", "web"]), ..role(2, "b") }, true));

    for (refused, is_new, reason) in [
        (role(3, "a"), true, "A Role with Name \"a\" already exists"),
        (role(2, "a"), false, "A role with name \"a\" already exists"),
        (role(3, "c"), false, "cannot find role"),
        (role(3, "c d"), true, "invalid Name"),
        (
            Role { policies: vec![Link::named("nosuch")], ..role(3, "c") },
            true,
            "No such ACL policy with name \"nosuch\"",
        ),
        (Role { policies: vec![Link::to(id(9))], ..role(3, "c") }, true, "No such policy with ID"),
        (Role { identities: identities(&[""]), ..role(3, "c") }, true, "service name field on this role"),
    ] {
        world.refuses(set_role(refused, is_new), reason);
    }

    let roles = Vec::from_iter(world.view().roles().iter().map(|stored| Role::clone(&stored.value)));
    assert_eq!(roles, [role(1, "a"), Role { identities: identities(&["web"]), ..role(2, "b") }]);
}

#[test]
fn a_renamed_or_deleted_role_frees_its_name() {
    let links = [Link::to(id(1))];
    let mut world = cluster(LEVEL);
    world.accepts(set_role(role(1, "old"), true));

    for is_change in [true, false] {
        assert_eq!(world.wakes(set_role(role(1, "new"), false), Topic::Acl(AclTable::Roles)), is_change);
    }
    assert_eq!(world.view().role_by_name("old"), None);
    assert_eq!(world.view().named_roles(&links), [Link { id: id(1), name: "new".into() }]);

    assert!(world.wakes(acl(AclOp::RoleDelete(id(1))), Topic::Acl(AclTable::Roles)));
    world.accepts(set_role(role(2, "new"), true));
    assert_eq!(*world.view().role_by_name("new").unwrap().value, role(2, "new"));
    assert_eq!(world.view().named_roles(&links), []);
}

#[test]
fn a_policy_grants_its_rules_only_in_its_datacenters() {
    let mut world = cluster(LEVEL);
    let scoped = Policy { rules: READ_KEY.into(), datacenters: vec!["dc2".into()], ..policy(10, "scoped") };
    world.accepts(set_policy(scoped, true));

    for (number, linked, datacenter, rules) in [
        (1, id(10), "dc2", Rules::parse(READ_KEY).unwrap()),
        (2, id(10), "dc1", Rules::default()),
        (3, Policy::MANAGEMENT, "dc1", management()),
        (4, Policy::READ_ONLY, "dc1", read_only()),
    ] {
        world.accepts(create(Token { policies: vec![Link::to(linked)], expires: Some(EXPIRY), ..token(number) }));
        let expected = Grant { accessor: id(number.into()), expires: Some(EXPIRY), rules: Some(rules) };
        assert_eq!(world.state.grant(&secret(number), datacenter), Some(expected));
    }
}

#[test]
fn a_token_has_the_rules_of_its_role_until_they_are_deleted() {
    let mut world = cluster(LEVEL);
    let ops = Role { policies: vec![Link::named("read")], identities: identities(&["web"]), ..role(20, "ops") };
    world.accepts(set_policy(Policy { rules: READ_KEY.into(), ..policy(10, "read") }, true));
    world.accepts(set_role(ops, true));
    world.accepts(create(Token { roles: vec![Link::named("ops")], ..token(1) }));

    let mut all = service_identity("web");
    all.merge(&Rules::parse(READ_KEY).unwrap());
    assert_eq!(world.state.grant(&secret(1), "dc1").unwrap().rules, Some(all));
    assert_eq!(world.state.grant_topics(&secret(1)), [1, 10, 20].map(id).map(Topic::AclObject).into());
    assert!(world.state.grant_topics(&secret(2)).contains(&Topic::Acl(AclTable::Tokens)));

    for (deletion, left) in
        [(AclOp::PolicyDelete(id(10)), service_identity("web")), (AclOp::RoleDelete(id(20)), Rules::default())]
    {
        world.accepts(acl(deletion));
        assert_eq!(world.state.grant(&secret(1), "dc1").unwrap().rules, Some(left));
    }
}

#[test]
fn a_token_with_unreadable_rules_grants_nothing() {
    let broken = set_policy(Policy { rules: "key {".into(), ..policy(10, "broken") }, true);
    let mut oldest = cluster(0);
    oldest.refuses(broken.clone(), "Failed to parse ACL rules");
    oldest.accepts(set_policy(Policy { rules: READ_KEY.into(), ..policy(10, "read") }, true));

    let mut world = cluster(LEVEL);
    world.accepts(broken);
    world
        .accepts(create(Token { policies: vec![Link::named("global-management"), Link::named("broken")], ..token(1) }));
    assert_eq!(world.state.grant(&secret(1), "dc1").unwrap().rules, None);
}
