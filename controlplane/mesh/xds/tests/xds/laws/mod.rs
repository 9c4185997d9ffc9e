//! Properties of the xDS session, checked with a model of Envoy. After any sequence of changes, lost connections,
//! rejections and delays, the client ends up with the latest resource set. It never has a listener or route that refers
//! to a cluster it does not have, and it receives no resource that it already has. The ledger knows which changes the
//! client has.

mod client;
mod enforcement;
mod world;

use proptest::prelude::*;
use weft_xds::session::Protocol;

use client::NackBehavior;
use enforcement::paired_steps;
use world::{Step, World, steps};

fn run(protocol: Protocol, nack_behavior: NackBehavior, steps: Vec<Step>) {
    let mut world = World::new(protocol, nack_behavior);
    for step in steps {
        world.step(step);
    }
    world.heal();
    world.assert_converged();
    world.assert_quiet_when_nothing_changes();
    world.assert_quiet_after_a_reconnect();
}

fn run_paired(nack_behavior: NackBehavior, steps: Vec<Step>) {
    let mut world = World::new(Protocol::Delta, nack_behavior);
    // Reconnect, which delivers the client's first requests: until then, the server cannot know what the client has.
    world.step(Step::Disconnect);
    for step in steps {
        world.step(step);
        world.assert_enforced_changes_are_held();
    }
    world.settle();
    world.assert_enforced_changes_are_held();
    world.assert_held_changes_are_enforced();
}

fn nack_behavior() -> impl Strategy<Value = NackBehavior> {
    (any::<bool>(), any::<bool>()).prop_map(|(names_invalid, keeps_valid)| NackBehavior { names_invalid, keeps_valid })
}

/// The client rejects a response that removes `c0`, because `c1` is invalid. Meanwhile `c0` is added again.
#[test]
fn a_cluster_whose_removal_was_rejected_is_sent_again_with_its_endpoints() {
    use Step::{ClientReceive, Offer, ServerReceive, ServerSend};
    let offer = |set: &str| Offer(set.split(' ').map(str::to_owned).collect());
    let kept = offer("cds/c0=3>eds/c0 eds/c0=1");
    let odd = offer("cds/c1=bad eds/c1=1");
    let steps = [
        ServerReceive,
        kept.clone(),
        ServerReceive,
        ServerSend,
        ClientReceive,
        ServerReceive,
        ServerSend,
        odd,
        ServerSend,
        ClientReceive,
        ServerReceive,
        ClientReceive,
        ServerReceive,
        ServerReceive,
        ServerSend,
        kept,
    ];
    for (names_invalid, keeps_valid) in [(false, false), (false, true), (true, false), (true, true)] {
        run(Protocol::Delta, NackBehavior { names_invalid, keeps_valid }, steps.to_vec());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn a_delta_client_receives_the_latest_set(nack_behavior in nack_behavior(), steps in steps()) {
        run(Protocol::Delta, nack_behavior, steps);
    }

    #[test]
    fn a_sotw_client_receives_the_latest_set(nack_behavior in nack_behavior(), steps in steps()) {
        run(Protocol::Sotw, nack_behavior, steps);
    }

    #[test]
    fn each_change_is_enforced_or_refused_in_the_end(
        protocol in prop_oneof![Just(Protocol::Delta), Just(Protocol::Sotw)],
        nack_behavior in nack_behavior(),
        steps in steps(),
    ) {
        let mut world = World::new(protocol, nack_behavior);
        steps.into_iter().for_each(|step| world.step(step));
        world.settle();
        world.assert_changes_are_decided();
    }

    #[test]
    fn a_change_counts_as_enforced_if_the_client_has_it(nack_behavior in nack_behavior(), steps in paired_steps()) {
        run_paired(nack_behavior, steps);
    }
}
