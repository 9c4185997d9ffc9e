//! `weft verify` on one machine, with both proxies. `real_hosts/verified.rs` probes across network namespaces.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::process::Command;

use serde_json::{Value, json};
use weft_testkit::{
    Agent, Process, ProxyKind, SECOND, Scratch, binary, callee, caller, envoy_binary, envoy_bootstrap, free_port,
    in_own_network, run, until_ok,
};

/// Waits until `weft verify api` has this exit code, and a result with this text. Returns that result.
async fn until_found(agent: &Agent, code: i32, text: &str) -> Value {
    let (result, _) = until_ok(text, 10 * SECOND, async || {
        let ended = run(&["verify", "api", "--format", "json", "--http-addr", &agent.address()]).await;
        let answer: Value = serde_json::from_str(&ended.stdout).map_err(|_| ended.stderr.clone())?;
        let found = answer["Results"].as_array().unwrap().iter().find(|result| result.to_string().contains(text));
        if ended.code != code {
            return Err(ended.stdout);
        }
        found.cloned().ok_or(ended.stdout)
    })
    .await;
    result
}

async fn probes_leave_no_trace_and_name_the_broken_hop(calling: ProxyKind, called: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let application = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    application.set_nonblocking(true).unwrap();

    let mut registration = callee("api", "api", application.local_addr().unwrap().port(), free_port());
    registration["Connect"]["SidecarService"]["Checks"] = json!([{ "TTL": "1h", "Status": "passing" }]);
    agent.register(&registration).await;
    agent
        .register(&caller("web", free_port(), &json!([{ "DestinationName": "api", "LocalBindPort": free_port() }])))
        .await;
    let web = calling.sidecar_for(&scratch, &agent, "web").await;
    let mut api = called.sidecar_for(&scratch, &agent, "api").await;

    for protocol in ["tcp", "http"] {
        let defaults = json!({ "Kind": "service-defaults", "Name": "api", "Protocol": protocol });
        agent.write_config(&defaults).await;
        let result = until_found(&agent, 0, "and its application").await;
        assert_eq!(result["From"], "web");
        assert_eq!(result.to_string().contains("not tested: TLS with Envoy"), !matches!(called, ProxyKind::Own));
    }
    assert_eq!(application.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    assert_eq!(web.sum_of_stats("^cluster.api.*upstream_cx_total$").await, 0);
    assert_eq!(api.sum_of_stats("^cluster.local_app.*upstream_cx_total$").await, 0);
    assert_eq!(
        api.sum_of_stats("public_listener.*downstream_cx_total$|^listener.*ssl.(handshake|connection_error)$").await,
        0
    );
    assert_eq!(agent.get("/v1/weft/refusals").await["Pairs"], json!([]));

    // A denied call is not expected to work.
    agent.intend("web", "api", "deny").await;
    assert_eq!(agent.get("/v1/weft/verify?name=api").await["Results"].as_array().unwrap().len(), 1);
    for (caller, reason) in [("caller=web", "the intentions deny web"), ("roots=other", "is not trusted")] {
        let arriving = agent.get(&format!("/v1/weft/verify?name=api&from=web&{caller}")).await;
        assert!(arriving["Outcome"] == "failed" && arriving.to_string().contains(reason), "{arriving}");
    }
    agent.forget_intention("web", "api").await;

    drop(application);
    assert_eq!(until_found(&agent, 2, "does not reach its application").await["Hop"], "application");
    api.kill();
    assert_eq!(until_found(&agent, 2, "does not reach the sidecar").await["Hop"], "sidecar");

    // Nobody vouches for the address in a mere registration.
    let bystander = TcpListener::bind("127.0.0.1:0").unwrap();
    bystander.set_nonblocking(true).unwrap();
    let port = bystander.local_addr().unwrap().port();
    let proxy = json!({ "DestinationServiceName": "api", "LocalServicePort": 1 });
    let sidecar = json!({ "Kind": "connect-proxy", "Service": "made-up", "Port": port, "Proxy": proxy });
    agent.deregister("api").await;
    agent.put("/v1/catalog/register", &json!({ "Node": "other", "Address": "127.0.0.1", "Service": sidecar })).await;
    until_found(&agent, 3, "other/made-up is not connected").await;
    assert_eq!(bystander.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[tokio::test]
async fn a_missing_listener_is_a_failure() {
    let agent = Agent::standalone(&[]).await;
    let upstream =
        json!({ "DestinationName": "db", "DestinationType": "prepared_query", "LocalBindPort": free_port() });
    let mut registration = caller("api", free_port(), &json!([upstream]));
    registration["Connect"]["SidecarService"]["Proxy"]["Config"] = json!({ "bind_address": "nowhere" });
    registration["Connect"]["SidecarService"]["Checks"] = json!([{ "TTL": "1h" }]);
    agent.register(&registration).await;

    assert_eq!(until_found(&agent, 2, "accepts no connections").await["Hop"], "sidecar");
    assert_eq!(until_found(&agent, 2, "no listener for its upstream").await["Hop"], "caller");
}

#[tokio::test]
async fn a_caller_without_rules_or_a_common_tls_version_is_not_verified() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let application = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut api = callee("api", "api", application.local_addr().unwrap().port(), free_port());
    api["Connect"]["SidecarService"]["Checks"] = json!([{ "TTL": "1h", "Status": "passing" }]);
    agent.register(&api).await;

    let mut web = caller("web", free_port(), &json!([]));
    web["Connect"]["SidecarService"]["Proxy"] =
        json!({ "Mode": "transparent", "TransparentProxy": { "OutboundListenerPort": free_port() } });
    agent.register(&web).await;
    let _web = ProxyKind::Own.sidecar_for(&scratch, &agent, "web").await;
    let _api = ProxyKind::Own.sidecar_for(&scratch, &agent, "api").await;

    assert_eq!(until_found(&agent, 3, "no rules of weft redirect").await["Hop"], "caller");

    let outgoing = json!({ "TLSMinVersion": "TLSv1_2", "TLSMaxVersion": "TLSv1_2" });
    let tls = json!({ "Incoming": { "TLSMinVersion": "TLSv1_3" }, "Outgoing": outgoing });
    agent.write_config(&json!({ "Kind": "mesh", "TLS": tls })).await;
    until_found(&agent, 2, "no common version").await;
}

#[tokio::test]
async fn envoy_probes_the_built_in_proxy() {
    probes_leave_no_trace_and_name_the_broken_hop(ProxyKind::Envoy, ProxyKind::Own).await;
}

#[tokio::test]
async fn the_built_in_proxy_probes_envoy() {
    probes_leave_no_trace_and_name_the_broken_hop(ProxyKind::Own, ProxyKind::Envoy).await;
}

#[tokio::test]
async fn the_prober_of_a_pod_serves_its_envoy() {
    // The admin port of a pod is fixed.
    if !in_own_network() {
        return;
    }
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let application = TcpListener::bind("127.0.0.1:0").unwrap();
    agent.register(&callee("api", "api", application.local_addr().unwrap().port(), free_port())).await;

    let bootstrap = envoy_bootstrap(&["--sidecar-for", "api", "--http-addr", &agent.address()]).await;
    let mut envoy = Command::new(envoy_binary());
    envoy.args(["--disable-hot-restart", "--concurrency", "1", "--config-yaml", &bootstrap]);
    let _envoy = Process::start("envoy", &mut envoy, scratch.path());
    until_found(&agent, 3, "runs no probes").await;

    let port = &agent.get("/v1/agent/xds").await["xDS"]["Ports"]["Plaintext"];
    let mut prober = Command::new(binary());
    prober
        .args(["k8s", "prober"])
        .env("CONNECT_PROXY_ID", "api-sidecar-proxy")
        .env("WEFT_GRPC_ADDR", format!("127.0.0.1:{port}"));
    let _prober = Process::start("prober", &mut prober, scratch.path());
    until_found(&agent, 0, "listens only on loopback").await;
}
