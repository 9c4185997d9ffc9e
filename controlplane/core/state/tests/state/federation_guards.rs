//! The steps of a federation or a peering that a cluster refuses.

use std::sync::Arc;
use std::time::Duration;

use weft_model::datacenter::{DetachOp, FederationOp, JOIN_TOKENS_MAX, JoinGrant, OtherDatacenter};
use weft_model::feature::LEVEL;
use weft_model::intention::DefaultPolicy;
use weft_model::peering::{Dialer, PeeringOp};
use weft_model::replication::{Change, Feed, Row, RowKey};
use weft_model::retirement::{DomainChange, Retirement};
use weft_model::txn::ConfigOp;
use weft_model::{ApplyError, Timestamp, TxnOp};
use weft_state::{DetachError, JoinTokenFault, PromotionError};

use crate::access::support::{accept_west, create, invite_west, secret, token, west};
use crate::datacenters::replicate;
use crate::revoked::{EXPIRY, change_ca, cluster, id, member};

#[test]
fn the_number_of_unused_join_tokens_is_limited() {
    let invite = |number| FederationOp::Invite {
        secret: secret(number),
        grant: JoinGrant { datacenter: "dc2".into(), expires: EXPIRY, used_by: None },
    };
    let limit = u8::try_from(JOIN_TOKENS_MAX).unwrap();
    let mut world = member("dc1");
    for number in 0..limit {
        world.accepts(invite(number));
    }

    world.refuses(invite(limit), "100 unused join tokens already");
    let check = |number| world.state.check_join_token(&secret(number), &"dc2".into(), Timestamp(0));
    assert_eq!(check(0), Ok(()));
    assert_eq!(check(limit).unwrap_err().fault, JoinTokenFault::Unknown);

    world.accepts_at(EXPIRY, invite(limit));
}

#[test]
fn a_secondary_needs_the_primarys_roots_to_be_promoted_or_detached() {
    let mut world = member("dc2");
    assert_eq!(world.state.check_promotion(), Err(PromotionError::IncompleteCopy { primary: "dc1".into() }));
    assert_eq!(world.state.check_detachment(), Err(DetachError::IncompleteCopy("dc1".into())));

    let roots = world.view().ca().unwrap().value;
    world.copies([Row::Roots(roots)]);
    assert_eq!(world.state.check_promotion().ok(), world.state.place());
    assert_eq!(world.state.check_detachment(), Ok(&"dc1".into()));
}

#[test]
fn only_the_primary_releases_a_secondary_which_takes_tokens_along_only_once() {
    let release = |number| {
        let tokens = [id(number)].into();
        FederationOp::Detach(Box::new(DetachOp::Release { secondary: "dc2".into(), tokens, drain: Duration::ZERO }))
    };
    let mut secondary = member("dc3");
    secondary.accepts(add_secondary("dc2", "dc1"));
    secondary.refuses(release(1), "the primary of the federation is changing");

    let mut world = member("dc1");
    world.accepts(add_secondary("dc2", "dc1"));
    world.accepts(create(token(1)));
    world.accepts(create(token(2)));
    world.accepts(FederationOp::Detach(Box::new(DetachOp::Part { secondary: "dc2".into(), used_token: None })));
    assert_eq!(world.view().datacenters().len(), 1, "a member stays until it is released");
    assert_eq!(world.state.check_no_detachment(), Ok(()));

    // The second command is a retry.
    world.accepts(release(1));
    world.accepts(release(1));
    world.refuses(release(2), "can take no further tokens");
    assert_eq!([1, 2].map(|number| world.view().token(id(number)).is_some()), [false, true]);
    assert_eq!(world.state.check_no_detachment(), Err(DetachError::Unfinished));
}

#[test]
fn the_primarys_feed_writes_no_row_of_a_peer() {
    let mut world = member("dc2");
    world.copies([Row::DefaultPolicy(DefaultPolicy::Deny)]);

    for change in [Change::Set(Row::Peer(Arc::new(west()))), Change::Remove(RowKey::RevokedThrough)] {
        world.refuses(replicate(&world, Feed::Primary("dc1".into()), vec![change]), "does not belong to its feed");
    }
}

#[test]
fn a_secondary_previews_a_write_of_the_primary_only_as_a_copy() {
    let state = member("dc2").state;
    let ops = [TxnOp::Config(ConfigOp::DefaultPolicy { policy: DefaultPolicy::Deny, cas: None })];

    let errors = state.with(&ops, Timestamp(0)).unwrap_err();
    assert!(errors[0].what.contains("write it in the primary datacenter"), "{errors:?}");
    assert_eq!(state.with_copied(&ops, Timestamp(0)).unwrap().place(), state.place());
}

#[test]
fn a_cluster_does_not_dial_a_peer_that_it_has_invited() {
    let mut world = cluster(LEVEL);
    world.accepts(invite_west(1));
    world.refuses(dial_west(), "this cluster has generated a token for that name");

    world.accepts(PeeringOp::Delete("west".into()));
    world.accepts(dial_west());
}

#[test]
fn only_a_deleted_peering_is_purged() {
    let mut world = cluster(LEVEL);
    world.accepts(dial_west());
    assert_eq!(world.run(PeeringOp::Purge(id(1)).into()), Err(ApplyError::Stale));

    world.accepts(PeeringOp::Delete("west".into()));
    world.accepts(PeeringOp::Purge(id(1)));
    assert_eq!(world.state.peering_by_id(id(1)), None);
}

#[test]
fn no_peering_is_established_while_the_trust_domain_changes() {
    let mut world = cluster(LEVEL);
    world.accepts(invite_west(1));
    let domain_change = Some(DomainChange { from: "t.consul".into(), to: "new.consul".into() });
    change_ca(&mut world, |ca| ca.retirement = Some(Retirement { domain_change, ..Retirement::default() }));
    world.refuses(accept_west(1), "is changing its trust domain");

    change_ca(&mut world, |ca| ca.retirement = None);
    world.accepts(accept_west(1));
}

pub(crate) fn add_secondary(name: &str, primary: &str) -> FederationOp {
    FederationOp::Add(OtherDatacenter { name: name.into(), primary: primary.into(), ..OtherDatacenter::default() })
}

fn dial_west() -> PeeringOp {
    let dialer = Dialer { peer_id: id(2), secret: "stream".into(), addresses: [].into(), is_manual: false };
    PeeringOp::Dial { id: id(1), name: "west".into(), meta: [].into(), dialer, cluster: Arc::new(west()) }
}
