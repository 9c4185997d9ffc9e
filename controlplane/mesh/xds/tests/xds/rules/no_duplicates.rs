//! An xDS response contains each resource once. Unsubscribing from a resource name without a subscription has no
//! effect.

use super::script::script;

#[test]
fn a_name_that_is_requested_twice_is_sent_once() {
    script(
        "delta
        offer 1 | eds/a=1
        > eds +a +a ; eds +a
        < n1 eds a=1",
    );
    script(
        "delta
        offer 1 | cds/a=1
        > cds +* +a +*
        < n1 cds a=1",
    );
    script(
        "sotw
        offer 1 | eds/a=1 cds/a=1
        > eds a a
        < n1 eds a=1
        > cds * a a
        < n2 cds a=1",
    );
}

#[test]
fn unsubscribing_without_a_subscription_has_no_effect() {
    script(
        "delta
        offer 1 | eds/a=1 cds/a=1
        > eds -a -b
        > eds +a -b
        < n1 eds a=1
        > eds -b ack=n1
        > cds
        < n2 cds a=1
        > cds -a ack=n2
        settled cds eds",
    );
}

#[test]
fn subscribing_and_unsubscribing_in_one_request_unsubscribes() {
    script(
        "delta
        offer 1 | eds/a=1
        > eds +a -a
        offer +eds/a=2",
    );
}
