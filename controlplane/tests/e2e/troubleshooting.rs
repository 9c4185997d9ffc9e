//! `weft troubleshoot`, `weft proxy config`, `weft proxies --wait` and `weft lint` with real sidecars.

use std::net::TcpListener;
use std::time::Duration;

use serde_json::json;
use weft_testkit::{BuiltInProxy, Mesh, Plan, Protocol, caller, run, until_ok};

/// Runs a command until it ends with this code and prints all these texts.
async fn expect(mesh: &Mesh, command: &str, code: i32, texts: &[&str]) {
    let address = mesh.agent.address();
    let arguments: Vec<_> = command.split(' ').chain(["--http-addr", &address]).collect();
    until_ok(command, Duration::from_secs(20), async || {
        let shown = run(&arguments).await;
        assert!(!shown.stdout.contains("PRIVATE KEY"), "{}", shown.stdout);
        let fits = shown.code == code && texts.iter().all(|text| shown.stdout.contains(text));
        if fits { Ok(()) } else { Err(format!("exit code {}\n{}{}", shown.code, shown.stdout, shown.stderr)) }
    })
    .await;
}

#[tokio::test]
async fn each_cause_of_a_failed_call_is_named() {
    let mut mesh = Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Callee).start().await;
    let admin = format!("-envoy-admin-endpoint {}", mesh.web.admin_address());
    let check = format!("troubleshoot proxy {admin} -upstream-envoy-id api");
    expect(&mesh, "proxies --wait 0", 0, &["in force on 2 of 2 proxies"]).await;
    expect(&mesh, &format!("troubleshoot upstreams {admin}"), 0, &[&format!("api:127.0.0.1:{}", mesh.upstream)]).await;
    expect(&mesh, &check, 0, &["✓ Certificates are valid", "✓ Route for", "✓ Healthy endpoints", "✓ web may call"])
        .await;
    let own = format!("troubleshoot proxy -envoy-admin-endpoint {} --upstream db", mesh.api.envoy.admin_address());
    expect(&mesh, &own, 2, &["✓ Certificates are valid", "✕ No listener for upstream \"db\""]).await;
    expect(&mesh, "proxy config web --full", 0, &["=== sds leaf: held", "/svc/web until", "\"stat_prefix\""]).await;
    expect(&mesh, "lint", 0, &["No findings"]).await;

    mesh.agent.intend("web", "api", "deny").await;
    mesh.agent.put("/v1/agent/check/fail/service:api-1", &json!(null)).await;
    expect(&mesh, &check, 2, &["✕ web may not call api, by intention", "✕ No healthy endpoints", "✕ 0 of 1"]).await;

    mesh.web.process.expect_complaint("Address already in use");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let upstreams = json!([{ "DestinationName": "other", "LocalBindPort": port }]);
    mesh.agent.register(&caller("web", mesh.web_public, &upstreams)).await;
    expect(&mesh, "proxy config web listeners --diff", 2, &[&format!("other:127.0.0.1:{port}: refused")]).await;
    expect(&mesh, &check, 2, &["✕ Proxy has rejected its configuration"]).await;
    expect(&mesh, "lint", 2, &["[unknown-service] service web: the upstream other"]).await;

    mesh.api.envoy.kill();
    expect(&mesh, "proxies --lagging", 2, &["away", "web-sidecar-proxy refused other:"]).await;
    expect(&mesh, "troubleshoot proxy --proxy-id api", 2, &["not connected to any server"]).await;
}

#[tokio::test]
async fn a_suspended_proxy_holds_the_former_rules() {
    let mesh = Plan::of(Protocol::Tcp).start().await;
    expect(&mesh, "troubleshoot proxy --proxy-id web --upstream api", 0, &["✓ Healthy endpoints"]).await;
    mesh.api.envoy.process.signal("STOP");
    mesh.agent.intend("intruder", "api", "deny").await;
    expect(&mesh, "proxies --wait 0 --timeout 300ms", 2, &["waiting", "in force on 1 of 2 proxies"]).await;
    expect(&mesh, "proxy config api --diff", 2, &[": waiting\n", "\n+ .filter_chains[0]", "intruder"]).await;
    mesh.api.envoy.process.signal("CONT");
    expect(&mesh, "proxies --wait 0", 0, &["in force on 2 of 2 proxies"]).await;
    expect(&mesh, "proxy config api --diff", 0, &["holds all that it was sent"]).await;
}
