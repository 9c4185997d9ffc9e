//! Two independent datacenters, whose servers answer requests for each other.

use std::time::Instant;

use serde_json::json;
use weft_testkit::{Cluster, Server, Setup, run, until_ok};

use super::{SECOND, ok, weft};

/// The setup of the only server of a datacenter, which meets the first server of the test.
fn other(cluster: &Cluster, number: u8, datacenter: &str, secret: &str) -> Setup {
    let mut setup = cluster.alone(number);
    let more = ["--datacenter", datacenter, "--encrypt", secret, "--retry-join-wan", &cluster.address(1)];
    setup.more.extend(more.map(str::to_owned));
    setup
}

/// Waits until a server lists these datacenters.
async fn until_known(server: &Server, datacenters: [&str; 2]) {
    until_ok("both datacenters are known", 20 * SECOND, async || {
        let known = server.ask("/v1/catalog/datacenters").await?;
        if known == json!(datacenters) { Ok(()) } else { Err(format!("{known} {}", server.log())) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_datacenter_answers_requests_from_another_one() {
    let secret = run(&["keygen"]).await.stdout.trim().to_owned();
    let mut cluster = Cluster::start(0);
    let net = cluster.subnet();
    let mut first = cluster.alone(1);
    first.more.extend(["--encrypt".to_owned(), secret.clone()]);
    cluster.add(first);
    cluster.add(other(&cluster, 2, "dc2", &secret));
    let [dc1, dc2] = &cluster.servers[..] else { panic!("two servers") };
    until_known(dc1, ["dc1", "dc2"]).await;
    until_known(dc2, ["dc2", "dc1"]).await;

    dc1.put("/v1/kv/place?dc=dc2", "there").await;
    assert_eq!(dc2.get("/v1/kv/place").await[0]["Value"], "dGhlcmU=");
    assert_eq!(dc1.try_send("GET", "/v1/kv/place", "").await.unwrap().status, 404);
    let read = run(&["kv", "get", "--http-addr", &format!("{net}.1:8500"), "--datacenter", "dc2", "place"]).await;
    assert_eq!(read.stdout.trim(), "there", "{}", read.stderr);
    // A registration with the agent is about the agent, wherever `dc` points.
    dc1.put("/v1/agent/service/register?dc=dc2", r#"{"Name": "here"}"#).await;
    assert_eq!(dc2.get("/v1/health/service/here").await, json!([]));
    assert_eq!(dc2.get("/v1/health/service/here?dc=dc1").await[0]["Node"]["Datacenter"], "dc1");

    // The body of a registration with the catalog names its datacenter.
    let node = json!({ "Datacenter": "dc2", "Node": "far", "Address": "10.0.0.9" });
    ok(dc1, "PUT", "/v1/catalog/register?dc=dc1", &node).await;
    assert_eq!(dc2.get("/v1/catalog/node/far").await["Node"]["Datacenter"], "dc2");
    ok(dc1, "PUT", "/v1/catalog/deregister", &node).await;
    assert_eq!(dc2.get("/v1/catalog/node/far").await, json!(null));

    let members = weft(dc1, "members --wan").await.unwrap();
    assert!(members.contains("n1.dc1") && members.contains(&format!("n2.dc2  {net}.2:8300  alive")), "{members}");
    let joined = weft(dc1, &format!("join --wan {net}.2")).await.unwrap();
    assert!(joined.contains("Successfully joined"), "{joined}");
    assert!(
        weft(dc1, &format!("join --wan {net}.99")).await.unwrap_err().contains(&format!("Failed to join {net}.99"))
    );
    assert!(weft(dc1, "force-leave --wan n2.dc2").await.unwrap_err().contains("lists its servers itself"));

    // A blocking query waits there.
    let path = "/v1/kv/later?dc=dc2&index=1&wait=20s";
    let waiting = dc1.api();
    let waiting = tokio::spawn(async move { waiting.send("GET", path, String::new()).await });
    dc2.put("/v1/kv/later", "now").await;
    assert_eq!(waiting.await.unwrap().unwrap().status, 200);

    let unknown = dc1.try_send("GET", "/v1/kv/place?dc=dc3", "").await.unwrap();
    assert_eq!((unknown.status, unknown.text().as_str()), (500, "No path to datacenter"));

    // A frozen datacenter delays the first request only for a few seconds, and later ones not at all.
    dc2.signal("STOP");
    for limit in [7 * SECOND, SECOND] {
        let begun = Instant::now();
        let reply = dc1.try_send("GET", "/v1/kv/place?dc=dc2", "").await.unwrap();
        assert_eq!((reply.status, reply.text().as_str()), (500, "Remote DC has no server currently reachable"));
        assert!(begun.elapsed() < limit, "{:?}", begun.elapsed());
    }
    dc2.signal("CONT");
    assert_eq!(dc1.get("/v1/kv/place?dc=dc2").await[0]["Value"], "dGhlcmU=");

    // Another cluster cannot take the place of a known datacenter.
    let impostor = cluster.add(other(&cluster, 3, "dc2", &secret));
    until_ok("the other cluster is refused", 20 * SECOND, async || {
        let log = cluster.servers[impostor].log();
        if log.contains("datacenter dc2 is already known with another cluster") { Ok(()) } else { Err(log) }
    })
    .await;
    assert_eq!(cluster.servers[0].get("/v1/kv/place?dc=dc2").await[0]["Value"], "dGhlcmU=");

    // After its last server has been removed, the name is free.
    cluster.servers[1].kill();
    let dc1 = &cluster.servers[0];
    until_ok("the server is removed", 10 * SECOND, async || weft(dc1, "force-leave --wan n2.dc2").await).await;
    until_ok("the new cluster is dc2", 20 * SECOND, async || dc1.ask("/v1/catalog/node/n3?dc=dc2").await).await;
}
