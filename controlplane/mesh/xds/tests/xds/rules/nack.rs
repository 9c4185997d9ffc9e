//! An xDS request with `error_detail` is a NACK. After a NACK, no response follows until a resource or the subscription
//! changes.

use super::script::script;

#[test]
fn delta_no_response_follows_a_nack_until_a_resource_changes() {
    script(
        "delta
        offer 1 | cds/a=1 cds/b=1
        > cds
        < n1 cds a=1 b=1
        > cds nack=n1:bad
        > cds
        # The NACK names no resource: the changed one is sent first, then the others one by one.
        offer +cds/b=2
        < n2 cds b=2
        > cds ack=n2
        < n3 cds a=1
        > cds nack=n3:bad
        # A resource that is rejected alone is invalid, and is not sent again until it changes.
        offer +cds/b=3
        < n4 cds b=3
        > cds ack=n4
        settled
        offer +cds/a=2
        < n5 cds a=2
        > cds ack=n5
        settled cds",
    );
}

#[test]
fn sotw_no_response_follows_a_nack_until_a_resource_changes() {
    script(
        "sotw
        offer 1 | cds/a=1 cds/b=1
        > cds
        < n1 cds a=1 b=1
        > cds nack=n1:bad
        > cds nack=n1:bad
        offer +cds/b=2
        < n2 cds a=1 b=2
        > cds ack=n2
        settled cds",
    );
}

#[test]
fn resources_that_a_nack_names_are_withheld_and_the_others_are_sent_again() {
    script(
        "delta
        offer 1 | cds/a=1 cds/bad=1 cds/c=1
        > cds
        < n1 cds a=1 bad=1 c=1
        > cds nack=n1:cluster(bad)-is-odd
        offer +cds/d=1
        < n2 cds a=1 c=1 d=1
        > cds ack=n2
        settled
        offer +cds/bad=2
        < n3 cds bad=2
        > cds ack=n3
        settled cds",
    );
}

#[test]
fn sotw_a_full_response_omits_resources_that_a_nack_names() {
    script(
        "sotw
        offer 1 | lds/a=1 lds/b=1
        > lds
        < n1 lds a=1 b=1
        > lds ack=n1
        # The previous version of b is repeated, and the new c is omitted.
        offer +lds/b=2 +lds/c=2
        < n2 lds a=1 b=2 c=2
        > lds nack=n2:listener(b),(c)
        offer +lds/a=2
        < n3 lds a=2 b=1
        > lds ack=n3
        settled
        offer +lds/b=3 -lds/c
        < n4 lds a=2 b=3
        > lds ack=n4
        settled lds",
    );
}

#[test]
fn a_new_subscription_sends_rejected_resources_again() {
    script(
        "delta
        offer 1 | eds/a=1 eds/b=1 eds/c=1
        > eds +a +b
        < n1 eds a=1 b=1
        > eds nack=n1:bad
        > eds +c
        < n2 eds c=1
        > eds ack=n2
        < n3 eds a=1
        > eds ack=n3
        < n4 eds b=1
        > eds ack=n4
        settled eds",
    );
    script(
        "sotw
        offer 1 | eds/a=1 eds/b=1
        > eds a
        < n1 eds a=1
        > eds a nack=n1:bad
        > eds a b
        < n2 eds b=1
        > eds a b ack=n2
        settled",
    );
}

#[test]
fn subscribing_to_a_rejected_resource_again_sends_it_again() {
    script(
        "delta
        offer 1 | eds/a=1
        > eds +a
        < n1 eds a=1
        > eds nack=n1:bad
        > eds +a
        < n2 eds a=1
        > eds ack=n2
        settled eds",
    );
}

#[test]
fn an_old_version_without_an_error_is_an_ack() {
    // The xDS request contains an older version, but no error: it is an ACK, and the version is the one that the client
    // has.
    script(
        "sotw
        offer 1 | cds/a=1
        > cds
        < n1 cds a=1
        > cds ack=n1 version:older
        settled cds
        offer +cds/a=2
        < n2 cds a=2",
    );
}

#[test]
fn a_resource_that_changes_before_the_nack_is_sent_after_it() {
    script(
        "delta
        offer 1 | cds/a=1
        > cds
        < n1 cds a=1
        offer +cds/b=1
        > cds nack=n1:bad
        < n2 cds b=1
        > cds ack=n2
        settled",
    );
}

#[test]
fn nacks_do_not_cause_an_endless_loop() {
    // Each NACK excludes one more resource, so a client that rejects all of them receives no further responses.
    script(
        "delta
        offer 1 | cds/a=1 cds/b=1
        > cds
        < n1 cds a=1 b=1
        > cds nack=n1:no
        offer +cds/c=1
        < n2 cds c=1
        > cds nack=n2:no
        < n3 cds a=1
        > cds nack=n3:no
        < n4 cds b=1
        > cds nack=n4:no
        > cds",
    );
}
