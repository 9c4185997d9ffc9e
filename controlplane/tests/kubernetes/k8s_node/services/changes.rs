//! Routes, selectors and Deployments change while calls go on.

use std::collections::BTreeMap;

use serde_json::json;
use weft_testkit::kubernetes::{apply, sh};

use super::{App, MESHED, NONE, PROXIES, route, run_in, service, until_available, until_both_answered};

/// Makes `change` while both callers call each `HOST:PORT`, on one connection and on new ones. No call may get another
/// answer than those beside it.
async fn under_calls(expected: &[(&str, &str)], change: impl Future<Output = ()>) {
    let targets = expected.iter().map(|(to, _)| *to).collect::<Vec<_>>().join(" ");
    let start = format!(
        r#"rm -rf /tmp/calls; mkdir -p /tmp/calls; cd /tmp/calls
           for to in {targets}; do for connection in close keep-alive; do
             curl -sSNf -m 20 --rate 10/s -H "connection: $connection" "http://$to/?[1-2000]" >$to,$connection 2>&1 </dev/null &
             echo $! >>.pids
           done; done"#
    );
    for proxy in PROXIES {
        run_in((MESHED, proxy), &start).await;
    }
    change.await;
    let mut counts = BTreeMap::<_, usize>::new();
    let mut is_right = true;
    for proxy in PROXIES {
        for line in run_in((MESHED, proxy), "cd /tmp/calls; kill $(cat .pids); grep . *").await.lines() {
            let (to, rest) = line.split_once(',').unwrap();
            let answer = rest.split_once(':').unwrap().1;
            is_right &= expected.iter().any(|it| it.0 == to && it.1.split(' ').any(|right| right == answer));
            *counts.entry(format!("{proxy} {line}")).or_default() += 1;
        }
    }
    assert!(is_right && counts.len() >= 4 * expected.len(), "{counts:#?}");
    eprintln!("{} calls", counts.values().sum::<usize>());
}

/// The routes of the port 81 also change its protocol.
pub(super) async fn a_route_comes_and_goes() {
    let ports = [(80, 8080), (81, 9090)];
    apply(MESHED, &["a", "b"].map(|app| service(app, &ports, json!({"selector": {"app": app}}))).concat()).await;
    let direct = [("a:80", "a:8080"), ("a:81", "a:9090"), ("b:81", "b:9090")];
    until_both_answered(&direct).await;
    under_calls(&[("a:80", "a:8080 b:8080"), ("a:81", "a:9090"), ("b:81", "b:9090")], async {
        for _ in 0..2 {
            let routes = [
                route("a", ("a", 81), ("a", 81)),
                route("b", ("b", 81), ("b", 81)),
                route("to-b", ("a", 80), ("b", 80)),
            ];
            apply(MESHED, &routes.concat()).await;
            until_both_answered(&[("a:80", "b:8080")]).await;
            sh(&format!("kubectl -n {MESHED} delete httproutes --all")).await;
            until_both_answered(&direct).await;
        }
    })
    .await;
}

pub(super) async fn a_new_selector_fails_no_call() {
    let select = async |app: &str| {
        apply(MESHED, &service("live", &[(80, 8080), (81, 7070), (5000, 5000)], json!({"selector": {"app": app}})))
            .await;
        until_both_answered(&[("live:80", &format!("{app}:8080")), ("live:81", &format!("{app}:7070"))]).await;
    };
    select("a").await;
    // As with kube-proxy, a TCP connection stays with its pod.
    let talk = "rm -f /tmp/end; (for _ in $(seq 300); do echo open; sleep 1; cat /tmp/end && break; done; sleep 20) 2>/dev/null </dev/null |
                  nc live 5000 >/tmp/echoed 2>&1 &
                for _ in $(seq 20); do grep -q open /tmp/echoed && break; sleep 1; done";
    for proxy in PROXIES {
        run_in((MESHED, proxy), talk).await;
    }
    under_calls(&[("live:80", "a:8080 b:8080 plain:8080"), ("live:81", "a:7070 b:7070 plain:7070")], async {
        for app in ["b", "plain", "a", "b"] {
            select(app).await;
        }
    })
    .await;
    for proxy in PROXIES {
        let end = "echo end >/tmp/end; for _ in $(seq 20); do grep end /tmp/echoed && break; sleep 1; done";
        assert_eq!(run_in((MESHED, proxy), end).await, "end", "{proxy}");
    }
}

/// The new pods have the account of `a`, whose Service does not select them.
pub(super) async fn a_deployment_moves_into_the_mesh() {
    let ports = [(80, 8080), (81, 9090)];
    let services = ["a", "plain"].map(|app| service(app, &ports, json!({"selector": {"app": app}}))).concat();
    let unready = service("unready", &ports, json!({"selector": {"tier": "new"}, "publishNotReadyAddresses": true}));
    apply(MESHED, &[services, unready].concat()).await;
    let expected = [("a:80", "a:8080"), ("plain:80", "plain:8080"), ("plain:81", "plain:9090")];
    until_both_answered(&expected).await;
    under_calls(&expected, async {
        apply(MESHED, &App { is_ready: false, tier: "new", ..App::new("plain", "one", "weft") }.yaml()).await;
        until_both_answered(&[("unready:80", "plain:8080")]).await;
        for proxy in ["weft", NONE] {
            apply(MESHED, &App::new("plain", "one", proxy).yaml()).await;
            until_available(MESHED).await;
            until_both_answered(&expected).await;
        }
    })
    .await;
}
