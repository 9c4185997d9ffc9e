//! gRPC's released libraries for Go, Python and Java, as clients and as servers. The servers listen on all addresses, so each test
//! has a network of its own.

use std::cell::Cell;
use std::time::Instant;

use rcgen::KeyPair;
use serde_json::{Value, json};
use weft_testkit::{SECOND, in_own_network, until};

use super::programs::{Kind, Mesh, Program};
use super::{assert_enforced, until_state, weft};

const DEADLINE_EXCEEDED: &str = "4 ";
const PERMISSION_DENIED: &str = "7 ";
const UNAVAILABLE: &str = "14 ";

/// Runs a test with a client `web` and two instances of `api`: once for each library in each role.
async fn with_each_library(test: impl AsyncFn(&mut Mesh, &mut Program, &mut [Program; 2])) {
    if !in_own_network() {
        return;
    }
    for (client, server) in [(Kind::Java, Kind::Go), (Kind::Python, Kind::Java), (Kind::Go, Kind::Python)] {
        eprintln!("{client:?} calls {server:?}");
        let mut mesh = Mesh::start().await;
        let mut api = [mesh.add(server, ("api", "v1"), &[]).await, mesh.add(client, ("api", "v2"), &[]).await];
        mesh.write(resolver(json!({}))).await;
        let mut web = mesh.add(client, ("web", "web"), &["api"]).await;
        web.until("api", "v1").await;
        test(&mut mesh, &mut web, &mut api).await;
    }
}

/// An entry for `api` with these fields.
fn entry(kind: &str, mut fields: Value) -> Value {
    (fields["Kind"], fields["Name"]) = (kind.into(), if kind == "mesh" { kind } else { "api" }.into());
    fields
}

fn resolver(mut fields: Value) -> Value {
    fields["Subsets"] = json!({"v1": {"Filter": "v1 in Service.Tags"}, "v2": {"Filter": "v2 in Service.Tags"}});
    fields["DefaultSubset"] = "v1".into();
    entry("service-resolver", fields)
}

/// Repeats `calls` until `change` has ended.
async fn during(change: impl Future<Output = ()>, calls: impl AsyncFn()) {
    let has_ended = Cell::new(false);
    let changing = async {
        change.await;
        has_ended.set(true);
    };
    let calling = async {
        while !has_ended.get() {
            calls().await;
        }
    };
    tokio::join!(changing, calling);
}

#[tokio::test]
#[ignore = "needs gRPC's libraries: make nightly"]
async fn libraries_and_sidecars_call_each_other_through_a_root_rotation() {
    if !in_own_network() {
        return;
    }
    let mesh = Mesh::start().await;
    let names = ["go", "python", "java_1", "envoy", "own"];
    let mut all = Vec::new();
    for (kind, name) in [Kind::Go, Kind::Python, Kind::Java, Kind::Envoy, Kind::Own].into_iter().zip(names) {
        all.push(mesh.add(kind, (name, name), &names).await);
    }
    let pairs = || all.iter().flat_map(|from| names.map(|to| (from, to)));
    for (from, to) in pairs() {
        from.until(to, to).await;
    }
    until_state(&mesh.agent, "in-step").await;
    let checks = weft(&mesh.agent, "troubleshoot proxy --proxy-id go-sidecar-proxy --upstream-envoy-id python").await;
    assert_eq!(checks.code, 0, "{}", checks.stdout);
    assert_enforced(&mesh.agent, "intention create --deny * *").await;
    for (from, to) in pairs() {
        from.expect(to, "Who", PERMISSION_DENIED).await;
        assert_enforced(&mesh.agent, &format!("intention create --allow {} {to}", from.id)).await;
        from.expect(to, "Who", to).await;
    }
    let rotations = async {
        for _ in 0..2 {
            let before: Vec<_> = all[..3].iter().map(|program| (program, mesh.leaf(program))).collect();
            let config =
                json!({"PrivateKey": KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem()});
            mesh.put("/v1/connect/ca/configuration", json!({"Provider": "consul", "Config": config})).await;
            until("the leaves are new", 40 * SECOND, async || before.iter().all(|(it, leaf)| mesh.leaf(it) != *leaf))
                .await;
            for program in &all[..3] {
                let what = format!("{} presents its new leaf", program.id);
                until(&what, 4 * SECOND, async || mesh.presents_leaf(program).await).await;
            }
        }
        let renewed = Instant::now();
        until("clients have read the files", 4 * SECOND, async || renewed.elapsed() > 3 * SECOND).await;
        until_state(&mesh.agent, "in-step").await;
    };
    during(rotations, async || {
        for (from, to) in pairs() {
            from.expect(to, "Who", to).await;
            assert_eq!(from.call("new", to, "Who").await, to, "from {}", from.id);
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs gRPC's libraries: make nightly"]
async fn no_call_of_a_grpc_client_fails_in_a_canary() {
    with_each_library(async |mesh, web, _| {
        let steps = async {
            for (percent, expected) in [(10, 5..=90), (50, 130..=270), (100, 400..=400), (0, 0..=0), (100, 400..=400)] {
                let splits = [("v1", 100 - percent), ("v2", percent)].into_iter().filter(|(_, weight)| *weight > 0);
                let splits: Value =
                    splits.map(|(subset, weight)| json!({"ServiceSubset": subset, "Weight": weight})).collect();
                mesh.write(entry("service-splitter", json!({"Splits": splits}))).await;
                let mut count = 0;
                for _ in 0..400 {
                    let answer = web.call("kept", "api", "Who").await;
                    assert!(answer.starts_with('v'), "{answer}");
                    count += u32::from(answer == "v2");
                }
                assert!(expected.contains(&count), "{count} of 400 calls at {percent} %");
            }
        };
        during(steps, async || web.expect("api", "Who", "v").await).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs gRPC's libraries: make nightly"]
async fn grpc_clients_obey_routes_timeouts_retries_and_failover() {
    with_each_library(async |mesh, web, api| {
        let route = |method: &str, to: Value| {
            json!({"Match": {"HTTP": {"GRPC": {"Service": "test.Test", "Method": method}}}, "Destination": to})
        };
        let to_v2 = |http: Value| json!({"Match": {"HTTP": http}, "Destination": {"ServiceSubset": "v2"}});
        let routes = [
            to_v2(json!({"Header": [{"Name": "x-canary", "Exact": "yes"}], "Methods": ["POST"], "Hosts": ["api"]})),
            to_v2(json!({"PathSegments": "/test.Test/New"})),
            to_v2(json!({"PathExact": "/test.Test/Old"})),
            to_v2(json!({"PathExact": "/test.Test/Any", "CaseInsensitive": true})),
            to_v2(json!({"Header": [{"Name": "x-in", "Range": {"Start": 1, "End": 5}}]})),
            to_v2(json!({"Header": [{"Name": "x-out", "Range": {"Start": 1, "End": 5}, "Invert": true}]})),
            route("Year", json!({"RequestTimeout": "8760h"})),
            route("Slow", json!({"RequestTimeout": "200ms"})),
            route("Flaky", json!({"NumRetries": 2, "RetryOn": ["unavailable"]})),
            route("Fault", json!({"Fault": {"Abort": {"Status": 403}}})),
            route("Idle", json!({"IdleTimeout": "1s"})),
        ];
        mesh.write(entry("service-router", json!({"Routes": routes}))).await;
        let started = Instant::now();
        web.expect("api", "Slow", DEADLINE_EXCEEDED).await;
        assert!(started.elapsed() < 20 * SECOND, "the call has run until the program's own deadline");
        for (call, answer) in [
            ("Who x-canary=yes", "v2"),
            ("New", "v2"),
            ("Newer", "v1"),
            ("Old", "v2"),
            ("old", "v1"),
            ("aNY", "v2"),
            ("Who x-in=4", "v2"),
            ("Who x-in=5", "v1"),
            ("Who x-in=05", "v1"),
            ("Who x-out=4", "v1"),
            ("Who x-out=5", "v2"),
            ("Year", "v1"),
            ("Flaky", "v1"),
            ("OtherFlaky", UNAVAILABLE),
            ("Fault", PERMISSION_DENIED),
            ("Idle", UNAVAILABLE),
        ] {
            web.expect("api", call, answer).await;
        }
        web.process.restart();
        web.expect("api", "Idle", UNAVAILABLE).await;
        web.expect("api", "Who", "v1").await;
        mesh.write(entry("mesh", json!({"TLS": {"Outgoing": {"TLSMinVersion": "TLSv1_3"}}}))).await;
        web.expect("api", "Who", UNAVAILABLE).await;
        mesh.write(entry("mesh", json!({}))).await;
        let hash = json!({"Policy": "maglev", "HashPolicies": [{"Field": "header", "FieldValue": "x-user"}]});
        mesh.write(resolver(json!({"LoadBalancer": hash}))).await;
        web.expect("api", "Who x-user=ann", "v1").await;

        for (status, answer) in [("critical", UNAVAILABLE), ("passing", "v1")] {
            mesh.put("/v1/agent/check/update/service:v1-sidecar-proxy", json!({"Status": status})).await;
            web.until("api", answer).await;
        }

        let _standby = mesh.add(Kind::Own, ("standby", "standby"), &[]).await;
        let failover = async {
            let standby = json!({"Service": "standby"});
            let v2 = json!({"ServiceSubset": "v2"});
            for failover in [json!({"v1": v2}), json!({}), json!({"v1": {"Targets": [v2, standby]}}), json!({"v1": standby})] {
                mesh.write(resolver(json!({"Failover": failover}))).await;
            }
        };
        during(failover, async || web.expect("api", "Who", "v1").await).await;
        for (status, answer) in [("critical", "standby"), ("passing", "v1")] {
            mesh.put("/v1/agent/check/update/service:v1-sidecar-proxy", json!({"Status": status})).await;
            web.until("api", answer).await;
        }
        api[0].process.kill();
        web.until("api", "standby").await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs gRPC's libraries: make nightly"]
async fn grpc_servers_enforce_a_restriction_or_refuse_the_call() {
    with_each_library(async |mesh, web, _| {
        let keys = json!({"Remote": {"URI": "https://127.0.0.1:1/keys"}});
        mesh.write(entry("jwt-provider", json!({"JSONWebKeySet": keys}))).await;
        let permissions = json!([
            {"Action": "deny", "HTTP": {"PathPrefix": "/test.Test/Admin", "Methods": ["POST"]}},
            {"Action": "deny", "HTTP": {"Header": [{"Name": "x-role", "Contains": "Guest", "IgnoreCase": true}]}},
            {"Action": "deny", "HTTP": {"Header": [{"Name": "x-team", "Exact": "red"}]}},
            {"Action": "deny", "HTTP": {"Header": [{"Name": "x-debug", "Present": true}]}},
            {"Action": "deny", "HTTP": {"PathExact": "/test.Test/Host", "Header": [{"Name": "host", "Exact": "api"}]}},
            {"Action": "deny", "HTTP": {"PathExact": "/test.Test/Agent", "Header": [{"Name": "user-agent", "Prefix": "grpc"}]}},
            {"Action": "deny", "HTTP": {"PathExact": "/test.Test/Own", "Header": [{"Name": "grpc-x", "Present": true}]}},
            {"Action": "deny", "HTTP": {"PathExact": "/test.Test/Odd", "Header": [{"Name": "x~y", "Present": true}]}},
            {"Action": "allow", "HTTP": {"PathExact": "/test.Test/Token"}, "JWT": {"Providers": [{"Name": "api"}]}},
            {"Action": "deny", "HTTP": {"PathRegex": ".*/Token"}},
        ]);
        mesh.write(entry("service-intentions", json!({"Sources": [{"Name": "web", "Permissions": permissions}]}))).await;
        web.expect("api", "Who x-role=user x-team=blue", "v1").await;
        for method in ["AdminWho", "Host", "Agent", "Own", "Odd", "Token", "../Who"] {
            web.expect("api", method, PERMISSION_DENIED).await;
        }
        for headers in ["x-role=a-GUEST", "x-team=blue x-team=red", "x-debug=", "x-forwarded-client-cert=x"] {
            web.expect("api", &format!("Who {headers}"), PERMISSION_DENIED).await;
        }
        assert_enforced(&mesh.agent, "grant web api --for 10s --path-prefix /test.Test/Who").await;
        web.expect("api", "Who x-team=red", "v1").await;
        web.expect("api", "AdminWho", PERMISSION_DENIED).await;
        until("the grant ends", 30 * SECOND, async || weft(&mesh.agent, "grant list").await.stdout.contains("no grants")).await;
        assert_enforced(&mesh.agent, "intention create --deny cron api").await;
        web.expect("api", "Who x-team=red", PERMISSION_DENIED).await;
        for (kind, fields) in [
            ("service-defaults", json!({"RateLimits": {"InstanceLevel": {"RequestsPerSecond": 1000}}})),
            ("service-defaults", json!({"ExtAuthz": {"Service": "web"}})),
            ("service-defaults", json!({"MaxInboundConnections": 100})),
            ("mesh", json!({"TLS": {"Incoming": {"TLSMinVersion": "TLSv1_3"}}})),
        ] {
            mesh.write(entry(kind, fields)).await;
            web.expect("api", "Who", PERMISSION_DENIED).await;
            assert!(weft(&mesh.agent, "proxies").await.stdout.contains("; the calls are refused"));
            mesh.write(entry(kind, json!({}))).await;
            web.expect("api", "Who", "v1").await;
        }
        // The server loses its listener, and callers keep its address.
        let moved = json!({"protocol": "grpc", "bind_address": "127.0.0.2"});
        mesh.put("/v1/config", json!({"Kind": "proxy-defaults", "Name": "global", "Config": moved})).await;
        web.until("api", UNAVAILABLE).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs gRPC's libraries: make nightly"]
async fn grpc_programs_survive_restarts_and_count_only_while_they_answer() {
    with_each_library(async |mesh, web, api| {
        api[0].process.signal("STOP");
        assert_eq!(weft(&mesh.agent, "intention create --deny web api --wait --timeout 2s").await.code, 2);
        api[0].process.signal("CONT");
        web.until("api", PERMISSION_DENIED).await;

        api[0].companion.restart();
        web.companion.restart();
        assert_enforced(&mesh.agent, "intention delete web api").await;
        during(until_state(&mesh.agent, "in-step"), async || web.expect("api", "Who", "v1").await).await;

        let cut = weft(&mesh.agent, "intention create --deny other api --cut").await;
        assert!(cut.code != 0 && (cut.stdout + &cut.stderr).contains("cannot end running calls"));
        api.iter_mut().for_each(|server| server.process.restart());
        until_state(&mesh.agent, "in-step").await;

        mesh.agent.kill();
        api[0].process.restart();
        web.process.restart();
        web.until("api", "v1").await;
    })
    .await;
}
