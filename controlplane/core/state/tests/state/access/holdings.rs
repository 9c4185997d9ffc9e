//! Which tokens get leaf certificates, and how long the CA remembers them.

use uuid::Uuid;
use weft_model::acl::MachineOp;
use weft_model::feature::{LEVEL, REVOCABLE_LEAVES};
use weft_model::{Command, Timestamp};
use weft_state::holders::{holder, holder_text};

use super::revocation_rows::{listed, merge, row};
use super::support::{create, token};
use crate::revoked::{EXPIRY, change_ca, cluster, id, issue};

const REVOKED: &str = "the certificates of this token are revoked";

#[test]
fn a_listed_holder_gets_no_leaf_until_its_revocation_ends() {
    let mut world = cluster(REVOCABLE_LEAVES);
    change_ca(&mut world, |ca| ca.revoked = [(holder_text(id(1)), listed(EXPIRY))].into());
    assert!(world.state.is_revoked(holder(id(1))));

    world.refuses(issue(1, "web"), REVOKED);
    world.accepts(issue(2, "web"));
    world.accepts_at(EXPIRY, issue(1, "web"));
}

#[test]
fn a_revoked_accessor_id_can_be_used_again_only_if_it_had_no_leaf() {
    let mut world = cluster(LEVEL);
    world.accepts(merge(1, row(&[])));
    world.accepts(merge(2, row(&["web"])));
    world.refuses(issue(1, "web"), REVOKED);

    world.accepts(create(token(1)));
    world.accepts(create(token(2)));
    world.accepts(issue(1, "web"));
    world.refuses(issue(2, "web"), REVOKED);
}

#[test]
fn without_rows_every_1024th_leaf_drops_the_expired_records_that_have_no_owner() {
    // Only an upgraded cluster has a record of the leaves without a holder.
    let mut world = cluster(0);
    world.accepts(Command::Level(REVOCABLE_LEAVES));
    world.accepts(create(token(1)));
    world.join_machine("replaced", 2, &[]);
    world.join_machine("removed", 3, &[]);
    for number in 1..=4 {
        world.accepts(issue(number, "web"));
    }
    world.join_machine("replaced", 5, &[]);
    world.accepts(MachineOp::Remove("removed".into()));

    let expired = Timestamp(EXPIRY.0 + 1);
    for (serial, now, is_kept) in [(1023, expired, true), (1024, EXPIRY, true), (2048, expired, false)] {
        change_ca(&mut world, |ca| ca.roots[0].serial_number = serial - 1);
        world.accepts_at(now, issue(1, "web"));

        let kept = [Uuid::nil(), id(1), id(2), id(3), id(4)].map(|accessor| world.state.holding(accessor).is_some());
        assert_eq!(kept, [true, true, true, is_kept, is_kept], "{serial}");
    }
}
