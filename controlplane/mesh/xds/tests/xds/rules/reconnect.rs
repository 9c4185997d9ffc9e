//! A reconnecting xDS client receives only the resources that differ from those it has.

use super::script::script;

#[test]
fn delta_only_changes_and_removals_are_sent() {
    script(
        "delta
        offer 1 | cds/a=1 cds/b=2 cds/c=1
        > cds held:a=1 held:b=1 held:old=1
        < n1 cds b=2 c=1
        # The former version of b may have been an aggregate of the old cluster.
        > cds ack=n1
        < n2 cds -old
        > cds ack=n2
        settled cds",
    );
    script(
        "delta
        offer 1 | eds/a=1 eds/b=2 eds/c=1
        > eds +a +b +c +old +new held:a=1 held:b=1 held:old=1
        < n1 eds b=2 c=1 -new -old",
    );
}

#[test]
fn delta_no_response_is_sent_without_a_difference() {
    script(
        "delta
        offer 1 | cds/a=1>eds/a eds/a=1 lds/l=1>rds/r rds/r=1>cds/a sds/leaf=1
        > cds held:a=1
        > eds +a held:a=1
        > lds held:l=1
        > rds +r held:r=1
        > sds +leaf held:leaf=1
        settled sds cds eds lds rds",
    );
}

#[test]
fn delta_resources_with_unknown_versions_are_sent() {
    script(
        "delta
        offer 1 | eds/a=1
        > eds +a held:a=something-else
        < n1 eds a=1",
    );
}

#[test]
fn delta_resources_without_a_subscription_are_ignored() {
    script(
        "delta
        offer 1 | eds/a=1
        > eds +a held:a=1 held:b=1
        settled eds
        offer +eds/b=2",
    );
}

#[test]
fn delta_initial_versions_in_a_later_request_are_ignored() {
    script(
        "delta
        offer 1 | eds/a=1
        > eds
        > eds +a held:a=1
        < n1 eds a=1",
    );
}

#[test]
fn sotw_endpoints_routes_and_secrets_are_sent_for_any_version() {
    script(
        "sotw
        offer 1 | eds/a=1 rds/r=1 sds/leaf=1
        > eds a version:offered
        < n1 eds a=1
        > rds r version:offered
        < n2 rds r=1
        > sds leaf version:offered
        < n3 sds leaf=1",
    );
}

#[test]
fn sotw_clusters_and_listeners_are_not_sent_for_the_current_version() {
    script(
        "sotw
        offer 1 | cds/a=1 cds/b=1 lds/l=1
        > cds version:offered
        > lds version:offered
        settled cds lds
        offer +cds/a=2
        < n1 cds a=2 b=1",
    );
}

#[test]
fn sotw_clusters_are_sent_for_another_version() {
    script(
        "sotw
        offer 1 | cds/a=1 cds/b=1
        > cds version:older
        < n1 cds a=1 b=1",
    );
    script(
        "sotw
        offer 1 | cds/a=1 cds/b=1
        # The version is that of all clusters, but the request only subscribes to a.
        > cds a version:offered
        < n1 cds a=1",
    );
}

#[test]
fn sotw_endpoints_are_sent_again_after_their_cluster_changes() {
    script(
        "sotw
        offer 1 | cds/a=1>eds/a eds/a=1
        > cds ; eds a
        < n1 cds a=1
        < n2 eds a=1
        > cds ack=n1
        > eds a ack=n2
        offer +cds/a=2>eds/a
        < n3 cds a=2
        < n4 eds a=1
        # A request that Envoy sends before it receives n4 has the nonce of n2 and is ignored.
        > eds a ack=n2
        > eds a ack=n4
        > cds ack=n3
        settled cds eds",
    );
}

#[test]
fn delta_endpoints_of_a_changed_cluster_are_sent_even_if_the_client_has_them() {
    for first in ["cds held:a=1 ; eds +a held:a=1", "eds +a held:a=1 ; cds held:a=1"] {
        script(&format!(
            "delta
            offer 1 | cds/a=2>eds/a eds/a=1
            > {first}
            < n1 cds a=2
            < n2 eds a=1"
        ));
    }
    script(
        "delta
        offer 1 | cds/a=2>eds/a eds/a=1
        > cds held:a=1
        < n1 cds a=2
        > eds +a held:a=1
        < n2 eds a=1",
    );
}
