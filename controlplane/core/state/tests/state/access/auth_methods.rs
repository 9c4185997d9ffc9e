//! Auth methods, their binding rules, and the tokens of their logins.

use weft_model::acl::{AclOp, AclTable, AuthMethod, Identities, Link, NodeIdentity, TemplatedPolicy, Token, TokenForm};
use weft_model::feature::LEVEL;
use weft_model::{ApplyError, Command, Topic};

use super::support::{acl, identities, method, policy, role, rule, set_method, set_policy, set_role, set_rule, token};
use crate::revoked::{cluster, id};
use crate::support::sessions::World;

#[test]
fn an_auth_method_keeps_its_type() {
    let mut world = with_methods();
    world.refuses(set_method(AuthMethod { kind: "kubernetes".into(), ..method("ci") }), "is immutable");
    world.refuses(set_method(AuthMethod { kind: String::new(), ..method("new") }), "Type should be one of");

    let described = AuthMethod { description: "builds".into(), ..method("ci") };
    let without_type = AuthMethod { kind: String::new(), ..described.clone() };
    assert!(world.wakes(set_method(without_type), Topic::Acl(AclTable::Methods)));
    assert_eq!(*world.view().auth_method("ci").unwrap().value, described);
    assert!(!world.wakes(set_method(described), Topic::Acl(AclTable::Methods)));
}

#[test]
fn resealing_needs_the_modify_index_and_keeps_it() {
    let mut world = with_methods();
    let index = world.view().auth_method("ci").unwrap().modify_index;
    let mut sealed = method("ci");
    sealed.config.insert("Secret".into(), "sealed".into());
    let reseal =
        |expected_modify_index| acl(AclOp::MethodReseal { method: Box::new(sealed.clone()), expected_modify_index });

    assert_eq!(world.run(reseal(index - 1)), Err(ApplyError::Stale));
    assert!(!world.wakes(reseal(index), Topic::Acl(AclTable::Methods)));

    let stored = world.view().auth_method("ci").unwrap();
    assert_eq!((&*stored.value, stored.modify_index), (&sealed, index));
}

#[test]
fn a_binding_rule_stays_with_its_auth_method() {
    let mut world = with_methods();
    world.accepts(set_rule(rule(1, "ci", "web"), true));

    for (refused, is_new, reason) in [
        (rule(2, "ci", "web"), false, "cannot find binding rule"),
        (rule(2, "nosuch", "web"), true, "cannot find auth method with name \"nosuch\""),
        (rule(2, "", "web"), true, "no AuthMethod is set"),
        (rule(1, "people", "web"), false, "the AuthMethod field of an Binding Rule is immutable"),
    ] {
        world.refuses(set_rule(refused, is_new), reason);
    }

    for (method, service) in [("ci", "api"), ("", "db")] {
        assert!(world.wakes(set_rule(rule(1, method, service), false), Topic::Acl(AclTable::Rules)));
        assert_eq!(*world.view().binding_rule(id(1)).unwrap().value, rule(1, "ci", service));
    }

    assert!(world.wakes(acl(AclOp::RuleDelete(id(1))), Topic::Acl(AclTable::Rules)));
    assert_eq!(world.view().binding_rule(id(1)), None);
}

#[test]
fn the_deletion_of_an_auth_method_removes_only_its_rules_and_tokens() {
    let mut world = with_methods();
    for (number, name) in [(1_u8, "ci"), (2, "people")] {
        world.accepts(set_rule(rule(number.into(), name, "web"), true));
        world.accepts(login(name, Token { identities: identities(&["web"]), ..token(number) }));
    }

    world.accepts(acl(AclOp::MethodDelete("ci".into())));

    let view = world.view();
    assert_eq!(view.auth_methods(), [view.auth_method("people").unwrap()]);
    assert_eq!(view.binding_rules(), [view.binding_rule(id(2)).unwrap()]);
    assert_eq!(view.tokens(), [view.token(id(2)).unwrap()]);
}

#[test]
fn a_login_needs_an_identity_or_an_existing_role_or_policy() {
    let mut world = with_methods();
    world.accepts(set_policy(policy(10, "read"), true));
    world.accepts(set_role(role(20, "ops"), true));
    let nodes = vec![NodeIdentity { node: "n1".into(), datacenter: "dc1".into() }];
    let templates = vec![TemplatedPolicy { template: "builtin/dns".into(), ..TemplatedPolicy::default() }];

    let unbound = Token { roles: vec![Link::named("nosuch")], policies: vec![Link::named("nosuch")], ..token(1) };
    world.refuses(login("ci", unbound), "Permission denied");
    world.refuses(login("ci", Token { identities: identities(&["a b"]), ..token(1) }), "has an invalid name");

    for bound in [
        Token { policies: vec![Link::named("nosuch"), Link::named("read")], ..token(1) },
        Token { roles: vec![Link::named("nosuch"), Link::named("ops")], ..token(2) },
        Token { identities: identities(&["web"]), ..token(3) },
        Token { identities: Identities { nodes, ..Identities::default() }, ..token(4) },
        Token { identities: Identities { templates, ..Identities::default() }, ..token(5) },
    ] {
        world.refuses(login("nosuch", bound.clone()), "ACL not found");
        world.accepts(login("ci", bound.clone()));
        world.refuses(login("ci", bound), "already in use");
    }
    assert_eq!(world.view().token(id(1)).unwrap().value.policies, [Link::to(id(10))]);
    assert_eq!(world.view().token(id(2)).unwrap().value.roles, [Link::to(id(20))]);
}

fn with_methods() -> World {
    let mut world = cluster(LEVEL);
    world.accepts(set_method(method("ci")));
    world.accepts(set_method(method("people")));
    world
}

fn login(method: &str, token: Token) -> Command {
    acl(AclOp::TokenSet { token: Box::new(Token { auth_method: method.into(), ..token }), form: TokenForm::Login })
}
