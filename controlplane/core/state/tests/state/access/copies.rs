//! A secondary datacenter's copies of the primary's ACL objects.

use weft_model::acl::{AclOp, Token};
use weft_model::datacenter::{Federation, FederationOp};
use weft_model::feature::LEVEL;
use weft_model::replication::Row;

use super::support::{acl, create, indexed, method, policy, role, secret, set_method, set_policy, set_role, token};
use crate::datacenters::restore;
use crate::revoked::{cluster, id, member};
use crate::support::sessions::World;

#[test]
fn copied_policies_and_roles_can_swap_their_names() {
    let mut world = member("dc2");
    for (number, name) in [(1, "a"), (2, "b"), (1, "b"), (2, "a")] {
        world.copies([Row::Policy(indexed(policy(number, name))), Row::Role(indexed(role(number, name)))]);
    }

    for (number, name) in [(1, "b"), (2, "a")] {
        assert_eq!(world.view().policy_by_name(name), Some(indexed(policy(number, name))));
        assert_eq!(world.view().role_by_name(name), Some(indexed(role(number, name))));
    }
}

#[test]
fn the_first_copy_sets_aside_only_the_policies_and_roles_that_differ() {
    for (name, set_aside) in [("own", 0), ("other", 2)] {
        let mut world = cluster(LEVEL);
        world.accepts(set_policy(policy(1, "own"), true));
        world.accepts(set_role(role(2, "own"), true));
        let federation = Federation { own: "dc2".into(), primary: "dc1".into(), ..Federation::default() };
        world.accepts(FederationOp::Set { federation, expected: None });

        world.copies([Row::Policy(indexed(policy(1, name))), Row::Role(indexed(role(2, name)))]);
        assert_eq!(world.view().set_aside().len(), set_aside);
    }
}

#[test]
fn a_copied_token_replaces_those_with_its_accessor_id_or_secret() {
    let mut world = member("dc2");
    for number in [1, 2] {
        world.accepts(create(Token { local: true, ..token(number) }));
    }

    let copy = indexed(Token { secret: secret(2), ..token(1) });
    world.copies([Row::Token(copy.clone())]);

    assert_eq!(world.view().tokens().len(), 1);
    assert_eq!(world.view().token_by_secret(&secret(1)), None);
    assert_eq!(world.view().token_by_secret(&secret(2)), Some(copy));
}

#[test]
fn the_first_copied_token_other_than_the_anonymous_one_counts_as_the_bootstrap() {
    let bootstrap = acl(AclOp::Bootstrap { token: Box::new(token(5)), reset: 0 });
    let heir_of = |secondary: &World| {
        let mut heir = World::at_level(LEVEL);
        restore(&mut heir, &secondary.state.clone().isolated());
        heir
    };

    let mut secondary = member("dc2");
    secondary.copies([Row::Token(indexed(Token { accessor: Token::ANONYMOUS, ..token(9) }))]);
    heir_of(&secondary).accepts(bootstrap.clone());

    secondary.copies([Row::Token(indexed(token(1)))]);
    let index = secondary.index();
    secondary.copies([Row::Token(indexed(token(2)))]);
    heir_of(&secondary).refuses(bootstrap, &format!("no longer allowed (reset index: {index})"));
}

#[test]
fn a_copied_token_outlasts_a_local_auth_method_of_the_same_name() {
    let mut world = member("dc2");
    world.accepts(set_method(method("ci")));
    world.accepts(create(Token { auth_method: "ci".into(), local: true, ..token(1) }));
    world.copies([Row::Token(indexed(Token { auth_method: "ci".into(), ..token(2) }))]);

    world.accepts(acl(AclOp::MethodDelete("ci".into())));
    assert_eq!([1, 2].map(|number| world.view().token(id(number)).is_some()), [false, true]);
}
