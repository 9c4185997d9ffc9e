//! A firewall that was saved with `nft list ruleset` loads again, whichever tables weft had written.

use std::fs;
use std::path::Path;

use weft_testkit::{Host, SECOND, Scratch, binary, in_own_network, until_ok};

use super::drawn::Drawn;
use super::host::{RealHost, load};

/// Saves the rules in `$golden` while the interfaces of the gate exist, and loads them as after a boot.
const ROUND_TRIP: &str = r#"
ip link add veth7 index 7 type veth peer name veth9 index 9
nft add table inet host
# No form of a cgroup loads without it, and an owned table would end with nft.
grep -v -e cgroupv2 -e 'flags owner' "$golden" | nft -f -
nft list ruleset >saved.nft
unshare --net nft -f saved.nft

case $golden in */machine_* | */container*)
    "$weft" transparent repair-firewall saved.nft
    [ "$(unshare --net sh -c 'nft -f saved.nft && nft list tables')" = 'table inet host' ]
esac
"#;

#[test]
fn the_listing_of_each_recorded_ruleset_loads_after_a_boot() {
    if !in_own_network() {
        return;
    }
    let scratch = Scratch::new();

    for owner in ["launcher", "k8s"] {
        for golden in
            fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(owner).join("testdata/nftables")).unwrap()
        {
            let golden = golden.unwrap().path();
            Host::new().sh(&format!("cd {:?}; weft={:?} golden={golden:?} {ROUND_TRIP}", scratch.path(), binary()));
        }
    }
}

#[tokio::test]
async fn restored_tables_are_replaced_and_do_not_outlast_disable() {
    if !in_own_network() {
        return;
    }
    let host = RealHost::start(&Drawn::default()).await;
    let own_tables = host.shell("nft add table inet own; nft list tables").await.unwrap();
    host.weft("transparent enable").await.unwrap();

    let saved = host.shell("nft list ruleset | tee /etc/nftables.conf").await.unwrap();
    host.weft_fails_with("transparent status", "/etc/nftables.conf has weft's tables").await;

    let outdated =
        "add table bridge weft_gate; add chain bridge weft_gate outdated; add chain inet weft_unavailable outdated";
    load(&format!("flush ruleset\n{saved}{outdated}\n"));
    until_ok("the outdated tables are gone", 10 * SECOND, async || {
        let rules = host.shell("nft list ruleset").await?;
        if rules.contains("outdated") { Err(rules) } else { Ok(()) }
    })
    .await;

    host.weft("transparent disable").await.unwrap();
    assert_eq!(host.shell("nft flush ruleset; nft -f /etc/nftables.conf; nft list tables").await.unwrap(), own_tables);
}
