//! How datacenters join a primary, and what is refused.

use std::os::unix::fs::OpenOptionsExt as _;

use serde_json::{Value, json};
use weft_testkit::{Cluster, Setup, clock_offset, run, until_ok};

use super::{
    ACLS, DEFAULTS, SECOND, datacenter, defaults, federation, names, ok, reachable, until, until_problem, weft,
};

/// The setup of a datacenter with a join secret of its own, and with a join token unless that is empty.
async fn with_token(cluster: &Cluster, number: u8, name: &str, token: &str) -> Setup {
    let mut setup = cluster.alone(number);
    let secret = run(&["keygen"]).await.stdout;
    setup.more.extend(["--datacenter", name, "--encrypt", secret.trim()].map(str::to_owned));
    if !token.is_empty() {
        let path = cluster.path().join(format!("token{number}"));
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path).unwrap();
        // A file as Windows saves it.
        std::io::Write::write_all(&mut file, format!("\u{feff}{}\r\n", token.trim()).as_bytes()).unwrap();
        setup.more.extend(["--primary-token".to_owned(), path.to_str().unwrap().to_owned()]);
    }
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_lets_one_datacenter_join_once() {
    let mut cluster = Cluster::start(0);
    let net = cluster.subnet();
    cluster.add(with_token(&cluster, 1, "dc1", "").await);
    cluster.servers[0].put("/v1/config", &defaults("web", "http").to_string()).await;
    let token = async |cluster: &Cluster, more: &str| {
        weft(&cluster.servers[0], &format!("datacenter token --for {more}")).await
    };
    let for_dc2 = token(&cluster, "dc2").await.unwrap();
    let for_dc3 = token(&cluster, "dc3").await.unwrap();
    let outdated = token(&cluster, "dc4 --ttl 1ms").await.unwrap();
    assert!(token(&cluster, "dc1").await.unwrap_err().contains("each datacenter needs its own"));
    assert!(token(&cluster, "a.b").await.unwrap_err().contains("Datacenter: \"a.b\" is invalid"));
    cluster.add(with_token(&cluster, 2, "dc2", &for_dc2).await);
    cluster.add(with_token(&cluster, 3, "dc3", &for_dc3).await);
    // The secondaries trust each other through the primary, although each has its own CA.
    for server in &cluster.servers {
        until(server, "/v1/weft/datacenters", |overview| reachable(overview) == 2).await;
        until(server, DEFAULTS, |entries| names(entries) == ["web"]).await;
    }
    cluster.servers[1].get("/v1/agent/connect/ca/leaf/web?dc=dc3").await;

    let used = cluster.add(with_token(&cluster, 4, "dc2", &for_dc2).await);
    until_problem(&cluster.servers[used], "the join token was used already").await;
    let late = cluster.add(with_token(&cluster, 5, "dc4", &outdated).await);
    until_problem(&cluster.servers[late], "weft datacenter token --for dc4").await;
    let refusal = cluster.refusal(with_token(&cluster, 6, "dc5", &for_dc2).await).await;
    assert!(refusal.contains("the token is for datacenter dc2, but this one is dc5"), "{refusal}");

    // The join secret of dc2 does not make a server of dc3.
    let secret = cluster.servers[1].setup.more.iter().skip_while(|word| *word != "--encrypt").nth(1).unwrap();
    let other_ca = cluster.add(datacenter(&cluster, 7, "dc3", &format!("encrypt = {secret:?}")));
    until_problem(&cluster.servers[other_ca], &format!("retry_join_wan {net}.1")).await;
    let known = cluster.servers[0].get("/v1/weft/datacenters").await;
    let addresses: Vec<_> =
        known["Others"].as_array().unwrap().iter().map(|other| &other["Servers"][0]["Address"]).collect();
    assert_eq!(addresses, [&format!("{net}.2:8300"), &format!("{net}.3:8300")]);

    assert!(weft(&cluster.servers[1], "datacenter forget dc1").await.unwrap_err().contains("Add --force"));

    // After a restart, the registry is enough.
    cluster.servers[1].kill();
    cluster.servers[1].restart();
    cluster.servers[1].put("/v1/config", &defaults("api", "http").to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_report_a_token_that_was_not_accepted() {
    let mut cluster = Cluster::start(0);
    cluster.add(with_token(&cluster, 1, "dc1", "").await);
    cluster.servers[0].put("/v1/config", &defaults("web", "http").to_string()).await;
    let outdated = weft(&cluster.servers[0], "datacenter token --for dc2 --ttl 1ms").await.unwrap();

    let more = with_token(&cluster, 2, "dc2", &outdated).await.more;
    let members: Vec<_> = (2..=4).map(|number| cluster.address(number)).collect();
    for number in 2..=4 {
        cluster.add(Setup { expect: 3, retry_join: members.clone(), more: more.clone(), ..cluster.alone(number) });
    }
    cluster.servers[1].wait_healthy(3).await;

    for server in &cluster.servers[1..] {
        until_problem(server, "primary_token_file: ").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn datacenters_that_do_not_fit_are_refused() {
    let mut cluster = federation(2, "").await;
    let net = cluster.subnet();
    let two_primaries = cluster.add(datacenter(&cluster, 3, "dc3", "primary_datacenter = \"dc3\""));
    until_problem(&cluster.servers[two_primaries], "a federation has one primary").await;
    let environment = clock_offset(cluster.path(), 3600);
    let late = cluster.add(Setup { environment, ..datacenter(&cluster, 4, "dc4", "primary_datacenter = \"dc1\"") });
    until_problem(&cluster.servers[late], "synchronize the clocks").await;
    let same_name = cluster.add(datacenter(&cluster, 5, "dc1", ""));
    cluster.servers[same_name].leader().await;
    let refusal = weft(&cluster.servers[same_name], &format!("join --wan {net}.1")).await.unwrap_err();
    assert!(refusal.contains("each datacenter needs a name of its own"), "{refusal}");
    assert_eq!(cluster.servers[0].get("/v1/catalog/datacenters").await, json!(["dc1", "dc2"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_destroys_no_entry_of_a_datacenter() {
    let mut cluster = Cluster::start(0);
    cluster.add(datacenter(&cluster, 1, "dc1", ""));
    cluster.add(datacenter(&cluster, 2, "dc2", ""));
    let [dc1, dc2] = &mut cluster.servers[..] else { panic!("two servers") };
    let splitter = json!({ "Kind": "service-splitter", "Name": "own", "Splits": [{ "Weight": 100 }] });
    dc1.put("/v1/config", &defaults("both", "grpc").to_string()).await;
    for entry in [defaults("own", "http"), defaults("both", "http"), splitter] {
        dc2.put("/v1/config", &entry.to_string()).await;
    }
    weft(dc2, "intention create --allow web own").await.unwrap();
    let before = dc2.get("/v1/agent/connect/ca/leaf/web").await;
    dc2.terminate().await;
    dc2.setup.more.extend(["--hcl", "primary_datacenter = \"dc1\""].map(str::to_owned));
    dc2.restart();

    until_problem(dc2, "would replace its own: 4 config entries, 0 ACL policies").await;
    until(dc2, "/v1/weft/datacenters", |overview| reachable(overview) == 1).await;
    let listed = weft(dc2, "datacenter join --dry-run").await.unwrap();
    assert!(listed.contains("service-splitter/own") && listed.contains("trust domain"), "{listed}");
    let refusal = weft(dc2, "datacenter join --import").await.unwrap_err();
    assert!(refusal.contains("service-defaults/both: the primary has another entry"), "{refusal}");
    assert_eq!(dc2.get(&format!("{DEFAULTS}/both")).await["Protocol"], "http");
    assert_eq!(names(&dc1.get(DEFAULTS).await), ["both"]);
    assert_eq!(dc2.get("/v1/agent/connect/ca/leaf/web").await["ServiceURI"], before["ServiceURI"]);

    weft(dc2, "datacenter join --import --discard").await.unwrap();
    until(dc2, &format!("{DEFAULTS}/both"), |entry| entry["Protocol"] == "grpc").await;
    assert_eq!(dc2.get("/v1/config/service-splitter/own").await, dc1.get("/v1/config/service-splitter/own").await);
    assert_eq!(dc2.get("/v1/connect/intentions").await[0]["DestinationName"], "own");
    let domain = dc1.get("/v1/connect/ca/roots").await["TrustDomain"].as_str().unwrap().to_owned();
    until(dc2, "/v1/agent/connect/ca/leaf/web", |leaf| leaf["ServiceURI"].as_str().unwrap().contains(&domain)).await;
    // The imported intention is listed too, because it has lost its ID of the deprecated API.
    let replaced: Value = serde_json::from_str(&weft(dc2, "datacenter set-aside").await.unwrap()).unwrap();
    assert_eq!(
        (names(&replaced["ConfigEntries"]), &replaced["ConfigEntries"][0]["Protocol"]),
        (vec!["both", "own"], &json!("http"))
    );
    weft(dc2, "datacenter set-aside --delete").await.unwrap();
    assert_eq!(ok(dc2, "GET", "/v1/weft/datacenters", &Value::Null).await["SetAside"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_servers_report_a_refused_join_until_it_is_done() {
    let mut cluster = Cluster::start(0);
    cluster.add(datacenter(&cluster, 1, "dc1", ""));
    let members: Vec<_> = (2..=4).map(|number| cluster.address(number)).collect();
    for number in 2..=4 {
        let setup = datacenter(&cluster, number, "dc2", "");
        cluster.add(Setup { expect: 3, retry_join: members.clone(), ..setup });
    }
    cluster.servers[1].wait_healthy(3).await;
    cluster.servers[1].put("/v1/config", &defaults("own", "http").to_string()).await;

    for server in &mut cluster.servers[1..] {
        server.kill();
        server.setup.more.extend(["--hcl", "primary_datacenter = \"dc1\""].map(str::to_owned));
    }
    for server in &mut cluster.servers[1..] {
        server.restart();
    }
    cluster.servers[1].wait_healthy(3).await;

    for server in &cluster.servers[1..] {
        until_problem(server, "stays independent").await;
    }

    let former = &cluster.servers[cluster.leader(1).await];
    weft(former, "operator raft transfer-leader").await.unwrap();
    until_ok("the join", 20 * SECOND, async || weft(former, "datacenter join --discard").await).await;

    for server in &cluster.servers[1..] {
        until(server, "/v1/weft/datacenters?stale", |overview| overview["Problems"] == json!([])).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_planned_and_opens_nothing_unless_it_joins() {
    let mut cluster = Cluster::start(0);
    cluster.add(datacenter(&cluster, 1, "dc1", ""));
    cluster.add(datacenter(&cluster, 2, "dc2", ACLS));
    let [dc1, dc2] = &mut cluster.servers[..] else { panic!("two servers") };
    for server in [&*dc1, &*dc2] {
        let set_default = async || weft(server, "operator policy set-default deny").await;
        until_ok("the cluster has a leader", 30 * SECOND, set_default).await;
    }
    for command in ["intention create * *", "intention create web db"] {
        weft(dc2, command).await.unwrap();
    }
    ok(dc2, "PUT", "/v1/config", &json!({ "Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true })).await;
    let rules = r#"operator = "write" mesh = "read" service_prefix "" { policy = "read" }"#;
    ok(dc2, "PUT", "/v1/acl/policy", &json!({ "Name": "operator", "Rules": rules })).await;
    let operator = ok(dc2, "PUT", "/v1/acl/token", &json!({ "Policies": [{ "Name": "operator" }] })).await;
    dc2.terminate().await;
    dc2.setup.more.extend(["--hcl", "primary_datacenter = \"dc1\""].map(str::to_owned));
    dc2.restart();
    until(dc2, "/v1/weft/datacenters", |overview| reachable(overview) == 1).await;

    let revisions = dc1.get("/v1/weft/revisions").await;
    let plan = weft(dc2, "datacenter join --import --dry-run").await.unwrap();
    assert!(
        plan.contains("Access: web -> db") && !plan.contains("Access: *") && plan.contains("would be refused"),
        "{plan}"
    );
    let plan = weft(dc2, "datacenter join --import --import-global --discard --dry-run").await.unwrap();
    assert!(plan.contains("Access: * -> *") && plan.contains("+ mesh/mesh"), "{plan}");
    let refusal = weft(dc2, "datacenter join --import").await.unwrap_err();
    assert!(
        ["service-intentions/*", "mesh/mesh"].iter().all(|name| refusal.contains(&format!("{name}: it concerns all"))),
        "{refusal}"
    );
    // This token may read all entries, and may not join.
    let address = format!("{}:8500", dc2.setup.address);
    let token = operator["SecretID"].as_str().unwrap();
    let denied = run(&["datacenter", "join", "--import", "--discard", "--http-addr", &address, "--token", token]).await;
    assert!(denied.code == 1 && denied.stderr.contains("acl:write"), "{}", denied.stderr);
    assert_eq!(dc1.get("/v1/weft/revisions").await, revisions);

    let joined = weft(dc2, "datacenter join --import --discard").await.unwrap();
    assert!(joined.contains("Access: web -> db") && joined.contains("is a secondary of dc1"), "{joined}");
    let imported = &dc1.get("/v1/weft/revisions").await["Revisions"][0];
    assert_eq!(imported["Objects"], json!([{ "Kind": "service-intentions", "Name": "db" }]));
    assert_eq!(dc1.get("/v1/connect/intentions/check?source=anybody&destination=payments").await["Allowed"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_primary_can_be_corrected() {
    let mut cluster = Cluster::start(0);
    cluster.add(cluster.alone(1));
    let server = &mut cluster.servers[0];
    let more = |hcl: &str| ["--hcl".to_owned(), hcl.to_owned()];
    server.put("/v1/kv/a", "b").await;
    for (flags, role) in [(more("primary_datacenter = \"dc11\""), "secondary"), (more(""), "primary")] {
        server.terminate().await;
        server.setup.more.truncate(2);
        server.setup.more.extend(flags);
        server.restart();
        until(server, "/v1/weft/datacenters", |overview| overview["Role"] == role).await;
    }
    ok(server, "PUT", "/v1/config", &defaults("web", "http")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_impact_of_a_join_names_the_calls_that_the_primary_would_deny() {
    let mut cluster = Cluster::start(0);
    cluster.add(datacenter(&cluster, 1, "dc1", "default_intention_policy = \"deny\""));
    cluster.add(datacenter(&cluster, 2, "dc2", ""));
    let [dc1, dc2] = &mut cluster.servers[..] else { panic!("two servers") };
    for (server, destination, action) in [
        (&*dc1, "allowed", "allow"),
        (&*dc1, "denied", "deny"),
        (&*dc1, "*", "deny"),
        (&*dc2, "denied", "allow"),
        (&*dc2, "imported", "allow"),
        (&*dc2, "*", "allow"),
    ] {
        let path = format!("/v1/connect/intentions/exact?source=web&destination={destination}");
        server.put(&path, &json!({ "Action": action }).to_string()).await;
    }

    let upstreams = [("allowed", 5001), ("denied", 5002), ("imported", 5003), ("unlisted", 5004)]
        .map(|(name, port)| json!({ "DestinationName": name, "LocalBindPort": port }));
    let proxy = json!({ "DestinationServiceName": "web", "Upstreams": upstreams });
    let sidecar = json!({ "Kind": "connect-proxy", "Name": "web-proxy", "Port": 21000, "Proxy": proxy });
    ok(dc2, "PUT", "/v1/agent/service/register", &sidecar).await;

    dc2.terminate().await;
    dc2.setup.more.extend(["--hcl", "primary_datacenter = \"dc1\""].map(str::to_owned));
    dc2.restart();
    until(dc2, "/v1/weft/datacenters", |overview| reachable(overview) == 1).await;

    for (imports, expected) in [(false, &["denied", "imported", "unlisted"][..]), (true, &["denied", "unlisted"])] {
        let impact = dc2.get(&format!("/v1/weft/impact/join?import={imports}")).await;
        let stopped = impact["Stopped"].as_array().unwrap();
        let stopped_by = |reason: &str| {
            let calls = stopped.iter().filter(|call| call["Reason"].as_str().unwrap().contains(reason));
            Vec::from_iter(calls.map(|call| call["To"]["Service"].as_str().unwrap()))
        };

        assert_eq!(stopped_by("the intentions of dc1 deny"), expected, "{impact}");
        assert_eq!(stopped_by("new certificates").len(), upstreams.len() - expected.len(), "{impact}");
    }
}
