//! xDS responses are composed from the client's latest subscription and the latest resource set.

use super::script::script;

#[test]
fn changes_before_an_ack_are_sent_as_one_response() {
    for variant in ["delta", "sotw"] {
        script(&format!(
            "{variant}
            offer 1 | cds/a=1
            > cds
            < n1 cds a=1
            offer +cds/a=2
            offer +cds/a=3
            offer +cds/a=4 +cds/b=1
            > cds ack=n1
            < n2 cds a=4 b=1
            > cds ack=n2
            settled cds"
        ));
    }
}

#[test]
fn a_resource_that_is_unsubscribed_before_the_ack_is_not_sent() {
    script(
        "delta
        offer 1 | eds/a=1 eds/b=1
        > eds +a +b
        < n1 eds a=1 b=1
        offer +eds/a=2
        > eds -a
        > eds ack=n1
        settled eds
        offer +eds/a=3
        > eds +a
        < n2 eds a=3",
    );
    script(
        "sotw
        offer 1 | eds/a=1 eds/b=1
        > eds a b
        < n1 eds a=1 b=1
        offer +eds/a=2
        > eds b ack=n1
        settled eds",
    );
}

#[test]
fn an_ack_does_not_restore_an_unsubscribed_resource() {
    script(
        "delta
        offer 1 | eds/a=1
        > eds +a
        < n1 eds a=1
        > eds -a
        > eds ack=n1
        > eds +a
        < n2 eds a=1",
    );
}

#[test]
fn a_resource_that_is_subscribed_again_before_the_ack_is_sent_after_it() {
    script(
        "delta
        offer 1 | eds/a=1
        > eds +a
        < n1 eds a=1
        > eds -a
        > eds +a
        > eds ack=n1
        < n2 eds a=1",
    );
}
