//! SotW: an xDS request with an old nonce is ignored. Incremental: such a request is neither an ACK nor a NACK, but can
//! change the subscription.

use super::script::script;

#[test]
fn sotw_a_request_with_an_old_nonce_is_ignored() {
    script(
        "sotw
        offer 1 | eds/a=1 eds/b=1 eds/c=1
        > eds a
        < n1 eds a=1
        > eds a b ack=n1
        < n2 eds b=1
        # The request has the nonce of n1 and is ignored, including its new name.
        > eds a b c ack=n1
        > eds a b ack=n2
        > eds a b c ack=n2
        < n3 eds c=1",
    );
}

#[test]
fn sotw_the_latest_request_replaces_the_previous_ones() {
    script(
        "sotw
        offer 1 | eds/a=1 eds/b=1 eds/c=1
        > eds a ; eds b c
        < n1 eds b=1 c=1
        > eds b c ack=n1
        offer +eds/a=2
        offer +eds/b=2
        < n2 eds b=2",
    );
}

#[test]
fn sotw_a_nack_with_an_old_nonce_is_ignored() {
    script(
        "sotw
        offer 1 | eds/a=1
        > eds a
        < n1 eds a=1
        > eds a ack=n1
        offer +eds/a=2
        < n2 eds a=2
        > eds a nack=n1:bad
        > eds a ack=n2
        settled eds",
    );
}

#[test]
fn delta_a_request_with_an_old_nonce_can_subscribe() {
    script(
        "delta
        offer 1 | eds/a=1 eds/b=1
        > eds +a
        < n1 eds a=1
        > eds ack=n1
        offer +eds/a=2
        < n2 eds a=2
        # The request acknowledges no response, but subscribes to b; n2 still waits for its ACK.
        > eds +b ack=n1
        > eds ack=n2
        < n3 eds b=1",
    );
}

#[test]
fn a_nonce_of_another_stream_is_ignored() {
    for variant in ["delta", "sotw"] {
        script(&format!(
            "{variant}
            offer 1 | cds/a=1
            > cds ack=5-5
            < n1 cds a=1
            > cds ack=n1
            settled cds"
        ));
    }
}
