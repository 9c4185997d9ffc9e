//! What a machine's rules need of the kernel, and which tables their removal deletes.

use weft_nftables::IpVersion::{V4, V6};

use crate::nftables::features::Feature::{
    Bridge, Cgroups, Conntrack, DualStackNat, Dup, Fib, Labels, Nat, Redirect, Reject, Socket, Zones,
};
use crate::transparent::rules::{features, gate, removal};
use crate::transparent::settings::FirewallView::{Applications, Sidecars};
use crate::transparent::settings::Settings;

#[test]
fn a_machine_needs_only_the_features_that_its_settings_use() {
    let always = [Conntrack, Nat, DualStackNat, Redirect, Reject, Fib, Zones];

    for (text, view, more) in [
        (r#"service "a" { users = ["1001"] }"#, Sidecars, &[][..]),
        (r#"service "a" { users = ["1001"] }"#, Applications, &[Labels, Socket, Dup(V4), Dup(V6)]),
        (r#"service "a" { users = ["1001"] } service "b" { slice = "b.slice" }"#, Sidecars, &[Cgroups]),
        (r#"service "a" { unit = "a.service" }"#, Sidecars, &[Cgroups]),
        (r#"compose "shop" {}"#, Sidecars, &[Bridge]),
    ] {
        let settings = Settings::parse(text.as_bytes()).unwrap();
        assert_eq!(features(&settings, view), [&always, more].concat(), "{text}");
    }
}

#[test]
fn a_removal_deletes_each_table_whether_or_not_it_exists() {
    let deleting = |table| format!("table {table}\ndelete table {table}\n");
    let tables = ["inet weft_machine", "inet weft_unavailable", "ip weft_machine", "ip6 weft_machine"];

    assert_eq!(removal().to_string(), tables.map(deleting).concat());
    assert_eq!(gate::removal().to_string(), deleting("bridge weft_gate"));
}
