//! ACL tokens: bootstrap, creation, updates and expiry.

use std::time::Duration;

use uuid::Uuid;
use weft_model::acl::{AclOp, AclTable, Link, Policy, SecretHash, Token, TokenForm};
use weft_model::feature::{LEVEL, NAMESPACES};
use weft_model::{Command, Timestamp, Topic};

use super::support::{acl, create, identities, policy, role, secret, set_policy, set_role, token};
use crate::revoked::{EXPIRY, cluster, id, member};
use crate::support::sessions::World;

#[test]
fn a_second_bootstrap_needs_the_reset_index() {
    let bootstrap = |number, reset| acl(AclOp::Bootstrap { token: Box::new(token(number)), reset });
    let mut world = cluster(LEVEL);
    assert!(world.state.awaits_acl_bootstrap());
    assert!(!member("dc2").state.awaits_acl_bootstrap());

    world.accepts(bootstrap(1, 0));
    let index = world.index();
    assert!(!world.state.awaits_acl_bootstrap());
    assert_eq!(stored(&world, 1), Some(management(1)));

    for reset in [0, index - 1, index + 1] {
        world.refuses(bootstrap(2, reset), &format!("ACL bootstrap no longer allowed (reset index: {index})"));
    }
    world.refuses(bootstrap(1, index), "AccessorID is already in use");
    world.accepts(bootstrap(2, index));
    world.refuses(bootstrap(3, index), "ACL bootstrap no longer allowed");
}

#[test]
fn the_initial_management_token_does_not_return_after_its_deletion() {
    let mut world = cluster(LEVEL);
    world.accepts(establish());
    assert_eq!(stored(&world, 1), Some(management(1)));

    world.accepts(acl(AclOp::TokenDelete(id(1))));
    world.accepts(establish());
    assert_eq!(stored(&world, 1), None);
    assert_eq!(world.state.grant(&secret(1), "dc1"), None);
}

#[test]
fn the_initial_management_token_takes_over_no_existing_token() {
    for existing in [Token { secret: secret(2), ..token(1) }, Token { secret: secret(1), ..token(2) }] {
        let mut world = cluster(LEVEL);
        world.accepts(create(existing.clone()));
        world.accepts(establish());

        assert_eq!(*world.view().token_by_secret(&existing.secret).unwrap().value, existing);
        assert_eq!(world.view().tokens().len(), 2);
    }
}

#[test]
fn the_anonymous_token_keeps_its_policies_and_cannot_be_deleted() {
    let mut world = cluster(LEVEL);
    let reader = Token { policies: vec![Link::to(Policy::READ_ONLY)], ..anonymous() };
    world.accepts(establish());
    world.accepts(update(reader.clone()));

    world.accepts(establish());
    world.refuses(acl(AclOp::TokenDelete(Token::ANONYMOUS)), "not permitted on the anonymous token");
    assert_eq!(*world.view().token(Token::ANONYMOUS).unwrap().value, reader);
}

#[test]
fn a_new_token_needs_unused_ids_and_valid_fields() {
    let mut world = cluster(LEVEL);
    world.accepts(create(token(1)));
    let mut scoped = Token { identities: identities(&["web"]), ..token(2) };
    scoped.identities.services[0].datacenters.push("dc2".into());

    for (refused, reason) in [
        (Token { accessor: id(1), ..token(2) }, "AccessorID is already in use"),
        (Token { secret: secret(1), ..token(2) }, "SecretID is already in use"),
        (Token { accessor: Uuid::from_u128(0xff), ..token(2) }, "\"00000000-0000-0000-0000-0000000000\" are reserved"),
        (Token { expires: Some(Timestamp(1)), ..token(2) }, "ExpirationTime cannot be less than"),
        (Token { policies: vec![Link::named("nosuch")], ..token(2) }, "No such ACL policy with name \"nosuch\""),
        (Token { policies: vec![Link::to(id(9))], ..token(2) }, "No such ACL policy with ID"),
        (Token { roles: vec![Link::named("nosuch")], ..token(2) }, "No such ACL role with name \"nosuch\""),
        (Token { roles: vec![Link::to(id(9))], ..token(2) }, "No such ACL role with ID"),
        (Token { local: true, ..scoped.clone() }, "cannot specify a list of datacenters on a local token"),
    ] {
        world.refuses(create(refused), reason);
    }
    world.accepts(create(scoped));
}

#[test]
fn links_are_stored_by_id_and_without_duplicates() {
    let mut world = cluster(LEVEL);
    world.accepts(set_policy(policy(10, "read"), true));
    world.accepts(set_role(role(20, "ops"), true));

    let policies = vec![Link::named("read"), Link::named("global-management"), Link::to(id(10))];
    let roles = vec![Link::to(id(20)), Link::named("ops")];
    world.accepts(create(Token { policies, roles, identities: identities(&["web", "web"]), ..token(1) }));

    let stored = stored(&world, 1).unwrap();
    assert_eq!(stored.policies, [id(10), Policy::MANAGEMENT].map(Link::to));
    assert_eq!(stored.roles, [Link::to(id(20))]);
    assert_eq!(stored.identities, identities(&["web"]));
}

#[test]
fn an_identity_in_a_namespace_needs_its_feature_level() {
    let command = create(Token { identities: identities(&["shop/web"]), ..token(1) });
    cluster(NAMESPACES).accepts(command.clone());

    let mut older = cluster(NAMESPACES - 1);
    older.refuses(command, "needs a higher feature level");
    older.accepts(create(Token { identities: identities(&["web"]), ..token(1) }));
}

#[test]
fn an_update_keeps_the_fields_that_it_cannot_change() {
    let mut world = cluster(LEVEL);
    world.accepts(create(of_login()));

    world.accepts(update(Token { secret: SecretHash::default(), description: "new".into(), ..token(1) }));
    assert_eq!(stored(&world, 1), Some(Token { description: "new".into(), policies: Vec::new(), ..of_login() }));

    let resealed = Token { sealed_secret: "other".into(), ..of_login() };
    assert!(world.wakes(update(resealed.clone()), Topic::Acl(AclTable::Tokens)));
    assert_eq!(world.state.acl_changed_at(), world.index());
    assert!(!world.wakes(update(resealed.clone()), Topic::Acl(AclTable::Tokens)));
    assert_eq!(stored(&world, 1), Some(resealed));
}

#[test]
fn an_update_of_a_fixed_field_or_an_expired_token_is_refused() {
    let mut world = cluster(LEVEL);
    world.accepts(create(of_login()));

    for (refused, reason) in [
        (token(2), "Cannot find token"),
        (Token { secret: secret(2), ..of_login() }, "Changing a tokens SecretID is not permitted"),
        (Token { local: true, ..of_login() }, "cannot toggle local mode"),
        (Token { auth_method: "other".into(), ..of_login() }, "Cannot change AuthMethod"),
        (Token { expires: Some(Timestamp(i64::MAX)), ..of_login() }, "Cannot change expiration time"),
    ] {
        world.refuses(update(refused), reason);
    }

    world.accepts_at(Timestamp(EXPIRY.0 - 1), update(of_login()));
    let error = world.state.after(update(of_login()), EXPIRY).reply.unwrap_err();
    assert!(error.to_string().contains("Cannot find token"), "{error}");
}

#[test]
fn tokens_are_reaped_from_their_expiration_time_on() {
    let mut world = cluster(LEVEL);
    let later = EXPIRY.plus(Duration::from_secs(1));
    for (number, expires) in [(1, Some(later)), (2, Some(EXPIRY)), (3, Some(EXPIRY)), (4, None)] {
        world.accepts(create(Token { expires, ..token(number) }));
    }

    for (now, left, next) in [(Timestamp(EXPIRY.0 - 1), 4, Some(EXPIRY)), (EXPIRY, 2, Some(later)), (later, 1, None)] {
        world.accepts_at(now, acl(AclOp::TokenReap));
        assert_eq!((world.view().tokens().len(), world.state.first_expiry()), (left, next));
    }
}

#[test]
fn resealing_skips_a_token_that_has_changed_meanwhile() {
    let mut world = cluster(LEVEL);
    world.accepts(create(token(1)));
    let index = world.index();
    world.accepts(create(token(2)));

    world.accepts(acl(AclOp::TokensReseal([1, 2, 3].map(|number| (id(number), index, "new".to_owned())).into())));
    assert_eq!(stored(&world, 1), Some(Token { sealed_secret: "new".into(), ..token(1) }));
    assert_eq!(stored(&world, 2), Some(token(2)));
}

fn stored(world: &World, number: u128) -> Option<Token> {
    world.view().token(id(number)).map(|stored| Token::clone(&stored.value))
}

fn management(number: u8) -> Token {
    Token { policies: vec![Link::to(Policy::MANAGEMENT)], ..token(number) }
}

fn anonymous() -> Token {
    Token { accessor: Token::ANONYMOUS, ..token(9) }
}

fn of_login() -> Token {
    Token {
        sealed_secret: "sealed".into(),
        auth_method: "sso".into(),
        person: "dana".into(),
        expires: Some(EXPIRY),
        created: Timestamp(7),
        ..management(1)
    }
}

fn establish() -> Command {
    acl(AclOp::Establish { anonymous: Box::new(anonymous()), initial: Some(Box::new(token(1))) })
}

fn update(token: Token) -> Command {
    acl(AclOp::TokenSet { token: Box::new(token), form: TokenForm::Update })
}
