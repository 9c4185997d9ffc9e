//! Flow control in the xDS session: at most one response per type without an ACK or NACK, and split responses. Slow
//! clients are tested with the service (`grpc/slow_clients.rs`).

use weft_xds::session::Limits;

use super::script::{script, script_within};

fn small() -> Limits {
    Limits { message_bytes: 260, message_bytes_max: 400, ..Limits::default() }
}

#[test]
fn a_type_waits_for_the_ack_of_its_last_response() {
    script(
        "delta
        offer 1 | eds/a=1 cds/c=1
        > eds +a
        < n1 eds a=1
        offer +eds/a=2
        offer +eds/a=3
        # Other types do not wait.
        > cds
        < n2 cds c=1
        > eds ack=n1
        < n3 eds a=3",
    );
}

#[test]
fn delta_large_responses_are_split() {
    script_within(
        "delta
        offer 1 | cds/a=1 cds/b=1 cds/c=1 cds/d=1 cds/e=1
        > cds
        < n1 cds a=1 b=1 c=1
        > cds ack=n1
        < n2 cds d=1 e=1
        > cds ack=n2
        settled cds",
        small(),
    );
}

#[test]
fn sotw_large_responses_are_split_for_types_that_allow_it() {
    script_within(
        "sotw
        offer 1 | eds/a=1 eds/b=1 eds/c=1 eds/d=1
        > eds a b c d
        < n1 eds a=1 b=1
        > eds a b c d ack=n1
        < n2 eds c=1 d=1
        > eds a b c d ack=n2
        settled eds",
        small(),
    );
}

#[test]
fn the_second_part_of_a_split_response_contains_later_changes() {
    script_within(
        "delta
        offer 1 | cds/a=1 cds/b=1 cds/c=1 cds/d=1 cds/e=1
        > cds
        < n1 cds a=1 b=1 c=1
        offer -cds/d +cds/e=2 +cds/a=2
        > cds ack=n1
        < n2 cds a=2 e=2",
        small(),
    );
}

#[test]
fn a_resource_above_the_size_limit_does_not_delay_others() {
    let long = "x".repeat(500);
    script_within(
        &format!(
            "delta
            offer 1 | cds/a=1 cds/large={long} cds/z=1
            > cds
            < n1 cds a=1 z=1
            > cds ack=n1
            settled
            offer +cds/large=1
            < n2 cds large=1
            > cds ack=n2
            settled cds"
        ),
        small(),
    );
}
