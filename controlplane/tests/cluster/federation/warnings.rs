//! Metrics and `weft status` warn of a lost link, a failing backup and a limit that fills up.

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use weft_testkit::{Clock, Cluster, Output, SECOND, Server, Sidecar, free_port, run, until_ok};

use super::{ACLS, ROOT, federation, ok, send, until, weft};

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_reports_its_link_and_its_own_backups() {
    let mut cluster = federation(2, ACLS).await;
    let folder = cluster.path().join("backups");
    let [dc1, dc2] = &mut cluster.servers[..] else { panic!("two servers") };
    until_gauge(dc2, "federation.reachable", |value| value == 1.0).await;
    until_gauge(dc2, "federation.lag_seconds", |value| value < 15.0).await;
    // The primary learns the lag later than the secondary.
    until_ok("the primary knows the lag", 40 * SECOND, async || status_shows(dc1, "✓ Lag").await).await;

    let once = ["snapshot", "agent", "--interval=0", "--retain=1", "--local-path", folder.to_str().unwrap()];
    let back_up = async |server: &Server, flags: &[&str]| command(server, &[&once[..], flags].concat()).await;
    assert_eq!(back_up(dc2, &["--command", r#"cmp - "$1""#]).await.code, 0);
    assert_status(dc2, "✓ Backups").await;
    assert_eq!(ok(dc1, "GET", "/v1/weft/backups", &Value::Null).await["Jobs"], json!([]));

    assert_eq!(command(dc2, &["snapshot", "agent", "--interval=0", "--local-path=/dev/null/x"]).await.code, 1);
    assert_status(dc2, "once has failed").await;

    // The output only ends when the children of the shell are gone.
    let hung = back_up(dc2, &["--command", "sleep 600 | cat", "--command-timeout=100ms"]).await;
    assert!(hung.code == 1 && hung.stderr.contains("did not end within 100ms"), "{}", hung.stderr);
    assert_eq!(back_up(dc2, &["--command", "false; true"]).await.code, 1);
    assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 1);

    dc1.kill();
    until_gauge(dc2, "federation.reachable", |value| value == 0.0).await;
    dc2.kill();
    dc2.restart();
    until(dc2, "/v1/weft/backups", |backups| backups["Jobs"][0]["AgeSeconds"].is_u64()).await;
    until_gauge(dc2, "backup.failing", |value| value == 1.0).await;
    assert_status(dc2, "once has failed (last success").await;

    weft(dc2, "snapshot forget once").await.unwrap();
    assert!(weft(dc2, "snapshot jobs").await.unwrap().starts_with("No backup"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_refuses_a_secret_and_warns_of_an_unknown_id() {
    let cluster = federation(1, ACLS).await;
    let server = &cluster.servers[0];
    let revoke = async |id: &str| command(server, &["connect", "ca", "revoke", "--accessor-id", id]).await;
    let token = ok(server, "PUT", "/v1/acl/token", &json!({})).await;

    let refused = revoke(token["SecretID"].as_str().unwrap()).await;
    assert!(refused.code == 1 && refused.stderr.contains("the SecretID of a token"), "{}", refused.stderr);
    assert_eq!(ok(server, "GET", "/v1/weft/ca/revocations", &Value::Null).await["Revocations"], json!([]));

    let unknown = revoke("00000000-0000-0000-0000-000000000007").await;
    assert!(unknown.stderr.contains("no token and no valid certificate"), "{}", unknown.stderr);
    let known = revoke(token["AccessorID"].as_str().unwrap()).await;
    assert_eq!((known.code, known.stderr.as_str()), (0, ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_is_named_before_it_refuses() {
    let cluster = federation(1, "ports { sidecar_min_port = 21000  sidecar_max_port = 21004 }").await;
    let server = &cluster.servers[0];
    let register = async |number: u16| {
        let service =
            json!({ "Name": format!("s{number}"), "Port": 9000 + number, "Connect": { "SidecarService": {} } });
        send(server, "PUT", "/v1/agent/service/register", &service).await.0
    };

    for number in 1..=4 {
        weft(server, "operator limits").await.unwrap();
        assert_eq!(register(number).await, 200);
    }
    assert_status(server, "! Limits 4 of 5 automatic ports of sidecars on").await;
    assert_eq!(register(5).await, 200);
    assert_status(server, "✕ Limits 5 of 5").await;
    assert_ne!(register(6).await, 200);

    let large = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "note": "x".repeat(900_000) } });
    ok(server, "PUT", "/v1/config", &large).await;
    until(server, "/v1/weft/limits", |answer| {
        let rows = answer["Limits"].as_array().unwrap();
        rows.iter().any(|row| row["Near"] == true && row["Object"] == "proxy-defaults global")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_url_is_refused_for_a_socket_and_a_module() {
    let cluster = federation(1, "").await;
    let sidecar = json!({ "Proxy": { "LocalServiceSocketPath": "unix:///run/web" } });
    let service = json!({ "Name": "web", "Connect": { "SidecarService": sidecar } });
    let plugin = json!({ "VmConfig": { "Code": { "Local": { "Filename": "oci://filter" } } } });
    let arguments = json!({ "Protocol": "http", "ListenerType": "inbound", "PluginConfig": plugin });
    let extension = json!({ "Name": "builtin/wasm", "Arguments": arguments });
    let entry = json!({ "Kind": "service-defaults", "Name": "web", "EnvoyExtensions": [extension] });

    for (path, body) in [("/v1/agent/service/register", service), ("/v1/config", entry)] {
        let (status, text) = send(&cluster.servers[0], "PUT", path, &body).await;
        assert!(status != 200 && text.contains("found a URL"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_knows_the_limits_of_client_agents_gateways_and_the_controller() {
    let cluster = Cluster::formed(1).await;
    let server = &cluster.servers[0];
    let client = cluster.agent(1).await;
    let agent = client.setup.http_address();
    server.put("/v1/kv/weft-k8s/east/names/web", r#"{"name":"web","claims":[{"namespace":"shop"}]}"#).await;
    for (name, used, until) in [("east", 13, i64::MAX), ("outdated", 16, 1)] {
        let usage = format!(r#"{{"requests":{{"used":{used},"max":16}},"until":{until}}}"#);
        server.put(&format!("/v1/kv/weft-k8s/{name}/webhook-usage"), &usage).await;
    }

    let address = format!("127.0.0.1:{}", free_port());
    let flags = format!(
        "--gateway=mesh --register --state-dir= --max-connections-per-address=5 --address={address} --http-addr={agent}"
    );
    let _gateway = Sidecar::own(
        cluster.path(),
        "gateway",
        free_port(),
        &Vec::from_iter(flags.split(' ').chain(["--handshake-timeout=1m"])),
    );
    let mut held = Vec::new();
    for _ in 0..4 {
        let connect = async || TcpStream::connect(&address).await.map_err(|error| error.to_string());
        held.push(until_ok("the gateway listens", 20 * SECOND, connect).await.0);
    }
    for path in ["agent/monitor", "kv/none?index=999999"].repeat(30) {
        let mut stream = TcpStream::connect(&agent).await.unwrap();
        stream.write_all(format!("GET /v1/{path} HTTP/1.1\r\nhost: {agent}\r\n\r\n").as_bytes()).await.unwrap();
        held.push(stream);
    }

    let is_current = |row: &Value| row["Name"] == "webhook_requests" && row["Used"] == 13;
    server.until("/v1/weft/limits", |answer| answer["Limits"].as_array().unwrap().iter().any(is_current)).await;

    for (name, least) in
        [("claims_of_namespace", 1), ("agent_streams", 30), ("log_followers", 30), ("gateway_connections_of_client", 4)]
    {
        let fits = |row: &Value| row["Name"] == name && row["Used"].as_u64() >= Some(least);
        server.until("/v1/weft/limits", |answer| answer["Limits"].as_array().unwrap().iter().any(fits)).await;
    }
    assert_status(server, "30 of 32 clients that follow the log on c1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_without_a_report_counts_as_a_backup() {
    let Some(clock) = Clock::in_own_process() else { return };
    let cluster = federation(1, "").await;
    let server = &cluster.servers[0];

    clock.set_offset(26 * 3600);
    until_gauge(server, "backup.missing", |value| value == 1.0).await;
    assert_eq!(server.try_send("GET", "/v1/snapshot", "").await.unwrap().status, 200);
    until_gauge(server, "backup.missing", |value| value == 0.0).await;
}

async fn command(server: &Server, words: &[&str]) -> Output {
    let address = format!("{}:8500", server.setup.address);
    run(&[words, &["--http-addr", address.as_str(), "--token", ROOT][..]].concat()).await
}

async fn assert_status(server: &Server, wanted: &str) {
    status_shows(server, wanted).await.unwrap_or_else(|printed| panic!("{printed}"));
}

async fn status_shows(server: &Server, wanted: &str) -> Result<(), String> {
    let status = command(server, &["status"]).await;
    let words = Vec::from_iter(status.stdout.split_whitespace()).join(" ");
    if words.contains(wanted) { Ok(()) } else { Err(format!("{}{}", status.stdout, status.stderr)) }
}

async fn until_gauge(server: &Server, name: &str, fits: fn(f64) -> bool) {
    let is_wanted =
        |gauge: &Value| gauge["Name"].as_str().unwrap().ends_with(name) && fits(gauge["Value"].as_f64().unwrap());
    until(server, "/v1/agent/metrics", |metrics| metrics["Gauges"].as_array().unwrap().iter().any(is_wanted)).await;
}
