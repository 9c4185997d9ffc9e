//! Client agents: anti-entropy between the agent and the catalog, failure detection, failover to another server, DNS
//! and ACLs.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weft_testkit::{
    Backend, BackgroundCalls, Cluster, Server, Setup, Sidecar, binary, call_once, free_port, pair, until_ok,
};

/// The time limit for the detection of a failed client agent.
const DETECTED: Duration = Duration::from_secs(10);
/// The time limit for the start of an agent.
const START: Duration = Duration::from_secs(40);
/// The time limit for changes of the catalog that need no failure detection.
const SOON: Duration = Duration::from_secs(5);

const WEB: &str = r#"{"Name": "web", "ID": "web1", "Port": 80, "Check": {"CheckID": "alive", "TTL": "10m"}}"#;

/// The number of passing instances of `web` in a server's catalog.
async fn passing(server: &Server) -> Result<usize, String> {
    let found = server.ask("/v1/health/service/web?passing").await?;
    Ok(found.as_array().map_or(0, Vec::len))
}

async fn wait_passing(what: &str, servers: &[Server], count: usize, within: Duration) -> Duration {
    let mut longest = Duration::ZERO;
    for server in servers {
        let waited = until_ok(what, within, async || match passing(server).await? {
            found if found == count => Ok(()),
            found => Err(format!("{found} passing instances on {}", server.setup.name)),
        });
        longest = longest.max(waited.await.1);
    }
    longest
}

/// The member status of a node: 1 is alive, 4 is failed. `None` means that the node is not a member.
async fn member(server: &Server, name: &str) -> Option<i64> {
    let members = server.get("/v1/agent/members").await;
    let mut members = members.as_array().unwrap().iter();
    members.find(|member| member["Name"] == name).and_then(|member| member["Status"].as_i64())
}

/// The position in `cluster.servers` of the server that a client agent is connected to.
async fn used(cluster: &Cluster, agent: &Server) -> usize {
    let address = agent.get("/v1/agent/self").await["Stats"]["consul"]["weft_server"].clone();
    let place = cluster.servers.iter().position(|server| address == format!("{}:8300", server.setup.address));
    place.unwrap_or_else(|| panic!("{address} is not the address of a server"))
}

#[tokio::test(flavor = "multi_thread")]
async fn registrations_of_an_agent_are_in_the_catalog_while_it_is_alive() {
    let cluster = Cluster::formed(3).await;
    let mut one = cluster.agent(1).await;
    let mut two = cluster.agent(2).await;
    let itself = one.get("/v1/agent/self").await;
    assert_eq!((&itself["Config"]["Server"], &itself["Config"]["NodeName"]), (&json!(false), &json!("c1")));
    let response = http1_response_of_grpc_port(&one);
    assert!(!response.contains("HTTP/1"), "{response}");
    one.put("/v1/agent/service/register", WEB).await;
    one.put("/v1/agent/check/pass/alive", "").await;
    let took = wait_passing("all servers see the service", &cluster.servers, 1, SOON).await;
    eprintln!("time from registration until all servers see the service: {took:?}");
    let found = two.get("/v1/health/service/web").await;
    assert_eq!((&found[0]["Node"]["Node"], &found[0]["Service"]["Port"]), (&json!("c1"), &json!(80)));
    for place in ["/Config/Version", "/Stats/build/version", "/Meta/consul-version"] {
        assert_eq!(itself.pointer(place).unwrap(), "1.21.0", "{place}");
    }
    for path in ["http://10.0.0.1//x", "http%3A%2F%2F10.0.0.1%2F%2Fx"] {
        one.put("/v1/agent/service/register", r#"{"ID": "http://10.0.0.1//x", "Name": "url"}"#).await;
        one.put(&format!("/v1/agent/service/deregister/{path}"), "").await;
        assert!(one.get("/v1/agent/services").await["http://10.0.0.1//x"].is_null());
    }

    // After a kill the client agent is marked as failed. After a restart its services are back with their former
    // health.
    tokio::time::sleep(Duration::from_secs(2)).await;
    one.kill();
    let took = wait_passing("no passing instance is left", &cluster.servers, 0, DETECTED).await;
    eprintln!("time from the agent's kill until its service is not passing: {took:?}");
    assert_eq!(member(&two, "c1").await, Some(4));
    one.restart();
    wait_passing("the service is passing again", &cluster.servers, 1, DETECTED).await;
    assert_eq!(member(&two, "c1").await, Some(1));

    // Anti-entropy: the agent deletes unknown services of its node from the catalog, and restores missing ones.
    let address = &one.setup.address;
    let zombie = json!({"Node": "c1", "Address": address, "SkipNodeUpdate": true, "Service": {"Service": "zombie"}});
    cluster.servers[0].put("/v1/catalog/register", &zombie.to_string()).await;
    let gone = json!({"Node": "c1", "ServiceID": "web1"}).to_string();
    cluster.servers[0].put("/v1/catalog/deregister", &gone).await;
    until_ok("the catalog matches the agent", SOON, async || {
        let services = cluster.servers[1].ask("/v1/catalog/node/c1").await?["Services"].clone();
        let names: Vec<&String> = services.as_object().into_iter().flatten().map(|(id, _)| id).collect();
        if names == ["web1"] { Ok(()) } else { Err(format!("{names:?}")) }
    })
    .await;
    wait_passing("the service is passing again", &cluster.servers, 1, SOON).await;

    // A service that is deregistered at the agent is deleted from the catalog.
    one.put("/v1/agent/service/deregister/web1", "").await;
    wait_passing("no passing instance is left", &cluster.servers, 0, SOON).await;

    // An agent can leave, and a killed agent can be removed with force-leave.
    two.put("/v1/agent/leave", "").await;
    assert_eq!(two.ended().await.0, Some(0));
    assert_eq!(member(&one, "c2").await, None);
    assert_eq!(cluster.servers[0].get("/v1/catalog/node/c2").await, Value::Null);
    one.kill();
    until_ok("the agent is marked as failed", DETECTED, async || match member(&cluster.servers[0], "c1").await {
        Some(4) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    cluster.servers[0].put("/v1/agent/force-leave/c1", "").await;
    assert_eq!(member(&cluster.servers[0], "c1").await, None);
}

/// Configuration as in Consul's tutorials: certificates on the servers, only the CA certificate on client agents, the
/// Serf port in `retry_join`, and settings without effect in weft.
#[tokio::test(flavor = "multi_thread")]
async fn consul_configuration_files_form_a_cluster() {
    let mut cluster = Cluster::start(0);
    let net = cluster.subnet();
    let folder = cluster.path().to_owned();
    for words in ["tls ca create", "tls cert create -server"] {
        let mut command = Command::new(binary());
        let made = command.args(words.split(' ')).current_dir(&folder).output().unwrap();
        assert!(made.status.success(), "{words}: {made:?}");
    }
    let file = |name: &str| folder.join(name).display().to_string();
    let common = format!(
        r#"encrypt = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc="
        enable_syslog = true
        rejoin_after_leave = true
        ui_config {{ enabled = true }}
        tls {{
          defaults {{ ca_file = "{}" verify_incoming = false verify_outgoing = true }}
          internal_rpc {{ verify_server_hostname = true }}
        }}"#,
        file("consul-agent-ca.pem")
    );
    let server = format!(
        "{common}\nauto_encrypt {{ allow_tls = true }}\ncert_file = \"{}\"\nkey_file = \"{}\"",
        file("dc1-server-consul-0.pem"),
        file("dc1-server-consul-0-key.pem")
    );
    std::fs::write(folder.join("server.hcl"), server).unwrap();
    std::fs::write(folder.join("client.hcl"), format!("{common}\nauto_encrypt {{ tls = true }}")).unwrap();
    let with = |name: &str| vec!["--config-file".to_owned(), file(name)];
    cluster.add(Setup { more: with("server.hcl"), ..cluster.alone(1) });
    let client = Setup {
        name: "c1".to_owned(),
        address: format!("{net}.101"),
        data_dir: folder.join("c1"),
        is_server: false,
        expect: 0,
        retry_join: vec![format!("{net}.1:8301")],
        more: with("client.hcl"),
        ..cluster.alone(1)
    };
    let agent = Server::start(client, &folder);
    let waited = until_ok("the client agent is in the catalog", START, async || match member(&agent, "c1").await {
        Some(1) => Ok(()),
        other => Err(format!("{other:?}: {}", agent.log())),
    });
    waited.await;
    for note in ["enable_syslog: has no effect", &format!("{net}.1:8300 is tried as well")] {
        assert!(agent.log().contains(note), "{note}: {}", agent.log());
    }
    assert!(agent.try_send("GET", "/ui/", "").await.unwrap().text().contains("<title>weft</title>"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_fails_over_to_another_server() {
    let mut cluster = Cluster::formed(3).await;
    let agent = cluster.agent(1).await;
    let upstream = free_port();
    let web = |port: u16| {
        json!({
            "Name": "web", "Port": port,
            "Connect": {"SidecarService": {"Proxy": {"Upstreams": [{"DestinationName": "db", "LocalBindPort": upstream}]}}},
        })
    };
    // No process listens on the sidecar's port. The test only needs the port in the caller's endpoints.
    let passing = json!({"TTL": "10m", "Status": "passing"});
    let db = |port: u16| {
        json!({"Name": "db", "Port": 81, "Connect": {"SidecarService": {"Port": port, "Check": passing}}}).to_string()
    };
    agent.put("/v1/agent/service/register", &web(80).to_string()).await;
    agent.put("/v1/agent/service/register", &db(23001)).await;
    agent.put("/v1/kv/news", "old").await;
    let index = agent.get("/v1/kv/news").await[0]["ModifyIndex"].clone();
    let addresses = [agent.setup.address.clone()];
    let sidecar = Sidecar::start(cluster.path(), "web", &addresses).await;
    sidecar.wait_for("23001").await;

    let api = agent.api();
    let waiting = format!("/v1/kv/news?index={index}&wait=9s");
    let waiting = tokio::spawn(async move { api.send("GET", &waiting, String::new()).await });
    tokio::time::sleep(Duration::from_millis(300)).await;
    let server = used(&cluster, &agent).await;
    cluster.servers[server].kill();
    let took = Instant::now();
    let survivor = &cluster.servers[(server + 1) % 3];
    agent.put("/v1/kv/news", "new").await;
    eprintln!("time from the kill of the agent's server to a write through the agent: {:?}", took.elapsed());
    let news = waiting.await.unwrap().unwrap();
    assert_eq!(news.status, 200, "{}", news.text());
    assert_eq!(news.json()[0]["Value"], "bmV3");
    assert_ne!(used(&cluster, &agent).await, server);

    // The sidecar keeps its configuration and receives new endpoints.
    agent.put("/v1/agent/service/register", &db(23002)).await;
    eprintln!("time from a change until the sidecar has it: {:?}", sidecar.wait_for("23002").await);

    // The servers do not mark a client agent as failed when the server that it is connected to is killed.
    while took.elapsed() < DETECTED {
        let checks = survivor.get("/v1/health/node/c1").await;
        let liveness = checks.as_array().unwrap().iter().find(|check| check["CheckID"] == "serfHealth");
        assert_eq!(liveness.unwrap()["Status"], "passing", "{checks}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_agent_signs_the_csr_of_the_built_in_proxy() {
    let cluster = Cluster::formed(1).await;
    let agent = cluster.agent(1).await;
    let web =
        json!({"Name": "web", "Port": 9, "Address": "127.0.0.1", "Connect": {"SidecarService": {"Port": free_port()}}});
    agent.put("/v1/agent/service/register", &web.to_string()).await;
    let proxy = Sidecar::start_built_in(cluster.path(), "web", &agent.setup.address).await;
    let certificates = proxy.certificates().await.to_string();
    assert!(certificates.contains("/svc/web"), "{certificates}");
    let server_leaves = cluster.servers[0].setup.data_dir.join("leaves");
    assert!(!server_leaves.exists(), "expected no private key made by a server");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_while_an_agent_restarts() {
    let cluster = Cluster::formed(1).await;
    let mut far = cluster.agent(1).await;
    let mut near = cluster.agent(2).await;
    let backend = Backend::http("api-1").await;
    let upstream = free_port();
    let [api, web] = pair(backend.port, upstream);
    far.put("/v1/agent/service/register", &api).await;
    near.put("/v1/agent/service/register", &web).await;
    let _near = Sidecar::start(cluster.path(), "web", &[near.setup.address.clone()]).await;
    let _far = Sidecar::start(cluster.path(), "api", &[far.setup.address.clone()]).await;
    let call = async || call_once(upstream).await.map(drop);
    // The first call through the sidecar must not wait for the sidecar's check, whose interval is 10 seconds.
    eprintln!(
        "time from the sidecar's start to the first call: {:?}",
        until_ok("a call succeeds", DETECTED, call).await.1
    );

    let background = BackgroundCalls::http(upstream);
    for (agent, away) in [(&mut far, 9), (&mut near, 0)] {
        let name = agent.setup.name.clone();
        agent.terminate().await;
        // An agent that did not announce its restart on SIGTERM would be marked as failed after this time.
        tokio::time::sleep(Duration::from_secs(away)).await;
        assert_eq!(
            member(&cluster.servers[0], &name).await,
            Some(1),
            "{name} has announced its restart and must count as alive"
        );
        agent.restart();
        until_ok("the agent is back", DETECTED * 2, async || {
            let checks = cluster.servers[0].ask(&format!("/v1/health/node/{name}")).await?;
            if checks.to_string().contains("Agent alive and reachable") { Ok(()) } else { Err(checks.to_string()) }
        })
        .await;
    }
    background.end_after(500).await.assert_none_failed();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_agent_logs_the_reason() {
    let mut cluster = Cluster::formed(3).await;
    let net = cluster.subnet();
    let agent = cluster.agent(1).await;
    let setup = |number: u8, name: &str| Setup {
        address: format!("{net}.{}", 100 + number),
        name: name.to_owned(),
        data_dir: cluster.path().join(format!("other{number}")),
        is_server: false,
        ..cluster.setup(number)
    };
    // A new agent with another node id must not use the name of a live node.
    let error = cluster.refusal(setup(2, "c1")).await;
    assert!(error.contains(&format!("node name \"c1\" is in use by the live node at {net}.101")), "{error}");

    // An agent of another datacenter does not exit: it keeps looking for servers of its datacenter.
    let mut elsewhere = setup(3, "c3");
    elsewhere.more.extend(["--datacenter", "dc2"].map(str::to_owned));
    let elsewhere = Server::start(elsewhere, cluster.path());
    until_ok("the agent logs the reason", SOON, async || {
        let log = elsewhere.log();
        if log.contains("it must name server.dc2.consul, but names server.dc1.consul") { Ok(()) } else { Err(log) }
    })
    .await;

    // A client agent refuses a server's data directory, and a server refuses a client agent's.
    let of_server = Setup { data_dir: cluster.servers[2].setup.data_dir.clone(), ..setup(4, "c4") };
    cluster.servers[2].kill();
    let error = cluster.refusal(of_server).await;
    assert!(error.contains("belongs to a server: start the agent with --server"), "{error}");
    let mut of_agent = cluster.setup(5);
    of_agent.data_dir = agent.setup.data_dir.clone();
    let error = cluster.refusal(of_agent).await;
    assert!(error.contains("belongs to a client agent: start the agent without --server"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_syncs_its_services_after_an_outage_of_all_servers() {
    let mut cluster = Cluster::formed(3).await;
    let mut agent = cluster.agent(1).await;
    agent.put("/v1/agent/service/register", r#"{"Name": "before"}"#).await;
    cluster.servers.iter_mut().for_each(Server::kill);
    agent.put("/v1/agent/service/register", WEB).await;
    agent.put("/v1/agent/check/pass/alive", "").await;
    agent.put("/v1/agent/service/deregister/before", "").await;
    let reply = agent.try_send("GET", "/v1/catalog/services", "").await.unwrap();
    assert_eq!((reply.status, reply.text().as_str()), (500, "No known Consul servers"));

    cluster.servers.iter_mut().for_each(Server::restart);
    cluster.wait_formed().await;
    wait_passing("the service registered during the outage is in the catalog", &cluster.servers, 1, DETECTED).await;
    let gone = cluster.servers[0].get("/v1/catalog/service/before").await;
    assert_eq!(gone, json!([]), "the service deregistered during the outage must be deleted");

    // An agent that has lost its disk gets a new node id. The services of its old registration are deleted.
    agent.kill();
    std::fs::remove_dir_all(&agent.setup.data_dir).unwrap();
    agent.restart();
    until_ok("the node has the new id and no services", DETECTED * 2, async || {
        let node = cluster.servers[1].ask("/v1/catalog/node/c1").await?;
        let is_new = node["Services"] == json!({})
            && node["Node"]["ID"] == agent.ask("/v1/agent/self").await?["Config"]["NodeID"];
        if is_new { Ok(()) } else { Err(node.to_string()) }
    })
    .await;
}

/// Sends a DNS query for the A records of a name (RFC 1035, 4.1), and returns the response.
fn look_up(at: &str, name: &str) -> Vec<u8> {
    let mut question = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        question.push(u8::try_from(label.len()).unwrap());
        question.extend_from_slice(label.as_bytes());
    }
    question.extend([0, 0, 1, 0, 1]);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(DETECTED)).unwrap();
    socket.send_to(&question, format!("{at}:8600")).unwrap();
    let mut answer = vec![0; 4096];
    let length = socket.recv(&mut answer).unwrap();
    answer.truncate(length);
    answer
}

/// The response code of a DNS response, and the TTL of its first record.
fn code_and_ttl(answer: &[u8]) -> (u8, Option<u32>) {
    // A DNS response has a header, the question, whose name ends with an empty label, and records with names of two
    // bytes.
    let name = answer[12..].iter().position(|byte| *byte == 0).unwrap();
    let ttl = answer.get(12 + name + 5 + 6..).and_then(<[u8]>::first_chunk);
    (answer[3] & 0x0f, ttl.filter(|_| answer[7] > 0).copied().map(u32::from_be_bytes))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_answers_about_other_nodes_with_the_servers_data() {
    let cluster = Cluster::formed(1).await;
    let net = cluster.subnet();
    let recursor = UdpSocket::bind("127.0.0.1:0").unwrap();
    let recursors = format!(
        "recursors = [\"{}\"]\n dns_config {{ service_ttl = {{ web = \"42s\" }} }}",
        recursor.local_addr().unwrap()
    );
    let file = cluster.path().join("names.hcl");
    std::fs::write(&file, recursors).unwrap();
    let other = cluster.agent(1).await;
    let mut setup = Setup { name: "c2".to_owned(), address: format!("{net}.102"), ..other.setup.clone() };
    setup.data_dir = cluster.path().join("c2");
    setup.more.extend(["--config-file".to_owned(), file.to_str().unwrap().to_owned()]);
    let agent = Server::start(setup, cluster.path());

    // An alias check follows a service on another node, and is critical when the service is missing.
    other.put("/v1/agent/service/register", WEB).await;
    let alias = r#"{"Name": "near", "Check": {"CheckID": "far", "AliasNode": "c1", "AliasService": "web1"}}"#;
    agent.put("/v1/agent/service/register", alias).await;
    let expect_alias = async |what: &str, status: &str, output: &str| {
        until_ok(what, SOON, async || {
            let check = agent.ask("/v1/agent/checks").await?["far"].clone();
            let fits = check["Status"] == status && check["Output"].as_str().unwrap_or_default().contains(output);
            if fits { Ok(()) } else { Err(check.to_string()) }
        })
        .await;
    };
    expect_alias("the alias is critical like its service", "critical", "failing").await;
    other.put("/v1/agent/check/pass/alive", "").await;
    expect_alias("the alias is passing like its service", "passing", "All checks passing").await;
    other.put("/v1/agent/service/deregister/web1", "").await;
    expect_alias("the alias is critical without its service", "critical", "could not be found on node c1").await;
    other.put("/v1/agent/service/register", WEB).await;
    other.put("/v1/agent/check/pass/alive", "").await;
    expect_alias("the alias is passing again", "passing", "").await;

    // The client agent gets a network coordinate.
    until_ok("a coordinate", DETECTED * 2, async || {
        let place = agent.ask("/v1/coordinate/node/c2").await?;
        if place[0]["Coord"]["Vec"].as_array().map(Vec::len) == Some(8) { Ok(()) } else { Err(place.to_string()) }
    })
    .await;

    // DNS answers use the agent's own settings, and its own recursors for names outside the domain.
    assert_eq!(code_and_ttl(&look_up(&agent.setup.address, "web.service.consul")), (0, Some(42)));
    assert_eq!(code_and_ttl(&look_up(&other.setup.address, "web.service.consul")), (0, Some(0)));
    assert_eq!(
        code_and_ttl(&look_up(&other.setup.address, "example.com")),
        (5, None),
        "expected REFUSED from an agent without recursors"
    );
    let asked = std::thread::spawn(move || {
        let mut question = [0; 512];
        let (length, from) = recursor.recv_from(&mut question).unwrap();
        question[2] |= 0x80;
        question[3] |= 3;
        recursor.send_to(&question[..length], from).unwrap();
        question[12..length].to_vec()
    });
    assert_eq!(
        code_and_ttl(&look_up(&agent.setup.address, "example.com")),
        (3, None),
        "expected the recursor's NXDOMAIN"
    );
    assert!(asked.join().unwrap().starts_with(b"\x07example\x03com\0"));

    // A reload applies new DNS settings.
    std::fs::write(&file, "dns_config { service_ttl = { web = \"7s\" } }").unwrap();
    agent.put("/v1/agent/reload", "").await;
    assert_eq!(code_and_ttl(&look_up(&agent.setup.address, "web.service.consul")), (0, Some(7)));
    assert_eq!(code_and_ttl(&look_up(&agent.setup.address, "example.com")), (5, None));
}

const MANAGEMENT: &str = "5d2c0e1b-53a4-4e7a-9f7e-0d6d5e5f6a02";

/// Creates an ACL token for a service or node identity, and returns its accessor id and secret id.
async fn token(server: &Server, identity: Value) -> (String, String) {
    let path = format!("/v1/acl/token?token={MANAGEMENT}");
    let (made, _) = until_ok("a token is created", DETECTED, async || {
        let reply = server.try_send("PUT", &path, &identity.to_string()).await?;
        if reply.status == 200 { Ok(reply.json()) } else { Err(reply.text()) }
    })
    .await;
    let text = |field: &str| made[field].as_str().unwrap().to_owned();
    (text("AccessorID"), text("SecretID"))
}

/// Sends a request to an agent, and expects status 403 with these words in the response.
async fn refused(agent: &Server, method: &str, path: &str, body: &str, words: &[&str]) {
    let reply = agent.try_send(method, path, body).await.unwrap();
    let text = reply.text();
    assert!(reply.status == 403 && words.iter().all(|word| text.contains(word)), "{path}: {} {text}", reply.status);
}

/// The gRPC port's response to an HTTP/1.1 request. An API write that is sent to this port by mistake must not seem to
/// succeed.
fn http1_response_of_grpc_port(agent: &Server) -> String {
    let mut stream = TcpStream::connect((agent.setup.address.as_str(), 8502)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream.write_all(b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n1").unwrap();
    let mut answer = Vec::new();
    // The gRPC server may close the connection with a reset.
    let _ = stream.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

/// The default policy is deny, and the agent has only a token for its own node: it must resolve the tokens of requests
/// at a server.
#[tokio::test(flavor = "multi_thread")]
async fn an_agent_enforces_the_same_permissions_as_a_server() {
    let acl = |tokens: &str| {
        format!("acl {{ enabled = true\n default_policy = \"deny\"\n token_ttl = \"1s\"\n tokens {{ {tokens} }} }}")
    };
    let tokens = format!("initial_management = \"{MANAGEMENT}\"\n agent = \"{MANAGEMENT}\"");
    let cluster = Cluster::configured(1, &acl(&tokens));
    let net = cluster.subnet();
    let server = &cluster.servers[0];
    let node = token(server, json!({"NodeIdentities": [{"NodeName": "c1", "Datacenter": "dc1"}]})).await.1;
    let (accessor, web) = token(server, json!({"ServiceIdentities": [{"ServiceName": "web"}]})).await;

    let own = cluster.path().join("agent.hcl");
    std::fs::write(&own, acl(&format!("agent = \"{node}\""))).unwrap();
    let more = vec!["--config-file".to_owned(), own.to_str().unwrap().to_owned()];
    let setup =
        Setup { name: "c1".to_owned(), address: format!("{net}.101"), is_server: false, more, ..cluster.setup(1) };
    let setup = Setup { data_dir: cluster.path().join("c1"), ..setup };
    let agent = Server::start(setup, cluster.path());
    until_ok("the agent registers its node with its agent token", DETECTED * 2, async || {
        let checks = agent.ask(&format!("/v1/health/node/c1?token={MANAGEMENT}")).await?;
        if checks[0]["Status"] == "passing" { Ok(()) } else { Err(checks.to_string()) }
    })
    .await;

    let denied = ["Permission denied", "service:write", "web"];
    refused(&agent, "PUT", "/v1/agent/service/register", WEB, &denied).await;
    let other = r#"{"Name": "other"}"#;
    refused(&agent, "PUT", &format!("/v1/agent/service/register?token={web}"), other, &["service:write", "other"])
        .await;
    refused(&agent, "PUT", "/v1/kv/a", "1", &["Permission denied", "key:write"]).await;
    refused(&agent, "GET", "/v1/health/service/web?token=nobodys", "", &["ACL not found"]).await;
    agent.put(&format!("/v1/agent/service/register?token={web}"), WEB).await;
    refused(&agent, "PUT", "/v1/agent/check/pass/alive", "", &denied).await;
    agent.put(&format!("/v1/agent/check/pass/alive?token={web}"), "").await;

    // Agent and server both filter results by the token's permissions.
    for asked in [server, &agent] {
        until_ok("the service is visible with its token", SOON, async || {
            let found = asked.ask(&format!("/v1/health/service/web?passing&token={web}")).await?;
            if found.as_array().map(Vec::len) == Some(1) { Ok(()) } else { Err(found.to_string()) }
        })
        .await;
        assert_eq!(asked.get("/v1/health/service/web").await, json!([]));
        assert_eq!(asked.get("/v1/catalog/services").await, json!({}));
    }
    assert_eq!(agent.get("/v1/agent/services").await, json!({}), "the agent's local services must be filtered too");

    // DNS queries have no token, so the agent's `dns` token applies.
    for asked in [server, &agent] {
        let address = &asked.setup.address;
        assert_eq!(
            code_and_ttl(&look_up(address, "web.service.consul")),
            (3, None),
            "the service must be hidden without a DNS token"
        );
        let given = format!("{{\"Token\": \"{web}\"}}");
        asked.put(&format!("/v1/agent/token/dns?token={MANAGEMENT}"), &given).await;
        assert_eq!(
            code_and_ttl(&look_up(address, "web.service.consul")),
            (0, Some(0)),
            "the service must be visible with the DNS token"
        );
    }

    // A service that was registered without a token is synced with the anonymous token if the agent token lacks
    // permission.
    let policy = json!({"Name": "everybody", "Rules": "service \"program\" { policy = \"write\" }"}).to_string();
    server.put(&format!("/v1/acl/policy?token={MANAGEMENT}"), &policy).await;
    let anonymous = format!("/v1/acl/token/00000000-0000-0000-0000-000000000002?token={MANAGEMENT}");
    server.put(&anonymous, &json!({"Policies": [{"Name": "everybody"}]}).to_string()).await;
    until_ok("the service can be registered without a token", SOON, async || {
        let program = r#"{"Name": "program", "Check": {"TTL": "1h", "Status": "passing"}}"#;
        let reply = agent.try_send("PUT", "/v1/agent/service/register", program).await?;
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    })
    .await;
    until_ok("the service is in the catalog", SOON, async || {
        let found = server.ask(&format!("/v1/health/service/program?passing&token={MANAGEMENT}")).await?;
        if found.as_array().map(Vec::len) == Some(1) { Ok(()) } else { Err(found.to_string()) }
    })
    .await;

    // The agent rejects a deleted token after its cache time (`token_ttl`).
    let reply = server.try_send("DELETE", &format!("/v1/acl/token/{accessor}?token={MANAGEMENT}"), "").await.unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
    until_ok("the agent rejects the deleted token", SOON, async || {
        let reply = agent.try_send("PUT", &format!("/v1/agent/check/pass/alive?token={web}"), "").await?;
        if reply.status == 403 && reply.text().contains("ACL not found") { Ok(()) } else { Err(reply.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_query_begins_with_the_instance_at_the_stated_address() {
    let cluster = Cluster::formed(1).await;
    let agent = cluster.agent(1).await;
    let addresses: Vec<_> = (11..16).map(|host| cluster.address(host)).collect();
    for address in &addresses {
        let instance = json!({"Node": address, "Address": address, "Service": {"Service": "db"}});
        agent.put("/v1/catalog/register", &instance.to_string()).await;
    }
    let api = agent.api();
    api.ok("POST", "/v1/query", r#"{"Name": "db", "Service": {"Service": "db", "Near": "_ip"}}"#).await.unwrap();

    for address in &addresses {
        let reply = api.send_with("GET", "/v1/query/db/execute", &[("x-forwarded-for", address)], "".into()).await;
        assert_eq!(reply.unwrap().json()["Nodes"][0]["Node"]["Address"], *address);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_leaves_a_leader_that_has_lost_its_quorum() {
    let mut cluster = Cluster::formed(3).await;
    let agent = cluster.agent(1).await;
    let leader = cluster.leader(0).await;
    for follower in [1, 2] {
        cluster.servers[(leader + follower) % 3].kill();
    }

    until_ok("the agent looks for another server", Duration::from_secs(30), async || {
        let log = agent.log();
        if log.contains("the server has lost contact to the leader") { Ok(()) } else { Err(log) }
    })
    .await;
}

/// The index of the agent's last change, after a wait for one that differs from `known`.
async fn last_change(agent: &Server, known: u64, wait: &str) -> u64 {
    let reply = agent.try_send("GET", &format!("/v1/agent/changes?index={known}&wait={wait}"), "").await.unwrap();
    reply.header("x-consul-index").unwrap_or_else(|| panic!("{}", reply.text())).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_agent_repeats_no_index_of_its_changes() {
    let cluster = Cluster::formed(1).await;
    let mut agent = cluster.agent(1).await;
    for _ in 0..10 {
        agent.put("/v1/agent/service/register", WEB).await;
        agent.put("/v1/agent/service/deregister/web1", "").await;
    }
    let before = last_change(&agent, 0, "10m").await;

    agent.kill();
    agent.restart();
    agent.get("/v1/agent/self").await;
    assert!(last_change(&agent, 0, "10m").await > before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_for_the_changes_of_an_agent_ends_only_with_its_own() {
    let cluster = Cluster::formed(1).await;
    let server = &cluster.servers[0];
    let client = cluster.agent(1).await;

    for (agent, other) in [(server, &client), (&client, server)] {
        // The agent may still be writing its own node.
        let ignores_others = async || {
            let before = last_change(agent, 0, "10m").await;
            other.put("/v1/agent/service/register", r#"{"Name": "other"}"#).await;
            other.put("/v1/agent/service/deregister/other", "").await;
            let after = last_change(agent, before, "200ms").await;
            if after == before { Ok(after) } else { Err(format!("{before} has become {after}")) }
        };
        let (known, _) = until_ok("the index stays", START, ignores_others).await;

        let (changed, _) = tokio::join!(last_change(agent, known, "10m"), agent.put("/v1/agent/service/register", WEB));
        assert_ne!(changed, known);

        // An index from before a restart of the agent is greater if the clock has gone back.
        let greater = changed + 1_000_000;
        assert_ne!(last_change(agent, greater, "10m").await, greater);
    }
}
