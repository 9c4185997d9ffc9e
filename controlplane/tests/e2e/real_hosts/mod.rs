//! A host keeps its behaviour when it moves into the mesh: its firewall decides as before, and dead applications refuse.

mod drawn;
mod evasions;
mod host;
mod programs;
mod saved_firewall;
mod verified;

use std::cell::Cell;
use std::path::Path;

use serde_json::json;
use weft_testkit::{Host, SECOND, in_own_network, seeded, until, until_ok};

use drawn::{CONFLICTS, Drawn, firewall};
use host::{RealHost, SERVICES, Table, answered, as_user, call, load, until_result};

#[tokio::test]
async fn a_drawn_host_keeps_its_behaviour() {
    a_drawn_host().await;
}

#[tokio::test]
async fn another_drawn_host_keeps_its_behaviour() {
    a_drawn_host().await;
}

async fn a_drawn_host() {
    if !in_own_network() {
        return;
    }
    let mut rng = seeded();
    let drawn = Drawn::new(&mut rng);
    println!("{drawn:?}");
    let host = RealHost::start(&drawn).await;
    let before = record(&host).await;

    if let Err(refusal) = host.weft("transparent enable").await {
        assert!(drawn.may_be_refused && refusal.contains("table inet host"), "{refusal}");
        assert_eq!(answered(&record(&host).await), answered(&before));
        return;
    }
    load(&drawn.firewall);
    until_unchanged(&host, &before).await;

    for (_, _, port, _) in SERVICES.into_iter().filter(|(name, ..)| drawn.dead == Some(*name)) {
        until_result(host.client, &format!(",10.78.0.1,{port}"), "refused").await;
    }

    host.set_mode("strict").await;
    until_ok("strict mode refuses strangers, and serves the mesh", 10 * SECOND, async || {
        let strict = answered(&without_gains(&host, &before).await);
        let admitted =
            strict.iter().filter(|(call, answer)| call.starts_with("stranger") && !answer.starts_with("exporter"));
        let meshed = answered(&before);
        let lost =
            meshed.iter().filter(|(call, _)| call.starts_with("client ,10.78.0.1,") && !strict.contains_key(*call));

        let wrong: Vec<_> = admitted.chain(lost).collect();
        if wrong.is_empty() { Ok(()) } else { Err(format!("{wrong:#?}")) }
    })
    .await;

    verified::finds_drawn_breaches(&host, &drawn, &mut rng).await;
}

/// The table without the mesh. An application that has accepted a call always answers, so only a slow one is asked again.
async fn record(host: &RealHost) -> Table {
    let (table, _) = until_ok("all applications answer in time", 10 * SECOND, async || {
        let table = host.table().await;
        if table.values().any(|result| result == "accepted") { Err(format!("{table:#?}")) } else { Ok(table) }
    })
    .await;
    table
}

/// The present table, in which nobody may get further than before. A sidecar's port counts as that of its application.
async fn without_gains(host: &RealHost, before: &Table) -> Table {
    let table = host.table().await;
    for (call, result) in &table {
        let same_call = call.replace(",21000", ",5000").replace(",21001", ",8080");
        if result.contains(" sees ") {
            assert_eq!(*result, before[&same_call], "{call}");
        } else if call.starts_with("stranger") && *call == same_call && before[call] == "refused" {
            assert_ne!(result, "accepted", "{call}");
        }
    }
    table
}

/// Waits until each call that was answered before has been answered again.
async fn until_unchanged(host: &RealHost, before: &Table) {
    let missing = std::cell::RefCell::new(answered(before));
    until_ok("all calls work as before", 10 * SECOND, async || {
        let table = without_gains(host, before).await;
        let mut missing = missing.borrow_mut();
        missing.retain(|call, answer| table[call] != *answer);
        if missing.is_empty() { Ok(()) } else { Err(format!("{missing:#?}")) }
    })
    .await;
}

/// Runs the commands that a refusal of `enable` prints.
async fn follow_advice(host: &RealHost) {
    let refusal = host.weft_fails_with("transparent enable", "\n    ").await;
    println!("{refusal}");
    for line in refusal.lines().filter(|line| line.starts_with("    ")) {
        host.shell(line).await.unwrap();
    }
}

/// Puts a script before the real `nft` that fails on an expression, as a kernel without its module does.
async fn remove_from_kernel(host: &RealHost, expression: &str) {
    let script = format!("#!/bin/sh\nsed 's/{expression} /missing /' | /usr/sbin/nft \"$@\"\n");
    std::fs::write("/run/host/nft", script).unwrap();
    host.shell("chmod 755 /run/host/nft").await.unwrap();
}

#[tokio::test]
async fn enable_names_what_it_cannot_keep() {
    if !in_own_network() {
        return;
    }
    let host = RealHost::start(&Drawn::default()).await;

    // `enable` names one rule of a kind for each chain and port, and these differ in that.
    load(&firewall(CONFLICTS));
    let refusal = host.weft_fails_with("transparent enable", "table inet host").await;
    for (chain, rule) in CONFLICTS {
        assert!(refusal.contains(&format!("chain {chain}: {rule}\n")), "{rule}: {refusal}");
    }

    remove_from_kernel(&host, "fib").await;
    host.weft_fails_with("transparent enable", "lacks the expression fib (the kernel module nft_fib_inet)\n").await;
    assert_eq!(host.shell("nft list tables").await.unwrap(), "table inet host\n");
    assert!(!Path::new("/etc/weft.d/transparent.hcl").exists());

    let pod = "weft connect redirect-traffic --proxy-uid 1 --proxy-inbound-port 2 --refuse-unproxied";
    host.client.run(&host.script(pod)).await.unwrap();
}

#[tokio::test]
async fn a_closed_host_survives_restarts_and_reloads() {
    a_closed_host(false).await;
}

#[tokio::test]
#[ignore = "waits for Envoy to drain"]
async fn a_closed_host_with_envoys_survives_restarts_and_reloads() {
    a_closed_host(true).await;
}

async fn a_closed_host(has_envoy: bool) {
    if !in_own_network() {
        return;
    }
    let rules = [
        ("masquerading", "ip saddr 192.0.2.0/24 masquerade"),
        ("input", "ip saddr 100.64.0.0/10 iifname != to79 drop"),
        ("input", "ct state established,related accept"),
        ("input", "ct status dnat accept"),
        ("input", "iif lo accept"),
        ("input", "ip saddr != 10.79.0.3 tcp dport 5000 accept"),
        ("input", "reject with tcp reset"),
        ("output", "ct state established,related accept"),
        ("output", "oif lo accept"),
        ("output", "meta skuid 2001 tcp dport 7000 accept"),
        ("output", "reject with tcp reset"),
    ];
    let mut host = RealHost::start(&Drawn { firewall: firewall(&rules), has_envoy, ..Drawn::default() }).await;
    let before = record(&host).await;
    follow_advice(&host).await;
    host.weft("transparent enable").await.unwrap();
    until_unchanged(&host, &before).await;

    // Answers for the mesh's names appear to come from the resolver, which may be in a tailnet.
    host.shell("nft insert rule inet host output udp dport 8653 accept").await.unwrap();
    verified::until_printed(&host, "dig +short +tries=1 @100.64.0.2 db.service.consul", "10.78.0.1").await;

    a_restart_refuses_no_call(&host).await;
    a_dead_application_refuses(&mut host).await;

    // The proxy looks for the rules while they are missing, and has to find them afterwards.
    host.signal_unit("STOP");
    host.shell("nft delete table inet weft_machine").await.unwrap();
    call(Host::OWN, 1.0, ",10.79.0.1,21000").await;
    host.signal_unit("CONT");
    until("the rules are back", 5 * SECOND, async || host.shell("nft list table inet weft_machine").await.is_ok())
        .await;
    until_unchanged(&host, &before).await;
}

#[tokio::test]
async fn the_rewriting_follows_the_firewall_under_an_open_connection() {
    if !in_own_network() {
        return;
    }
    let host = RealHost::start(&Drawn::default()).await;
    host.weft("transparent enable").await.unwrap();

    // The application answers only after the first line, so a connection can outlast a change of the firewall.
    let stateless =
        [("input", "iif lo accept"), ("input", "tcp dport 5000 accept"), ("input", "meta l4proto tcp drop")];
    let stateful = [&[("input", "ct state established accept")], &stateless[..]].concat();
    for (rules, has_shortcut) in [(&[][..], true), (&stateless, false), (&stateful, true), (&stateless, false)] {
        let pipe = "/run/host/line";
        let caller = format!(
            "rm -f {pipe}; mkfifo {pipe}; exec 3<>/dev/tcp/10.79.0.1/5000; read <{pipe}; echo who is there >&3; cat <&3"
        );
        let stranger = host.stranger;
        let calling = tokio::spawn(async move { stranger.run(&format!("timeout 60 bash -c '{caller}'")).await });
        until("the caller is connected", 10 * SECOND, async || {
            !host.stranger.sh("ss -Htn state established dport 5000").is_empty()
        })
        .await;

        load(&firewall(rules));
        until("the rules have followed the firewall", 10 * SECOND, async || {
            let chain = host.shell("nft list chain inet weft_machine restored_input").await.unwrap();
            chain.contains("established") == has_shortcut
        })
        .await;

        host.shell(&format!("echo >{pipe}")).await.unwrap();
        assert!(calling.await.unwrap().unwrap().contains("db sees 10.79.0.2"));
    }
}

async fn a_restart_refuses_no_call(host: &RealHost) {
    let previous = host.proxies();
    let is_done = Cell::new(false);

    let restart = async {
        host.shell("systemctl restart weft-transparent").await.unwrap();
        until("new proxies have replaced the previous ones", 20 * SECOND, async || {
            let proxies = host.proxies();
            proxies.len() == previous.len() && proxies.iter().all(|pid| !previous.contains(pid))
        })
        .await;
        is_done.set(true);
    };
    let calls = async |caller: Host| {
        while !is_done.get() {
            let results = call(caller, 40.0, ",10.78.0.1,5000").await;
            assert_eq!(answered(&results), results, "{caller:?}");
        }
    };
    tokio::join!(restart, calls(host.stranger), calls(host.client));
}

async fn a_dead_application_refuses(host: &mut RealHost) {
    const DB: &str = ",10.78.0.1,5000";
    host.applications.remove("db");
    assert_eq!(call(host.stranger, 10.0, DB).await[DB], "refused");
    until_result(host.client, DB, "refused").await;
    until_result(as_user(2002), DB, "refused").await;

    host.serve(as_user(2001), "db", 5000).await;
    until_result(host.client, DB, "db sees 10.78.0.2").await;

    // The machine admits its own callers before the servers hear that the port is open.
    until("the servers list no closed port", 10 * SECOND, async || {
        host.agent.get("/v1/weft/closed-ports").await == json!([])
    })
    .await;

    // Another registration cannot close the port.
    let proxy =
        json!({ "DestinationServiceName": "other", "LocalServicePort": 5000, "Config": { "direct_calls": true } });
    let sidecar = json!({ "Kind": "connect-proxy", "Service": "proxy", "Port": 1, "Proxy": proxy, "Meta": { "weft-closed-ports": "5000" } });
    for (address, closed) in [("10.78.0.1", json!([])), ("10.78.0.9", json!(["10.78.0.9:5000"]))] {
        host.agent
            .put("/v1/catalog/register", &json!({ "Node": "other", "Address": address, "Service": sidecar }))
            .await;
        assert_eq!(host.agent.get("/v1/weft/closed-ports").await, closed);
    }
}

#[tokio::test]
async fn a_redirected_machine_keeps_callers_and_ports_apart() {
    if !in_own_network() {
        return;
    }
    let tailscale = firewall(&[("input", "ip saddr 100.64.0.0/10 iifname != to79 drop")]);
    let host = RealHost::start(&Drawn { firewall: tailscale, ..Drawn::default() }).await;

    let proxy = json!({ "Mode": "transparent", "LocalServicePort": 5000, "TransparentProxy": { "TPROXY": true }, "Config": { "bind_address": "0.0.0.0" } });
    host.agent
        .register(&json!({ "Name": "one", "Port": 5001, "Connect": { "SidecarService": { "Proxy": proxy } } }))
        .await;
    let line =
        format!("/run/host/weft connect proxy --sidecar-for one --state-dir= --http-addr {}", host.agent.address());
    let _proxy = Host::OWN.start("proxy", &line, host.scratch.path());

    let redirect = "connect redirect-traffic --proxy-id one-sidecar-proxy --proxy-uid 0";
    for (flag, exporter) in [("", "refused"), ("--open-other-ports", "exporter sees 10.79.0.2")] {
        host.weft(&format!("{redirect} {flag}")).await.unwrap();
        until_result(host.stranger, "100.64.0.2,10.79.0.1,5000", "db sees 100.64.0.2").await;
        until_result(host.stranger, ",10.79.0.1,9100", exporter).await;
    }

    until_result(as_user(2001), ",10.79.0.2,7000", "outside sees 10.79.0.1").await;
    until_result(as_user(2002), ",10.79.0.2,7000", "outside sees 10.79.0.1").await;
    load(&firewall(&[("output", "oif lo accept"), ("output", "meta skuid 2002 tcp dport 7000 drop")]));
    until_result(as_user(2002), ",10.79.0.2,7000", "unreachable").await;
    host.shell("ip rule del lookup 30566").await.unwrap();
    until_result(as_user(2001), ",10.79.0.2,7000", "unreachable").await;
}
