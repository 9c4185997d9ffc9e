//! Writes that are refused because a value is missing.

use weft_model::Command;
use weft_model::catalog::Node;
use weft_model::feature::{CONSUL_FORMS, LEVEL};
use weft_model::intention::DefaultPolicy;
use weft_model::registration::Registration;
use weft_state::history::{LaterChanges, RollbackError};

use crate::access::support::default_policy;
use crate::revoked::cluster;

#[test]
fn a_node_needs_a_name_and_unless_its_update_is_skipped_an_address() {
    let register = |name: &str, address: &str, skip_node_update| {
        let node = Node { name: name.into(), address: address.into(), ..Node::default() };
        Command::Register(Box::new(Registration { node, skip_node_update, ..Registration::default() }))
    };
    let mut world = cluster(CONSUL_FORMS);
    world.refuses(register("", "", false), "Must provide node");
    world.refuses(register("n1", "", false), "Must provide address");
    world.accepts(register("n1", "10.0.0.1", false));

    world.accepts(register("n2", "", true));
    cluster(CONSUL_FORMS - 1).refuses(register("n2", "", true), "Must provide address");
}

#[test]
fn the_first_default_policy_cannot_be_rolled_back() {
    let mut world = cluster(LEVEL);
    for (policy, expected) in
        [(DefaultPolicy::Deny, Err(RollbackError::NoDefaultPolicy)), (DefaultPolicy::Allow, Ok(1))]
    {
        world.accepts(default_policy(policy));

        let changes = world.state.changes_of(world.index()).unwrap();
        assert_eq!(world.state.rollback(&changes, LaterChanges::Refuse).map(|ops| ops.len()), expected);
    }
}
