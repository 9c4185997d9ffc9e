//! After a changed cluster or listener, its endpoints or routes are sent even if they are unchanged: Envoy needs them
//! to warm the new version.

use super::script::script;

#[test]
fn endpoints_are_sent_after_their_changed_cluster() {
    script(
        "delta
        offer 1 | cds/a=1>eds/a cds/b=1>eds/b eds/a=1 eds/b=1
        > cds
        < n1 cds a=1 b=1
        > eds +a +b
        < n2 eds a=1 b=1
        > eds ack=n2 ; cds ack=n1
        offer +cds/a=2>eds/a
        < n3 cds a=2
        < n4 eds a=1
        > eds ack=n4
        > cds ack=n3
        settled cds eds",
    );
}

#[test]
fn endpoints_do_not_wait_for_the_ack_of_their_cluster() {
    // Envoy acknowledges clusters only after they are warm, which requires their endpoints.
    script(
        "delta
        offer 1 | cds/a=1>eds/a eds/a=1
        > cds
        < n1 cds a=1
        > eds +a
        < n2 eds a=1
        > eds ack=n2
        > cds ack=n1",
    );
}

#[test]
fn endpoints_can_have_another_name_than_their_cluster() {
    script(
        "delta
        offer 1 | cds/a=1>eds/service eds/service=1
        > cds
        < n1 cds a=1
        > eds +service ; cds ack=n1
        < n2 eds service=1
        > eds ack=n2
        offer +cds/a=2>eds/service
        < n3 cds a=2
        < n4 eds service=1",
    );
}

#[test]
fn endpoints_without_an_ack_are_sent_again_after_it() {
    script(
        "delta
        offer 1 | cds/a=1>eds/a eds/a=1
        > cds ; eds +a
        < n1 cds a=1
        < n2 eds a=1
        > cds ack=n1
        offer +cds/a=2>eds/a
        < n3 cds a=2
        > eds ack=n2
        < n4 eds a=1",
    );
}

#[test]
fn endpoints_are_not_sent_for_a_cluster_without_eds() {
    script(
        "delta
        offer 1 | cds/a=1 eds/a=1
        > cds ; eds +a
        < n1 cds a=1
        < n2 eds a=1
        > cds ack=n1 ; eds ack=n2
        offer +cds/a=2
        < n3 cds a=2",
    );
}

#[test]
fn routes_are_sent_after_their_changed_listener() {
    for (variant, names) in [("delta", "+r"), ("sotw", "r")] {
        script(&format!(
            "{variant}
            offer 1 | lds/l=1>rds/r rds/r=1
            > lds
            < n1 lds l=1
            > rds {names}
            < n2 rds r=1
            > lds ack=n1 ; rds {ack} ack=n2
            offer +lds/l=2>rds/r
            < n3 lds l=2
            < n4 rds r=1",
            ack = names.trim_start_matches('+').replace('r', if variant == "sotw" { "r" } else { "" }),
        ));
    }
}

#[test]
fn sotw_endpoints_of_unchanged_clusters_are_not_sent() {
    script(
        "sotw
        offer 1 | cds/a=1>eds/a cds/b=1>eds/b eds/a=1 eds/b=1
        > cds
        < n1 cds a=1 b=1
        > eds a b ; cds ack=n1
        < n2 eds a=1 b=1
        > eds a b ack=n2
        offer +cds/b=2>eds/b
        < n3 cds a=1 b=2
        < n4 eds b=1",
    );
}

#[test]
fn endpoints_are_not_sent_for_a_repeated_unchanged_cluster() {
    script(
        "delta
        offer 1 | cds/a=1>eds/a eds/a=1
        > cds +* ; eds +a
        < n1 cds a=1
        < n2 eds a=1
        > cds ack=n1 ; eds ack=n2
        > cds +a
        < n3 cds a=1",
    );
}
