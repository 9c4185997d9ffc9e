//! The wall clock of all processes jumps while their monotonic clock does not, as when a virtual machine resumes.

use serde_json::{Value, json};
use weft_testkit::{
    Agent, BuiltInProxy, Clock, Cluster, Federation, Line, Mesh, Plan, Process, Protocol, ProxyKind, SECOND, Scratch,
    Sidecar, Upstream, binary, free_port, run, until, until_ok,
};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const LEAF: &str = "/v1/agent/connect/ca/leaf/native";

async fn weft(mesh: &Mesh, command: &str) -> (i32, String) {
    let output = run(&Vec::from_iter(format!("{command} --http-addr {}", mesh.agent.address()).split(' '))).await;
    (output.code, output.stdout + &output.stderr)
}

fn is_valid(from: &Value, until: &Value) -> bool {
    let time = |text: &Value| text.as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    (time(from)..time(until)).contains(&jiff::Timestamp::now())
}

async fn until_renewed(proxy: &Sidecar) {
    until_ok("the proxy's certificates are valid", 5 * SECOND, async || {
        let shown = proxy.certificates().await;
        let contexts = shown["certificates"].as_array().unwrap();
        let leaves = Vec::from_iter(contexts.iter().filter_map(|context| context["cert_chain"].get(0)));
        let are_valid = leaves.iter().all(|leaf| is_valid(&leaf["valid_from"], &leaf["expiration_time"]));
        if are_valid && !leaves.is_empty() { Ok(()) } else { Err(shown.to_string()) }
    })
    .await;
}

async fn until_recovered(mesh: &Mesh) {
    until_renewed(&mesh.web).await;
    until_renewed(&mesh.api.envoy).await;
    until_ok("a new connection succeeds", 5 * SECOND, async || mesh.call().await).await;
    until("all proxies are in step", SECOND, async || weft(mesh, "proxies --all").await.0 == 0).await;
}

#[tokio::test]
async fn certificates_follow_the_clock() {
    let Some(clock) = Clock::in_own_process() else { return };
    let mesh = Plan::of(Protocol::Tcp).with_built_in(BuiltInProxy::Caller).start().await;
    mesh.agent.get(LEAF).await;
    for days in [4, 0] {
        clock.set_offset(days * DAY);
        let leaf = mesh.agent.get(LEAF).await;
        assert!(is_valid(&leaf["ValidAfter"], &leaf["ValidBefore"]), "{days}: {}", leaf["ValidAfter"]);
        until_recovered(&mesh).await;
    }
    // The root is not valid yet either.
    clock.set_offset(-4 * DAY);
    until_recovered(&mesh).await;
}

#[tokio::test]
async fn proxies_with_expired_certificates_are_not_in_step() {
    let Some(clock) = Clock::in_own_process() else { return };
    let mesh = Plan::of(Protocol::Tcp).with_built_in(BuiltInProxy::Callee).start().await;
    mesh.agent.get(LEAF).await;
    // So long after its end, only an operator replaces the root.
    clock.set_offset(20 * 365 * DAY);
    let (_, connected) = weft(&mesh, "proxies").await;
    assert_eq!(connected.matches("waiting: certificate").count(), 2, "{connected}");
    let (code, lagging) = weft(&mesh, "proxies --lagging").await;
    assert_eq!((code, lagging.matches("its certificate expired at").count()), (2, 2), "{lagging}");
    let (_, diagnosis) = weft(&mesh, "troubleshoot web api").await;
    assert!(diagnosis.contains("waits for a certificate"), "{diagnosis}");
    let refused = mesh.agent.send("GET", LEAF, "").await;
    assert!(refused.status >= 500 && refused.text().contains("not valid at this time"), "{}", refused.text());
    let (code, rotation) = weft(&mesh, "connect ca rotate").await;
    assert_eq!(code, 0, "{rotation}");
    until_recovered(&mesh).await;
}

#[tokio::test]
async fn wefts_proxy_closes_the_connections_of_a_grant_that_has_ended_meanwhile() {
    let Some(clock) = Clock::in_own_process() else { return };
    let mut mesh = Plan::of(Protocol::Tcp).with_built_in(BuiltInProxy::Both).start().await;
    for command in ["intention create --deny --wait web api", "intention create --for 1h --wait web api"] {
        assert_eq!(weft(&mesh, command).await.0, 0);
    }
    let mut open = Line::open(mesh.upstream).await.unwrap();
    open.exchange("one").await.unwrap();
    mesh.agent.kill();
    clock.set_offset(2 * HOUR);
    until("the open connection is closed", 5 * SECOND, async || open.exchange("two").await.is_err()).await;
}

#[tokio::test]
async fn deleted_names_are_pruned_while_connections_stay_open() {
    let Some(clock) = Clock::in_own_process() else { return };
    let mesh = Plan::of(Protocol::Tcp).with_built_in(BuiltInProxy::Caller).start().await;
    let agent = &mesh.agent;
    let index_of = async |path: &str| -> u64 {
        agent.send("GET", path, "").await.header("x-consul-index").unwrap().parse().unwrap()
    };

    agent.register(&json!({"Name": "job"})).await;
    let registered = index_of("/v1/catalog/service/job").await;
    for action in ["allow", "deny"] {
        agent.intend("web", "job", action).await;
    }
    agent.forget_intention("web", "job").await;
    agent.deregister("job").await;
    let deleted = index_of("/v1/catalog/service/job").await;
    let of_api = index_of("/v1/catalog/service/api").await;
    let mut open = Line::open(mesh.upstream).await.unwrap();
    open.exchange("one").await.unwrap();
    let listener_updates = mesh.api.envoy.stat("listener_manager.listener_modified").await;

    for periods in 1..=2 {
        clock.set_offset(periods * 2 * HOUR);
        let has_pruned = async || agent.log().matches("prune deleted names").count() as i64 >= periods;
        until("the leader has pruned", 5 * SECOND, has_pruned).await;
    }
    assert!(index_of(&format!("/v1/catalog/service/job?index={registered}&wait=10m")).await > deleted);
    assert_eq!(index_of("/v1/catalog/service/api").await, of_api);

    // This write builds Envoy's listener again, from the pruned state.
    assert_eq!(weft(&mesh, "intention create --wait other api").await.0, 0);
    assert_eq!(mesh.api.envoy.stat("listener_manager.listener_modified").await, listener_updates);
    open.exchange("two").await.unwrap();
}

#[tokio::test]
#[ignore = "starts six proxies"]
async fn gateways_and_a_secondary_datacenter_follow_the_clock() {
    let Some(clock) = Clock::in_own_process() else { return };
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("api", Protocol::Tcp).await;
    let upstream = Upstream::new("api", Protocol::Tcp, "dc2", "local");
    dc2.start_service_with("api", Protocol::Tcp, ProxyKind::Envoy, "dc2").await;
    dc1.start_caller("web", ProxyKind::Own, std::slice::from_ref(&upstream)).await;
    dc1.start_gateway("");
    dc2.start_gateway("");
    let mut ingresses = Vec::new();
    for (name, proxy) in [("envoy", ProxyKind::Envoy), ("own", ProxyKind::Own)] {
        let listener = json!({"Port": free_port(), "Protocol": "tcp", "Services": [{"Name": "api"}]});
        let entry = json!({"Kind": "ingress-gateway", "Name": name, "TLS": {"Enabled": true}, "Listeners": [listener]});
        dc1.write_config(&entry).await;
        let gateway = json!({"Kind": "ingress-gateway", "Name": name, "Port": free_port(), "Address": dc1.address});
        dc1.put("/v1/agent/service/register", &gateway).await;
        let logs = Scratch::new();
        ingresses.push((Sidecar::start_gateway(proxy, logs.path(), name, &dc1.address).await, logs));
    }
    // After 400 days, the secondary's intermediate has expired. Its successor is not valid when the clock returns.
    for days in [0, 4, 400, 0, -4] {
        clock.set_offset(days * DAY);
        for proxy in ingresses.iter().map(|(proxy, _)| proxy).chain([dc1.proxy("web"), dc2.proxy("api")]) {
            until_renewed(proxy).await;
        }
        upstream.until_answered_by("dc2").await;
        for datacenter in [&dc1, &dc2] {
            until("all proxies are in step", 5 * SECOND, async || datacenter.weft("proxies --all").await.0 == 0).await;
        }
    }
}

#[tokio::test]
#[ignore = "starts three servers and a client agent"]
async fn agents_renew_their_own_certificates_and_refuse_expired_tokens() {
    const ROOT: &str = "e95b599e-166e-7d80-08ad-aee76e7ddf19";
    let Some(clock) = Clock::in_own_process() else { return };
    let tokens = format!("tokens {{ initial_management = \"{ROOT}\" agent = \"{ROOT}\" default = \"{ROOT}\" }}");
    let mut cluster = Cluster::configured(3, &format!("acl {{ enabled = true default_policy = \"deny\" {tokens} }}"));
    cluster.wait_formed().await;
    let client = cluster.agent(1).await;
    let token = json!({"ExpirationTTL": "1h", "Policies": [{"Name": "global-management"}]}).to_string();
    let token: Value = serde_json::from_str(&client.api().ok("PUT", "/v1/acl/token", &token).await.unwrap()).unwrap();
    let own = format!("/v1/agent/self?token={}", token["SecretID"].as_str().unwrap());
    client.get(&own).await;

    clock.set_offset(4 * DAY);
    assert_eq!(client.try_send("GET", &own, "").await.unwrap().status, 403);
    for agent in cluster.servers.iter().chain([&client]) {
        let took =
            until("the certificate is renewed", 3 * SECOND, async || agent.log().contains("renewed the cert")).await;
        assert!(took < 10 * SECOND, "{} has waited for its periodic check", agent.setup.name);
    }
    for server in &mut cluster.servers {
        server.kill();
        server.restart();
        server.put("/v1/kv/a", "b").await;
        client.put("/v1/kv/a", "c").await;
    }
}

#[tokio::test]
async fn the_snapshot_agent_keeps_its_interval_and_its_newest_snapshot() {
    let Some(clock) = Clock::in_own_process() else { return };
    let scratch = Scratch::new();
    let agent = Agent::standalone(&[]).await;
    let folder = scratch.path().join("saved");
    let address = agent.address();
    std::fs::create_dir(&folder).unwrap();
    let flags =
        ["snapshot", "agent", "--retain", "1", "--http-addr", &address, "--local-path", folder.to_str().unwrap()];
    let mut command = std::process::Command::new(binary());
    let mut saver = Process::start("saver", command.args(flags), scratch.path());
    until("the first snapshot is saved", 5 * SECOND, async || saver.log().contains("Saved")).await;
    until("the next snapshot is saved", 5 * SECOND, {
        // The wait for the next snapshot may not have begun at the first jump.
        let mut hours = 0;
        let clock = &clock;
        let saver = &saver;
        async move || {
            hours += 2;
            clock.set_offset(hours * HOUR);
            saver.log().matches("Saved").count() > 1
        }
    })
    .await;
    saver.signal("TERM");
    saver.exit().await;
    clock.set_offset(0);
    let saved = run(&[&flags[..], &["--interval", "0"]].concat()).await.stdout;
    assert!(std::path::Path::new(saved.trim().rsplit(' ').next().unwrap()).exists(), "{saved}");
}
