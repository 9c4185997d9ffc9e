//! Datacenters from `weft init`, and machines that join them with a token.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use weft_settings::MachineToken;
use weft_testkit::{
    Backend, Process, SECOND, Server, Setup, Sidecar, binary, envoy_binary, free_port, tcp, until, until_ok,
};

use crate::secured::{Datacenter, logged, on, read, service_token, weft};

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_token_changes_nothing_and_no_token_is_stored_or_logged() {
    let dc = Datacenter::start().await;
    let token = dc.token("m1 --service web").await;
    let outdated = dc.token("m2 --ttl 1ms").await;
    let refused = async |setup: Setup, words: &str| {
        let listed = async || (dc.weft("machine list").await.unwrap(), dc.weft("acl token list").await.unwrap());
        let before = listed().await;
        let data_dir = setup.data_dir.clone();
        let refusal = dc.cluster.refusal(setup).await;
        assert!(refusal.contains(words), "{refusal}");
        assert_eq!(listed().await, before);
        assert!(!data_dir.join("machine.json").exists() && !data_dir.join("machine.pending.json").exists());
    };
    let decoded = MachineToken::decode(&token).unwrap();
    let mut renamed = decoded.clone();
    renamed.membership.node = "m2".into();
    refused(dc.machine(2, "m2", &outdated, json!([])), "the join token has expired").await;
    refused(dc.machine(2, "m2", &renamed.encode(), json!([])), "the join token is unknown").await;
    refused(dc.machine(2, "m2", &token, json!([])), "the join token is for \"m1\"").await;
    refused(dc.machine(3, "m1", &token, json!([{"name": "db"}])), "does not name the service \"db\"").await;
    let as_flag = vec!["--join-token".to_owned(), token.trim().to_owned()];
    refused(Setup { more: as_flag, ..dc.machine(3, "m1", "", json!([])) }, "found a join token").await;

    // An agent that expects another CA does not send the secret, so the token stays unused.
    let mut pinned = decoded.clone();
    pinned.membership.roots =
        MachineToken::decode(&Datacenter::start().await.token("m1").await).unwrap().membership.roots;
    let distrustful = Server::start(dc.machine(4, "m1", &pinned.encode(), json!([])), dc.cluster.path());
    logged(&distrustful, "issued by another CA").await;
    drop(distrustful);

    let _agent = dc.join(dc.machine(3, "m1", &token, json!([{"name": "web"}]))).await;
    refused(dc.machine(5, "m1", &token, json!([])), "the join token was used already").await;
    for (flags, words) in [
        ("m1", "409"),
        ("n1 --replace", "is a server"),
        ("m3 --service consul", "400"),
        ("m3 --service *", "Services: expected"),
        ("m3 --ttl 25h", "TTL: expected"),
    ] {
        let refusal = dc.weft(&format!("machine token --for {flags}")).await.unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
    }
    // Snapshots have the state that the log in the server's data directory produces.
    let is_found = |text: &str, dir: &Path| {
        Command::new("grep").args(["-rqF", "--exclude=join.token", "-e", text]).arg(dir).status().unwrap().success()
    };
    assert!(is_found("m1", &dc.cluster.path().join("n1/raft")));
    assert!(!is_found(decoded.secret.reveal(), dc.cluster.path()) && !is_found(token.trim(), dc.cluster.path()));
    assert!(!is_found(&read(dc.config.join("join-secret")), &dc.cluster.path().join("n3")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_acts_only_as_its_node_and_its_services_until_it_is_removed() {
    let dc = Datacenter::start().await;
    let mut agent =
        dc.join(dc.machine(2, "m1", &dc.token("m1 --service web,db --gateway mesh").await, json!([]))).await;
    let _other = dc.join(dc.machine(3, "m2", &dc.token("m2").await, json!([]))).await;
    on(&agent, "services register --name web").await.unwrap();
    on(&agent, "connect envoy --gateway mesh --register --bootstrap").await.unwrap();
    let flags =
        format!("--gateway=mesh --register --state-dir= --address={0} --http-addr={0}:8500", agent.setup.address);
    Sidecar::own(dc.cluster.path(), "gateway", free_port(), &Vec::from_iter(flags.split(' '))).wait_live().await;
    dc.until("/v1/catalog/services", |all| all["web"].is_array() && all["mesh-gateway"].is_array()).await;
    assert!(on(&agent, "services register --name pay").await.unwrap_err().contains("did not name the service"));
    let web = service_token(&agent, "web");
    let db = service_token(&agent, "db");
    let saved: Value = serde_json::from_str(&read(agent.setup.data_dir.join("machine.json"))).unwrap();
    let own = saved["agent_token"].as_str().unwrap();
    for (token, method, path, body) in [
        ("", "GET", "agent/connect/ca/leaf/web", ""),
        (&web, "GET", "agent/connect/ca/leaf/db", ""),
        (&web, "PUT", "agent/service/register", r#"{"Name": "web", "Kind": "mesh-gateway", "Port": 1}"#),
        (own, "GET", "agent/connect/ca/leaf/pay", ""),
        (own, "PUT", "catalog/deregister", r#"{"Node": "m2"}"#),
        (own, "PUT", "config", r#"{"Kind": "mesh"}"#),
        (own, "POST", "weft/machines", r#"{"Node": "m3"}"#),
    ] {
        let reply = agent.try_send(method, &format!("/v1/{path}?token={token}"), body).await.unwrap();
        assert_eq!(reply.status, 403, "{path}: {}", reply.text());
    }

    // The machine's key makes neither another node nor a server.
    let copy = dc.machine(4, "m2", "", json!([]));
    let mut renamed = saved.clone();
    renamed["membership"]["node"] = json!("m2");
    fs::create_dir(&copy.data_dir).unwrap();
    fs::write(copy.data_dir.join("machine.json"), renamed.to_string()).unwrap();
    logged(&Server::start(copy, dc.cluster.path()), "does not know this machine").await;
    let more = vec![format!("--encrypt={}", saved["key"].as_str().unwrap())];
    let server = Setup { more, retry_join: vec![dc.cluster.address(1)], ..dc.cluster.setup(5) };
    logged(&Server::start(server, dc.cluster.path()), "join secret").await;

    // A second join keeps the tokens of the services that stay, and a deleted token is replaced.
    let gateway = service_token(&agent, "mesh-gateway");
    dc.delete_token(&web).await;
    agent.terminate().await;
    let again = dc.token("m1 --service web --gateway mesh --replace").await;
    let agent = dc.join(dc.machine(2, "m1", &again, json!([]))).await;
    let renewed = service_token(&agent, "web");
    for (token, is_valid) in [(own, false), (&db, false), (&web, false), (&gateway, true), (&renewed, true)] {
        assert_eq!(dc.knows(token).await, is_valid);
    }
    on(&agent, "services deregister --id web").await.unwrap();
    dc.until("/v1/catalog/services", |all| all["web"].is_null()).await;

    dc.weft("machine remove m1").await.unwrap();
    logged(&agent, "does not know this machine").await;
    assert!(!dc.knows(&renewed).await);
    dc.until("/v1/catalog/node/m1", Value::is_null).await;
    let other: Value = serde_json::from_str(&read(dc.cluster.path().join("n3/machine.json"))).unwrap();
    dc.delete_token(other["agent_token"].as_str().unwrap()).await;
    dc.until("/v1/weft/machines", |all| *all == json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxies_of_a_machine_find_the_tokens_of_their_namespaces() {
    let dc = Datacenter::start().await;
    let services = ["default", "team-a", "team-b"]
        .map(|namespace| json!({"name": "web", "namespace": namespace, "port": 1, "connect": {"sidecar_service": {}}}));
    let token = dc.token("m1 --service web,team-a/web,team-b/web").await;
    let agent = dc.join(dc.machine(2, "m1", &token, json!(services))).await;
    for (flags, service) in [
        ("--sidecar-for web", "web"),
        ("--sidecar-for team-a/web", "team-a.web"),
        ("--proxy-id team-b/web-sidecar-proxy", "team-b.web"),
        ("--namespace team-b --sidecar-for web", "team-b.web"),
    ] {
        let line = format!("connect envoy --bootstrap {flags}");
        let (bootstrap, _) =
            weft_testkit::until_ok(&line, 5 * weft_testkit::SECOND, async || on(&agent, &line).await).await;
        assert!(bootstrap.contains(&service_token(&agent, service)), "{flags}");
    }

    let mut command = Command::new(binary());
    command.args(["connect", "proxy", "--all", "--concurrency=1"]);
    command.env("WEFT_HTTP_ADDR", agent.setup.http_address()).env("XDG_STATE_HOME", dc.cluster.path());
    let all = Process::start("all", &mut command, dc.cluster.path());
    let connected = async || all.log().matches("connected to the control plane").count() == 3;
    until("--all runs the sidecars of all namespaces", 10 * SECOND, connected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_whose_token_the_supervisor_lacks_is_left_alone() {
    let dc = Datacenter::start().await;
    let token = read(dc.config.join("management.token"));
    let db = json!({"name": "db", "port": 1, "connect": {"sidecar_service": {"port": free_port()}}});
    let agent = dc.join(dc.machine(2, "m1", &dc.token("m1 --service web").await, json!([]))).await;
    agent.put(&format!("/v1/agent/service/register?token={token}"), &db.to_string()).await;
    let start = async |name: &str, flags: &[&str], line: &str| {
        let mut command = Command::new(binary());
        command.args(["connect", "proxy", "--admin-bind=127.0.0.1:0"]).args(flags);
        command.env("WEFT_HTTP_ADDR", agent.setup.http_address()).env("XDG_STATE_HOME", dc.cluster.path());
        let process = Process::start(name, &mut command, dc.cluster.path());
        until(line, 10 * SECOND, async || process.log().contains(line)).await;
        process
    };

    let by_hand = start("db", &["--proxy-id=db-sidecar-proxy", "--token", token.as_str()], "listening on").await;
    let _all = start("all", &["--all"], "db-sidecar-proxy is left to the process that runs it").await;
    assert!(!by_hand.log().contains("hot restart"), "{}", by_hand.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_returns_after_a_restart_a_rebuild_and_a_new_join_secret() {
    let mut dc = Datacenter::start().await;
    let backend = Backend::tcp("db").await;
    let upstream = free_port();
    let sidecar = |proxy| json!({"sidecar_service": {"port": free_port(), "proxy": proxy}});
    let upstreams = json!({"upstreams": [{"destination_name": "db", "local_bind_port": upstream}]});
    let services = json!([
        {"name": "web", "port": 1, "connect": sidecar(upstreams)},
        {"name": "db", "port": backend.port, "connect": sidecar(json!({}))},
    ]);
    let mut agent = dc.join(dc.machine(2, "m1", &dc.token("m1 --service web,db").await, services)).await;
    let proxy = |name: &str, words: String| {
        let words = format!("connect {words} --sidecar-for {name} --admin-bind 127.0.0.1:0");
        let mut command = Command::new(binary());
        Process::start(
            name,
            command.args(words.split(' ')).env("WEFT_HTTP_ADDR", agent.setup.http_address()),
            dc.cluster.path(),
        )
    };
    let _db = proxy("db", format!("envoy --envoy-binary {}", envoy_binary().display()));
    let mut web = proxy("web", format!("proxy --state-dir {}/web", dc.cluster.path().display()));
    dc.weft("intention create web db").await.unwrap();
    let called = async || until_ok("web calls db", 20 * SECOND, async || tcp(upstream).await).await;
    called().await;
    let snapshot = dc.cluster.path().join("backup.snap");
    let unused = dc.token("m2").await;
    dc.weft(&format!("snapshot save {}", snapshot.display())).await.unwrap();

    dc.server().kill();
    agent.kill();
    fs::remove_file(dc.cluster.path().join("config2/join.token")).unwrap();
    agent.restart();
    agent.get("/v1/agent/version").await;
    let refusal = on(&agent, "services register --name web").await.unwrap_err();
    assert!(refusal.contains("cannot check the ACL token") && !refusal.contains("not found"), "{refusal}");
    web.restart();
    until("the proxy starts without servers", 20 * SECOND, async || web.log().contains("saved registration")).await;

    fs::remove_dir_all(&dc.server().setup.data_dir).unwrap();
    dc.server().restart();
    dc.server().leader().await;
    dc.weft(&format!("snapshot restore {}", snapshot.display())).await.unwrap();
    agent.leader().await;
    called().await;
    assert!(dc.cluster.refusal(dc.machine(3, "m2", &unused, json!([]))).await.contains("is unknown"));

    let old = read(dc.config.join("join-secret"));
    let new = weft("keygen").await.unwrap();
    for (secrets, count) in [(format!("{old}\n{new}"), 2), (new, 1)] {
        fs::write(dc.config.join("join-secret"), secrets).unwrap();
        dc.server().terminate().await;
        dc.server().restart();
        until("the machine has the servers' CAs", 20 * SECOND, async || {
            let saved: Value = serde_json::from_str(&read(agent.setup.data_dir.join("machine.json"))).unwrap();
            saved["membership"]["roots"].as_array().unwrap().len() == count
        })
        .await;
    }
    called().await;
    dc.weft("intention delete web db").await.unwrap();
    until("the sidecar follows the new server", 30 * SECOND, async || tcp(upstream).await.is_err()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_whose_token_was_deleted_does_not_stay_healthy() {
    let dc = Datacenter::start().await;
    let agent = dc.join(dc.machine(2, "m1", &dc.token("m1").await, json!([]))).await;
    let token = dc.acl_token("--service-identity web").await;
    let web = json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}}).to_string();
    agent.put(&format!("/v1/agent/service/register?token={token}"), &web).await;
    dc.until("/v1/health/checks/web", |checks| checks[0]["Status"] == "passing").await;
    dc.delete_token(&token).await;
    agent.put(&format!("/v1/agent/check/fail/service:web?token={}", dc.management), "").await;
    dc.until("/v1/health/checks/web", |checks| checks[0]["Status"] == "critical").await;
    logged(&agent, "service \"web\": ACL not found").await;
    agent.put(&format!("/v1/agent/service/register?token={}", dc.management), &web).await;
    agent.put(&format!("/v1/agent/check/pass/service:web?token={}", dc.management), "").await;
    dc.until("/v1/health/checks/web", |checks| checks[0]["Status"] == "passing").await;

    // A reload applies the token of a definition.
    dc.machine(2, "m1", "", json!([{"name": "db", "token": dc.management}]));
    agent.signal("HUP");
    dc.until("/v1/catalog/services", |all| all["db"].is_array()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn init_writes_all_files_or_none_and_a_secondary_restarts_without_its_token() {
    let dc = Datacenter::start().await;
    let dir = dc.cluster.path().join("dc2");
    let token = dc.cluster.path().join("dc2.token");
    let mut setup = Setup { more: vec![format!("--config-dir={}", dir.display())], ..dc.cluster.alone(2) };
    let init = format!("init {} --data-dir {} --join {}", setup.more[0], setup.data_dir.display(), token.display());
    fs::write(&token, dc.token("m1").await).unwrap();
    assert!(weft(&init).await.unwrap_err().contains("weft agent --join-token"));
    fs::write(&token, dc.weft("datacenter token --for dc2").await.unwrap()).unwrap();
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("z.hcl"), "acl { default_policy = \"allow\" }").unwrap();
    assert!(weft(&init).await.unwrap_err().contains("sets acl differently"));
    fs::remove_file(dir.join("z.hcl")).unwrap();
    fs::remove_dir(&dir).unwrap();
    weft(&init).await.unwrap();
    assert!(weft(&init).await.unwrap_err().contains("exists already"));
    for file in fs::read_dir(&dir).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    setup.more.push(format!("--primary-gateway={}:8300", dc.cluster.address(1)));
    let mut secondary = Server::start(setup, dc.cluster.path());
    let of_primary = format!("/v1/acl/tokens?dc=dc1&token={}", dc.management);
    secondary.get(&of_primary).await;
    // Until its first copy of the primary, a secondary follows its settings.
    let has_copy = async || !secondary.get("/v1/connect/ca/roots").await["Roots"][0].is_null();
    until("the secondary has the roots of the primary", 20 * SECOND, has_copy).await;
    fs::remove_file(dir.join("primary.token")).unwrap();
    let settings = read(dir.join("server.hcl"));
    for settings in [&settings, &settings.replace("\nprimary_", "\n# primary_")] {
        fs::write(dir.join("server.hcl"), settings).unwrap();
        secondary.terminate().await;
        secondary.restart();
        secondary.get(&of_primary).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn machines_find_a_moved_server_at_its_join_address() {
    let mut dc = Datacenter::start().await;
    let mut early = dc.join(dc.machine(2, "m1", &dc.token("m1").await, json!([]))).await;

    let stable = dc.cluster.address(9);
    fs::write(dc.config.join("stable.json"), json!({"join_addresses": [stable]}).to_string()).unwrap();
    dc.server().terminate().await;
    let setup = dc.server().setup.clone();
    dc.cluster.servers[0] = dc.join(setup.clone()).await;

    // A machine that has joined before learns the address, and new tokens have it.
    let saved = early.setup.data_dir.join("machine.json");
    until("the machine saves the address", 20 * SECOND, async || read(saved.clone()).contains(&stable)).await;
    let token = dc.token("m2").await;
    let of_datacenter = weft_settings::JoinToken::decode(&dc.weft("datacenter token --for dc2").await.unwrap());
    assert!(of_datacenter.unwrap().addresses.contains(&format!("{stable}:8300")));

    early.terminate().await;
    dc.server().terminate().await;
    dc.cluster.servers[0] = dc.join(Setup { address: stable, ..setup }).await;
    let _early = dc.join(early.setup.clone()).await;
    let _late = dc.join(dc.machine(3, "m2", &token, json!([]))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_resolves_kubernetes_services_and_the_services_that_it_may_call() {
    let dc = Datacenter::start().await;
    let mut setup = dc.machine(2, "m1", &dc.token("m1 --service web").await, json!([]));
    let port = free_port().to_string();
    setup.more.push(r#"--hcl=kubernetes_domains { k8s = "cluster.local" }"#.to_owned());
    setup.more.push(format!("--dns-port={port}"));
    let agent = dc.join(setup).await;
    let resolve = |name: &str| {
        let server = format!("@{}", agent.setup.address);
        let output = Command::new("dig").args(["+short", "-p", &port, &server, name]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };

    for (path, body) in [
        ("config", json!({"Kind": "service-resolver", "Name": "api", "Namespace": "shop"})),
        ("config", json!({"Kind": "service-resolver", "Name": "k8s_dc1_shop_front"})),
        ("internal/service-virtual-ip", json!({"Service": "k8s_dc1_shop_front", "ManualVIPs": ["10.96.0.7"]})),
    ] {
        let path = format!("/v1/{path}?token={}", dc.management);
        let reply = dc.cluster.servers[0].try_send("PUT", &path, &body.to_string()).await.unwrap();
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    assert_eq!(resolve("Front.shop.svc.cluster.local"), "10.96.0.7\n");
    assert_eq!(resolve("front.other.svc.cluster.local"), "");

    let names = ["api.virtual.shop.ns.consul", "api.shop.svc.cluster.local"];
    dc.weft("intention create db shop/api").await.unwrap();
    assert_eq!(names.map(resolve), ["", ""]);

    dc.weft("intention create web shop/api").await.unwrap();
    for name in names {
        let address: std::net::Ipv4Addr = resolve(name).trim().parse().expect(name);
        assert!(address.octets()[0] >= 240, "{name}: {address}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_without_revocation_says_how_long_the_certificates_stay_valid() {
    let dc = Datacenter::start().await;
    let agent = dc.join(dc.machine(2, "m1", &dc.token("m1 --service web").await, json!([]))).await;
    let path = format!("/v1/agent/connect/ca/leaf/web?token={}", service_token(&agent, "web"));
    let leaf = agent.until(&path, Value::is_object).await;

    // A shorter lifetime for new certificates must not shorten the reported time.
    let server = &dc.cluster.servers[0];
    let path = format!("/v1/connect/ca/configuration?token={}", dc.management);
    let config = json!({"Provider": "consul", "Config": {"LeafCertTTL": "1h"}});
    assert_eq!(server.try_send("PUT", &path, &config.to_string()).await.unwrap().status, 200);

    let line = format!(
        "machine remove m1 --revoke=false --token {} --http-addr {}",
        dc.management,
        server.setup.http_address()
    );
    let removal = weft_testkit::run(&Vec::from_iter(line.split_whitespace())).await;
    assert_eq!(removal.code, 0, "{}", removal.stderr);

    let (_, reported) = removal.stderr.split_once("its certificates stay valid until ").expect(&removal.stderr);
    let expiry = leaf["ValidBefore"].as_str().unwrap().trim_end_matches('Z');
    assert!(reported >= expiry, "{expiry}: {reported}");
}
