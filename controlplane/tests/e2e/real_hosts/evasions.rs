//! The redirection leads nobody around a loopback address or a firewall.

use serde_json::json;
use weft_testkit::{Host, Process, SECOND, in_own_network, until};

use super::drawn::{Drawn, firewall};
use super::host::{RealHost, as_user, call, load, until_result};
use super::verified::until_printed;

async fn an_application_on_loopback_stays_private(has_envoy: bool) {
    if !in_own_network() {
        return;
    }
    let mut host = RealHost::start(&Drawn { has_envoy, dead: Some("db"), ..Drawn::default() }).await;
    host.serve_at(as_user(2001), "db", "::ffff:127.0.0.1", 5000).await;
    let from_proxy = r#"s/"sidecar_service":{/&"proxy":{"config":{"caller_address":"proxy"}},/g"#;
    host.shell(&format!("sed -i '{from_proxy}' /etc/weft.d/agent.json")).await.unwrap();
    host.weft("transparent enable").await.unwrap();

    until_result(host.client, ",10.78.0.1,5000", "db sees 127.0.0.6").await;
    until_result(host.stranger, ",10.79.0.1,8080", "api sees 127.0.0.6").await;
    let results = call(host.stranger, 10.0, ",10.79.0.1,5000 ,10.79.0.1,21000 ,fd79::1,21000").await;
    assert_eq!(Vec::from_iter(results.values()), ["TLS alert", "refused", "TLS alert"], "{results:?}");

    let sources = json!([{ "Network": "10.79.0.3" }]);
    host.agent.write_config(&json!({ "Kind": "network-intentions", "Name": "db", "Sources": sources })).await;
    until_result(host.stranger, "10.79.0.3,10.79.0.1,21000", "db sees 127.0.0.6").await;
    let results = call(host.stranger, 10.0, "10.79.0.2,10.79.0.1,21000").await;
    assert_eq!(Vec::from_iter(results.values()), ["TLS alert"]);

    host.shell(r#"sed -i '1i firewall_sees = "sidecars"' /etc/weft-transparent.hcl"#).await.unwrap();
    until_printed(&host, "nft list table inet weft_unavailable", "chain arriving").await;
    until_result(host.stranger, ",10.79.0.1,5000", "refused").await;
    until_result(host.stranger, ",10.79.0.1,8080", "api sees 127.0.0.6").await;
}

#[tokio::test]
async fn the_built_in_proxy_keeps_loopback_private() {
    an_application_on_loopback_stays_private(false).await;
}

#[tokio::test]
async fn envoy_keeps_loopback_private() {
    an_application_on_loopback_stays_private(true).await;
}

const REDIRECT: &str = "connect redirect-traffic --proxy-id one-sidecar-proxy --proxy-uid 0";

/// Redirects a host whose firewall accepts translated connections, and admits 10.79.0.2 but not 10.79.0.3 to `db`.
pub(super) async fn redirect_behind_firewall(host: &RealHost, uses_tproxy: bool) -> Process {
    let proxy = json!({ "Mode": "transparent", "TransparentProxy": { "TPROXY": uses_tproxy }, "Config": { "bind_address": "0.0.0.0", "listen_ipv6": !uses_tproxy } });
    host.agent
        .register(&json!({ "Name": "one", "Port": 5000, "Connect": { "SidecarService": { "Proxy": proxy } } }))
        .await;
    let line =
        format!("/run/host/weft connect proxy --sidecar-for one --state-dir= --http-addr {}", host.agent.address());
    let proxy = Host::OWN.start("proxy", &line, host.scratch.path());

    for (flag, result) in [("--firewall-sees-sidecars", "db sees 10.79.0.3"), ("", "unreachable")] {
        host.weft(&format!("{REDIRECT} {flag}")).await.unwrap();
        until_result(host.stranger, "10.79.0.2,10.79.0.1,5000", "db sees 10.79.0.2").await;
        until_result(host.stranger, "10.79.0.3,10.79.0.1,5000", result).await;
    }
    proxy
}

#[tokio::test]
async fn redirect_traffic_keeps_the_firewall() {
    if !in_own_network() {
        return;
    }
    let rules = [
        ("input", "ip saddr 100.64.0.0/10 iifname != to79 drop"),
        ("input", "ct status dnat accept"),
        ("input", "ip saddr 10.79.0.3 tcp dport 5000 drop"),
    ];
    let host = RealHost::start(&Drawn { firewall: firewall(&rules), ..Drawn::default() }).await;
    let _proxy = redirect_behind_firewall(&host, false).await;
    until_result(host.stranger, "100.64.0.2,10.79.0.1,5000", "db sees 100.64.0.2").await;
    until_result(host.stranger, ",fd79::1,5000", "db sees fd79::2").await;
    until_result(host.stranger, ",10.79.0.1,9100", "refused").await;

    host.set_mode("strict").await;
    until("the proxy refuses admitted strangers", 10 * SECOND, async || {
        call(host.stranger, 10.0, ",10.79.0.1,5000 ,fd79::1,5000").await.values().all(|result| result == "TLS alert")
    })
    .await;

    egress_rules_of_users_apply(&host).await;

    load(&firewall(&rules));
    host.set_mode("permissive").await;
    until_result(host.stranger, "10.79.0.2,10.79.0.1,5000", "db sees 10.79.0.2").await;
    super::remove_from_kernel(&host, "dup").await;
    let warning = host.weft(REDIRECT).await.unwrap();
    assert!(warning.contains("reach only the proxy's own ports"), "{warning}");
    until_result(host.stranger, "10.79.0.3,10.79.0.1,5000", "unreachable").await;
}

async fn egress_rules_of_users_apply(host: &RealHost) {
    load(&firewall(&[
        ("output", "oif lo accept"),
        ("output", "meta skuid 2001 ip daddr 10.79.0.2 tcp dport 7000 reject with tcp reset"),
        ("output", "meta skuid 2001 ip6 daddr fd79::2 tcp dport 7000 reject with tcp reset"),
        ("output", "meta skuid 2002 tcp dport 7000 accept"),
        ("output", "meta skuid 2002 ip daddr 127.0.0.1 accept"),
        ("output", "meta skuid 2002 reject with tcp reset"),
    ]));
    let note = host.weft(REDIRECT).await.unwrap();
    assert!(note.contains("meta skuid 2002 reject"), "{note}");

    for (user, way, result) in [
        (2001, ",10.79.0.2,7000", "refused"),
        (2001, ",fd79::2,7000", "refused"),
        (2001, ",10.79.0.3,7000", "outside sees 10.79.0.1"),
        (2001, ",10.79.0.2,7001", "aliased sees 10.79.0.1"),
        (2002, ",10.79.0.2,7000", "outside sees 10.79.0.1"),
        (2002, ",fd79::2,7000", "outside sees fd79::1"),
        (2002, ",10.79.0.2,7001", "refused"),
    ] {
        until_result(as_user(user), way, result).await;
    }
}

#[tokio::test]
#[ignore = "starts Envoys, and waits for the unit's report"]
async fn envoy_keeps_a_bound_source_or_reports_its_loss() {
    if !in_own_network() {
        return;
    }
    let host =
        RealHost::start(&Drawn { has_envoy: true, floating_address: Some("10.79.0.100"), ..Drawn::default() }).await;
    host.agent.write_config(&json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "tcp" })).await;
    host.weft("transparent enable").await.unwrap();
    for (way, result) in [
        ("10.79.0.100,10.79.0.2,7000", "outside sees 10.79.0.100"),
        (",10.79.0.2,7000", "outside sees 10.79.0.1"),
        ("10.79.0.100,10.78.0.1,8080", "api sees 10.79.0.100"),
        (",10.78.0.1,8080", "api sees 10.78.0.1"),
    ] {
        until_result(as_user(2001), way, result).await;
    }

    // The advertised address has no chains of its own.
    let script = "import socket, time; held = socket.create_connection(('10.79.0.2', 7000), 9, ('10.78.0.1', 0)); time.sleep(300)";
    let _bound = as_user(2001).start("bound", &format!("/usr/bin/python3 -S -c {script:?}"), host.scratch.path());
    until_printed(&host, "weft transparent status", "it calls 10.79.0.2:7000 from 10.78.0.1").await;
    // A change of the ruleset makes the unit look before its minute is over.
    load(&firewall(&[]));
    until_printed(&host, "weft lint", "binds a source address").await;
}
