//! SotW responses contain all listeners or clusters, but only the changed resources of other types. Incremental
//! responses contain changes.

use super::script::script;

#[test]
fn sotw_responses_contain_all_clusters() {
    script(
        "sotw
        offer 1 | cds/a=1 cds/b=1
        > cds
        < n1 cds a=1 b=1
        > cds ack=n1
        offer +cds/b=2
        < n2 cds a=1 b=2
        > cds ack=n2
        offer -cds/a
        < n3 cds b=2
        > cds ack=n3
        offer -cds/b
        < n4 cds
        > cds ack=n4
        settled cds",
    );
}

#[test]
fn sotw_responses_contain_all_subscribed_clusters() {
    script(
        "sotw
        offer 1 | cds/a=1 cds/b=1 cds/c=1
        > cds a b
        < n1 cds a=1 b=1
        > cds a b ack=n1
        offer +cds/b=2
        < n2 cds a=1 b=2",
    );
}

#[test]
fn sotw_responses_of_other_types_contain_changes_and_no_removals() {
    script(
        "sotw
        offer 1 | eds/a=1 eds/b=1
        > eds a b
        < n1 eds a=1 b=1
        > eds a b ack=n1
        offer +eds/b=2
        < n2 eds b=2
        > eds a b ack=n2
        # SotW cannot express this removal.
        offer -eds/a
        settled eds
        offer +eds/a=1
        < n3 eds a=1",
    );
}

#[test]
fn delta_responses_contain_removals() {
    script(
        "delta
        offer 1 | cds/a=1 cds/b=1
        > cds
        < n1 cds a=1 b=1
        > cds ack=n1
        offer -cds/a +cds/b=2
        < n2 cds b=2 -a
        > cds ack=n2
        settled cds",
    );
}
