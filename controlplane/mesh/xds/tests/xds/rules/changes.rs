//! The xDS session knows which changes the client does not have yet, and which of them it has rejected.

use super::script::script;

#[test]
fn a_change_is_pending_until_its_resource_is_acknowledged() {
    for variant in ["delta", "sotw"] {
        script(&format!(
            "{variant}
            offer 1 | eds/a=1 eds/b=1
            > eds {names}
            < n1 eds a=1 b=1
            pending 1
            > eds {again} ack=n1
            pending
            offer +eds/a=2
            < n2 eds a=2
            offer +eds/b=2
            # The index 4 changes both resources again.
            offer +eds/a=3 +eds/b=3
            pending 2 3 4
            > eds {again} ack=n2
            < n3 eds a=3 b=3
            pending 3 4
            > eds {again} ack=n3
            pending",
            names = if variant == "delta" { "+a +b" } else { "a b" },
            again = if variant == "delta" { "" } else { "a b" },
        ));
    }
}

#[test]
fn a_refused_listener_does_not_delay_other_changes() {
    for variant in ["delta", "sotw"] {
        script(&format!(
            "{variant}
            offer 1 | cds/a=1 lds/k=1 lds/l=1
            > cds
            < n1 cds a=1
            > cds ack=n1
            pending 1
            > lds
            < n2 lds k=1 l=1
            > lds ack=n2
            pending
            offer +lds/l=2
            < n3 lds {changed}
            > lds nack=n3:listener(l)
            refused 2
            offer +cds/a=2
            < n4 cds a=2
            offer +lds/k=2
            < n5 lds {other}
            refused 2
            pending 3 4
            > cds ack=n4
            > lds ack=n5
            refused 2
            pending
            offer +lds/l=1
            pending
            refused",
            changed = if variant == "delta" { "l=2" } else { "k=1 l=2" },
            other = if variant == "delta" { "k=2" } else { "k=2 l=1" },
        ));
    }
}

#[test]
fn a_changed_listener_is_pending_until_its_routes_are_acknowledged() {
    script(
        "delta
        offer 1 | lds/l=1
        > lds
        < n1 lds l=1
        > lds ack=n1
        pending
        offer +rds/r=1 +lds/l=2>rds/r
        < n2 lds l=2
        > lds ack=n2
        # The client has not requested the routes yet.
        pending 2
        > rds +r
        < n3 rds r=1
        pending 2
        > rds ack=n3
        pending
        # The routes are unchanged, but the new version of the listener waits for them.
        offer +lds/l=3>rds/r
        < n4 lds l=3
        < n5 rds r=1
        > lds ack=n4
        pending 3
        > rds ack=n5
        pending",
    );
}

#[test]
fn a_change_that_waits_for_a_refused_resource_is_refused() {
    script(
        "delta
        offer 1 | cds/a=1
        > cds
        < n1 cds a=1
        > cds nack=n1:bad
        refused 1
        > lds
        < n2 lds
        > lds ack=n2
        offer +lds/l=1>cds/a
        refused 1 2
        offer +cds/a=2
        < n3 cds a=2
        refused
        pending 1 2 3
        > cds ack=n3
        < n4 lds l=1
        pending 2
        > lds ack=n4
        pending",
    );
}

#[test]
fn a_reconnecting_client_may_have_any_earlier_version() {
    script(
        "delta
        offer 5 | cds/a=2 cds/b=1
        pending 1 2 3 4 5
        > cds held:a=1 held:b=1
        < n1 cds a=2
        pending 1 2 3 4 5
        > cds ack=n1
        pending",
    );
}
