//! The server does not answer an ACK, and does not send xDS resources that the client already has.

use super::script::script;

#[test]
fn an_ack_is_not_answered() {
    for variant in ["delta", "sotw"] {
        script(&format!(
            "{variant}
            offer 1 | cds/a=1 lds/l=1
            > cds
            < n1 cds a=1
            > lds
            < n2 lds l=1
            > cds ack=n1
            > lds ack=n2
            > lds ack=n2
            settled cds lds"
        ));
    }
}

#[test]
fn an_equal_set_causes_no_response() {
    for variant in ["delta", "sotw"] {
        script(&format!(
            "{variant}
            offer 1 | cds/a=1 cds/b=1
            > cds
            < n1 cds a=1 b=1
            > cds ack=n1
            offer 9 | cds/b=1 cds/a=1
            offer 10 | cds/a=1 cds/b=1 lds/not-asked-for=1
            settled cds"
        ));
    }
}

#[test]
fn a_reverted_change_causes_no_response() {
    for variant in ["delta", "sotw"] {
        script(&format!(
            "{variant}
            offer 1 | cds/a=1
            > cds
            < n1 cds a=1
            offer +cds/a=2
            offer +cds/a=1
            > cds ack=n1
            settled cds"
        ));
    }
}

#[test]
fn a_change_without_a_subscription_causes_no_response() {
    script(
        "delta
        offer 1 | eds/a=1 eds/b=1 rds/r=1
        > eds +a
        < n1 eds a=1
        > eds ack=n1
        offer +eds/b=2 +rds/r=2
        settled eds",
    );
}

#[test]
fn delta_only_changed_resources_are_sent() {
    script(
        "delta
        offer 1 | cds/a=1 cds/b=1 cds/c=1
        > cds
        < n1 cds a=1 b=1 c=1
        > cds ack=n1
        offer +cds/b=2
        < n2 cds b=2",
    );
}
