//! Transparent proxies that ask for their destinations. No call of these tests is repeated after a failure.
//!
//! A server outside the mesh answers at all addresses, also at those of services, so that a connection that leaves in
//! plain text gets the wrong answer.

use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};
use weft_testkit::{
    Agent, Backend, BuiltInProxy, Host, SECOND, Scratch, Sidecar, Storage, free_port, in_own_network, run, until_ok,
};

/// The connections from this address are redirected.
const APPLICATION: &str = "10.77.0.1";
const DB: &str = "10.96.0.1";
const ALIASES: u8 = 12;

#[tokio::test]
async fn envoy_asks_for_its_destinations() {
    if in_own_network() {
        let (mut mesh, mut open) = first_calls(BuiltInProxy::Neither).await;
        first_connections_count_for_limits(&mesh).await;
        mesh.agent.kill();
        without_servers(&mut mesh).await;
        too_many_addresses(&mesh).await;
        echoes(&mut open).await;
    }
}

#[tokio::test]
async fn a_running_envoy_keeps_its_connections_until_it_restarts_and_then_asks() {
    if !in_own_network() {
        return;
    }
    let (mut mesh, _) = first_calls(BuiltInProxy::Neither).await;
    let set = async |agent: &Agent, mode: &str| {
        let entry =
            json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "transparent_destinations": mode } });
        agent.put("/v1/config?enforced", &entry).await;
    };
    let listeners = async |web: &Sidecar| web.stats("listener_manager.listener_(added|modified|removed)").await;
    for former in ["on_demand", "all"] {
        set(&mesh.agent, former).await;
        let mut open = greeted(DB, b'm').await;
        let held = mesh.held("").await;
        let before = listeners(&mesh.web).await;
        set(&mesh.agent, "on_demand_after_restart").await;
        mesh.agent.restart().await;
        until_ok("Envoy is back", 20 * SECOND, async || {
            let proxies = mesh.agent.get("/v1/weft/proxies?all").await;
            if proxies["InForce"] == proxies["Total"] { Ok(()) } else { Err(proxies.to_string()) }
        })
        .await;
        echoes(&mut open).await;
        assert_eq!((listeners(&mesh.web).await, mesh.held("").await), (before, held), "{former}");
    }

    mesh.web.kill();
    mesh.web = BuiltInProxy::Neither.sidecar_for(&mesh.scratch, &mesh.agent, "web").await;
    mesh.until_held("db", 0).await;
    greeted(DB, b'm').await;
}

#[tokio::test]
async fn wefts_proxy_asks_for_its_destinations_and_forgets_them() {
    if !in_own_network() {
        return;
    }
    let (mut mesh, mut open) = first_calls(BuiltInProxy::Both).await;
    for (mode, forget_after_ms, addresses) in [("all", 0, 0), ("on_demand", 200, 1), ("on_demand", 0, 1)] {
        let config = json!({ "transparent_destinations": mode, "transparent_forget_after_ms": forget_after_ms });
        let entry = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config });
        mesh.agent.put("/v1/config?enforced", &entry).await;
        mesh.until_held("destination/", addresses).await;
        echoes(&mut open).await;
    }
    tokio::join!(request(0), greeted("10.96.0.88", b'o'));
    // The outage is longer than the time after which the proxy forgets.
    let config = json!({ "transparent_forget_after_ms": 200 });
    let in_use = tokio::join!(connect("10.96.1.0"), greeted("10.96.0.88", b'o'));
    mesh.agent
        .put("/v1/config?enforced", &json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config }))
        .await;
    mesh.agent.kill();
    drop(in_use);
    let waiting_in_replaced_process = tokio::spawn(request(ALIASES - 2));
    sleep(Duration::from_millis(500)).await;
    let next = Sidecar::take_over(&mesh.scratch, &mesh.agent, "web", &mesh.web);
    until_ok("the new process serves", 10 * SECOND, async || {
        if mesh.web.log().contains("has taken over") { Ok(()) } else { Err(next.log()) }
    })
    .await;
    let mut second = greeted(DB, b'm').await;
    without_servers(&mut mesh).await;
    waiting_in_replaced_process.await.unwrap();
    echoes(&mut open).await;
    mesh.web.kill();
    too_many_addresses(&mesh).await;
    echoes(&mut second).await;
}

struct Mesh {
    web: Sidecar,
    _others: (Backend, Sidecar, Sidecar),
    agent: Agent,
    scratch: Scratch,
}

impl Mesh {
    /// The number of resources of the caller's proxy whose names begin like this.
    async fn held(&self, prefix: &str) -> usize {
        let answer = self.agent.get("/v1/weft/proxies/n1/web-sidecar-proxy/resources").await;
        let all = answer["Resources"].as_array().unwrap().iter().filter(|row| !row["Held"].is_null());
        all.filter(|row| row["Name"].as_str().unwrap().starts_with(prefix)).count()
    }

    /// A proxy uses a resource before the server has its acknowledgement.
    async fn until_held(&self, prefix: &str, wanted: usize) {
        until_ok(&format!("the proxy holds {wanted} times {prefix}"), 5 * SECOND, async || {
            let held = self.held(prefix).await;
            if held == wanted { Ok(()) } else { Err(held.to_string()) }
        })
        .await;
    }
}

/// Calls all services but the last two aliases of `api`. Returns the first connection to `db`.
async fn first_calls(own: BuiltInProxy) -> (Mesh, TcpStream) {
    Host::OWN.sh("ip route add local 10.0.0.0/8 dev lo");
    Host::OWN.sh("ip route add local 240.88.0.0/16 dev lo");
    Host::OWN.sh("nft add table ip test");
    Host::OWN.sh("nft add chain ip test out '{ type nat hook output priority 0; }'");
    Host::OWN.sh(&format!("nft add rule ip test out ip saddr {APPLICATION} tcp dport 80 redirect to :15001"));
    let scratch = Scratch::new();
    let backend = Backend::http("api").await;
    let db_port = free_port();
    greet(80, b'o');
    greet(db_port, b'm');
    let agent = Agent::start(&scratch, Storage::Disk, "allow").await;
    for (name, port, mode) in [("api", backend.port, "direct"), ("db", db_port, "direct"), ("web", 9, "transparent")] {
        let checks = json!([{ "TTL": "1h", "Status": "passing" }]);
        let sidecar = json!({ "Port": free_port(), "Proxy": { "Mode": mode }, "Checks": checks });
        agent.register(&json!({ "Name": name, "Port": port, "Connect": { "SidecarService": sidecar } })).await;
    }
    let assign = async |name: &str, address: &str| {
        agent.put("/v1/internal/service-virtual-ip", &json!({ "Service": name, "ManualVIPs": [address] })).await;
    };
    assign("db", DB).await;
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http" })).await;
    for number in 0..ALIASES {
        let name = format!("alias{number}");
        agent.write_config(&json!({ "Kind": "service-defaults", "Name": name, "Protocol": "http" })).await;
        agent
            .write_config(&json!({ "Kind": "service-resolver", "Name": name, "Redirect": { "Service": "api" } }))
            .await;
        assign(&name, &format!("10.96.1.{number}")).await;
    }
    let (api, db, web) = tokio::join!(
        Sidecar::built_in_sidecar_for(&scratch, &agent, "api"),
        Sidecar::built_in_sidecar_for(&scratch, &agent, "db"),
        own.sidecar_for(&scratch, &agent, "web"),
    );
    let mesh = Mesh { web, _others: (backend, api, db), agent, scratch };
    assert_eq!(mesh.held("alias").await + mesh.held("db").await, 0);
    let line = format!("troubleshoot proxy --proxy-id web --upstream-ip {DB} --http-addr {}", mesh.agent.address());
    let checked = run(&Vec::from_iter(line.split(' '))).await;
    assert!(checked.stdout.contains("at the application's next connection"), "{}{}", checked.stdout, checked.stderr);

    let all = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "transparent_destinations": "all" } });
    let write = json!([{ "Config": { "Verb": "set", "Entry": all } }]).to_string();
    let plan = mesh.agent.send("PUT", "/v1/txn?dry-run", write).await.text();
    assert_eq!(
        plan.contains("outbound_first_connections"),
        matches!(own, BuiltInProxy::Neither),
        "only Envoy closes them: {plan}"
    );

    let mut open = greeted(DB, b'm').await;
    let staggered = (0..4 * (ALIASES - 2)).map(async |call| {
        sleep(Duration::from_millis(5) * call.into()).await;
        request(call / 4).await;
    });
    tokio::join!(join_all(staggered), greeted("10.96.0.88", b'o'));
    mesh.until_held("alias", (ALIASES - 2).into()).await;
    echoes(&mut open).await;
    (mesh, open)
}

/// Envoy serves the first connection to an address in another listener than the second one.
async fn first_connections_count_for_limits(mesh: &Mesh) {
    const SINGLE: &str = "10.96.0.2";
    let limits = json!({ "Overrides": [{ "Name": "single", "Limits": { "MaxConnections": 1 } }] });
    mesh.agent.write_config(&json!({ "Kind": "service-defaults", "Name": "web", "UpstreamConfig": limits })).await;
    let alias = json!({ "Kind": "service-resolver", "Name": "single", "Redirect": { "Service": "db" } });
    mesh.agent.put("/v1/config?enforced", &alias).await;
    mesh.agent.put("/v1/internal/service-virtual-ip", &json!({ "Service": "single", "ManualVIPs": [SINGLE] })).await;
    let mut first = greeted(SINGLE, b'm').await;
    assert!(timeout(40 * SECOND, connect(SINGLE).await.read_u8()).await.unwrap().is_err());
    echoes(&mut first).await;
}

/// Used addresses and other networks stay reachable. A new address waits until the agent is back.
async fn without_servers(mesh: &mut Mesh) {
    tokio::join!(request(0), greeted(DB, b'm'), greeted("10.96.0.88", b'o'), greeted("10.97.2.7", b'o'));
    let mut waiting = tokio::spawn(request(ALIASES - 2));
    assert!(timeout(Duration::from_millis(300), &mut waiting).await.is_err());
    mesh.agent.restart().await;
    waiting.await.unwrap();
}

async fn too_many_addresses(mesh: &Mesh) {
    let mut open = Vec::new();
    for high in 1..=13 {
        open.push(join_all((0..40).map(async |low| greeted(&format!("240.88.{high}.{low}"), b'o').await)).await);
    }
    mesh.until_held("alias", ALIASES.into()).await;
    request(ALIASES - 1).await;
    echoes(&mut open[0][0]).await;
}

/// Starts a server that speaks first, and then echoes.
fn greet(port: u16, greeting: u8) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([0, 0, 0, 0], port).into()).unwrap();
    let listener = socket.listen(1024).unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut from, mut to) = stream.into_split();
            tokio::spawn(async move {
                to.write_u8(greeting).await?;
                tokio::io::copy(&mut from, &mut to).await
            });
        }
    });
}

async fn connect(address: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{APPLICATION}:0").parse().unwrap()).unwrap();
    socket.connect(format!("{address}:80").parse().unwrap()).await.unwrap()
}

async fn greeted(address: &str, greeting: u8) -> TcpStream {
    let mut stream = connect(address).await;
    assert_eq!(timeout(40 * SECOND, stream.read_u8()).await.unwrap().ok(), Some(greeting), "{address}");
    stream
}

/// Sends more than the buffers of a proxy hold.
async fn echoes(stream: &mut TcpStream) {
    let (mut from, mut to) = stream.split();
    let sent = vec![7; 4 << 20];
    let mut back = vec![0; 4 << 20];
    let both = async { tokio::try_join!(to.write_all(&sent), from.read_exact(&mut back)) };
    timeout(40 * SECOND, both).await.unwrap().unwrap();
    assert!(sent == back);
}

async fn request(alias: u8) {
    let mut stream = connect(&format!("10.96.1.{alias}")).await;
    let mut answer = Vec::new();
    stream.write_all(b"GET / HTTP/1.1\r\nhost: api\r\n\r\n").await.unwrap();
    timeout(40 * SECOND, stream.read_buf(&mut answer)).await.unwrap().unwrap();
    assert!(answer.starts_with(b"HTTP/1.1 200"), "alias{alias}: {:?}", String::from_utf8_lossy(&answer));
}
