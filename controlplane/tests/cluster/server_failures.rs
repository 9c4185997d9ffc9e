//! Server failures: kills of one server, of a majority and of all, suspended servers, and servers that cannot write.

use std::time::{Duration, Instant};

use weft_testkit::{Cluster, until_ok};

#[tokio::test(flavor = "multi_thread")]
async fn killed_servers_lose_no_acknowledged_write() {
    let mut cluster = Cluster::formed(3).await;
    cluster.servers[0].put("/v1/kv/a", "1").await;
    let leader = cluster.leader(0).await;
    let other = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    cluster.servers[leader].kill();
    let took = cluster.servers[other].put("/v1/kv/b", "2").await;
    eprintln!("time from the leader's kill to the next write: {took:?}");

    // All servers mark the leader as failed within 10 seconds.
    let name = cluster.servers[leader].setup.name.clone();
    let survivor = &cluster.servers[third];
    until_ok("the killed leader is marked as failed", Duration::from_secs(10), async || {
        let members = survivor.get("/v1/agent/members").await;
        let member = members.as_array().unwrap().iter().find(|member| member["Name"] == *name).cloned();
        if member.as_ref().is_some_and(|member| member["Status"] == 4) { Ok(()) } else { Err(format!("{member:?}")) }
    })
    .await;

    // A minority of the servers rejects writes within a minute, and still answers stale reads.
    cluster.servers[third].kill();
    let alone = &cluster.servers[other];
    let start = Instant::now();
    let reply = alone.try_send("PUT", "/v1/kv/c", "3").await.unwrap();
    assert_eq!(reply.status, 500, "{}", reply.text());
    assert!(start.elapsed() < Duration::from_secs(60), "{:?}", start.elapsed());
    assert_eq!(alone.get("/v1/kv/?keys&stale").await.as_array().unwrap().len(), 2);
    let servers = alone.get("/v1/operator/raft/configuration?stale").await;
    assert_eq!(servers["Servers"].as_array().map_or(0, Vec::len), 3, "{servers}");
    assert!(alone.ask("/v1/operator/raft/configuration").await.is_err());

    // After a restart of all servers, all acknowledged writes are there.
    cluster.servers[other].kill();
    for server in &mut cluster.servers {
        server.restart();
    }
    cluster.wait_formed().await;
    for server in &cluster.servers {
        let keys = server.get("/v1/kv/?keys").await;
        assert!(keys.as_array().unwrap().iter().any(|key| key == "a"), "{keys}");
        assert!(keys.as_array().unwrap().iter().any(|key| key == "b"), "{keys}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_can_change_its_address() {
    let mut cluster = Cluster::formed(3).await;
    let net = cluster.subnet();
    let moved = (cluster.leader(0).await + 1) % 3;
    let asked = (moved + 1) % 3;
    cluster.servers[moved].terminate().await;
    cluster.servers[moved].setup.address = format!("{net}.77");
    cluster.servers[moved].restart();
    cluster.wait_formed().await;
    let asked = &cluster.servers[asked];
    until_ok("the Raft configuration has the new address", Duration::from_secs(10), async || {
        let peers = asked.get("/v1/status/peers").await;
        let peers = peers.as_array().unwrap().clone();
        if peers.contains(&format!("{net}.77:8300").into()) { Ok(()) } else { Err(format!("{peers:?}")) }
    })
    .await;
}

/// A server that lags behind must not answer that an object is missing before it has caught up.
#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_server_finds_a_session_that_was_created_meanwhile() {
    let cluster = Cluster::formed(3).await;
    for round in 0..8 {
        let leader = cluster.leader(0).await;
        let awake = &cluster.servers[leader];
        let asleep = &cluster.servers[(leader + 1) % 3];
        asleep.signal("STOP");
        let created = awake.try_send("PUT", "/v1/session/create", r#"{"TTL": "60s"}"#).await;
        let id = created.as_ref().map(|reply| reply.json()["ID"].as_str().unwrap_or_default().to_owned());
        let renewal = format!("/v1/session/renew/{}", id.as_deref().unwrap_or_default());
        let api = asleep.api();
        let renewed = tokio::spawn(async move { api.send("PUT", &renewal, String::new()).await });
        tokio::time::sleep(Duration::from_millis(100)).await;
        asleep.signal("CONT");
        assert!(id.is_ok_and(|id| !id.is_empty()), "{created:?}");
        let renewed = renewed.await.unwrap().unwrap();
        assert_eq!(renewed.status, 200, "round {round}: {}", renewed.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_cannot_write_exits_and_is_marked_as_failed() {
    let mut cluster = Cluster::formed(3).await;
    let net = cluster.subnet();
    let leader = cluster.leader(0).await;
    let moved = (leader + 1) % 3;
    let broken = (leader + 2) % 3;
    // server.json has the addresses of the other servers. A directory with the name of its temporary file makes the
    // next update of server.json fail.
    let setup = &cluster.servers[broken].setup;
    std::fs::create_dir(setup.data_dir.join("server.json.tmp")).unwrap();
    let name = setup.name.clone();

    cluster.servers[moved].terminate().await;
    cluster.servers[moved].setup.address = format!("{net}.77");
    cluster.servers[moved].restart();
    let (code, log) = cluster.servers[broken].ended().await;
    assert_eq!(code, Some(1), "{log}");
    assert!(log.lines().last().unwrap().contains("server.json"), "{log}");

    let leader = &cluster.servers[leader];
    until_ok("the server is marked as failed", Duration::from_secs(20), async || {
        let checks = leader.get(&format!("/v1/health/node/{name}")).await;
        if checks[0]["Status"] == "critical" { Ok(()) } else { Err(checks.to_string()) }
    })
    .await;
    std::fs::remove_dir(cluster.servers[broken].setup.data_dir.join("server.json.tmp")).unwrap();
    cluster.servers[broken].restart();
    cluster.wait_formed().await;
}
