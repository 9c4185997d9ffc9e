//! An xDS resource that the client rejects only affects the resources that refer to it, and the client keeps its
//! previous version.

use super::script::script;

#[test]
fn a_rejected_cluster_only_delays_listeners_that_refer_to_it() {
    for variant in ["delta", "sotw"] {
        script(&format!(
            "{variant}
            offer 1 | cds/bad=1 cds/good=1 lds/one=1>cds/bad lds/two=1>cds/good
            > cds
            < n1 cds bad=1 good=1
            > cds nack=n1:cluster(bad)
            > lds
            < n2 lds two=1
            > lds ack=n2
            offer +cds/bad=2
            < n3 cds bad=2 good=1
            > cds ack=n3
            < n4 lds {rest}
            > lds ack=n4
            settled cds lds",
            rest = if variant == "delta" { "one=1" } else { "one=1 two=1" },
        ));
    }
}

#[test]
fn a_cluster_is_kept_while_the_previous_listener_refers_to_it() {
    for (variant, both) in [("delta", "b=1"), ("sotw", "b=1 a=1")] {
        script(&format!(
            "{variant}
            offer 1 | cds/a=1 lds/l=1>cds/a
            > cds
            < n1 cds a=1
            > cds ack=n1
            > lds
            < n2 lds l=1
            > lds ack=n2
            # The new listener is rejected, and the previous one still refers to a.
            offer 2 | cds/b=1 lds/l=2>cds/b
            < n3 cds {both}
            > cds ack=n3
            < n4 lds l=2
            > lds nack=n4:bad
            offer +lds/l=3>cds/b
            < n5 lds l=3
            > lds ack=n5
            < n6 cds {gone}
            > cds ack=n6
            settled cds lds",
            gone = if variant == "delta" { "-a" } else { "b=1" },
        ));
    }
}

#[test]
fn sotw_a_rejected_listener_is_not_sent_again_with_later_changes() {
    script(
        "sotw
        offer 1 | lds/a=1 lds/b=1
        > lds
        < n1 lds a=1 b=1
        > lds ack=n1
        offer +lds/b=2
        < n2 lds a=1 b=2
        > lds nack=n2:listener(b)
        offer +lds/a=2
        < n3 lds a=2 b=1
        > lds ack=n3
        settled
        offer +lds/a=3
        < n4 lds a=3 b=1
        > lds ack=n4
        settled",
    );
}
