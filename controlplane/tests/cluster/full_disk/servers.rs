//! Three servers, of which one or all have full disks.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use weft_testkit::{Server, Sidecar, free_port, in_own_network, pair, run, until_ok};

use super::{SOON, Writes, dig, fill, restart_full, servers, wait_disk};

/// Waits until a server knows that all three disks are full.
async fn wait_all_full(server: &Server) {
    until_ok("all disks are full", SOON, async || {
        let text = server.try_send("PUT", "/v1/kv/probe", "").await?.text();
        if text.contains("the disks of the servers") && text.matches(", ").count() == 2 { Ok(()) } else { Err(text) }
    })
    .await;
}

async fn term(server: &Server) -> Value {
    server.get("/v1/agent/self").await["Stats"]["raft"]["term"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_leader_hands_over_and_stays_current_and_reads_go_on_when_all_are_full() {
    if !in_own_network() {
        return;
    }
    let (mut cluster, disks) = servers(3, "size=32m", "").await;
    cluster.servers[0].voters("three voters", |voters| voters.len() == 3).await;
    let first = cluster.leader(0).await;
    let full = &cluster.servers[first];
    let other = &cluster.servers[(first + 1) % 3];
    let mut writes = Writes::default();
    writes.put(full).await;

    disks[first].fill();
    writes.put(other).await;
    writes.put(full).await;
    assert_ne!(cluster.leader(first).await, first);
    other.put("/v1/agent/service/register", r#"{"Name": "db", "Address": "10.1.2.3"}"#).await;
    writes.put(other).await;
    writes.assert_kept(full, "consistent").await;
    assert_eq!(dig(full, "db").await, "10.1.2.3");

    disks.iter().for_each(super::Disk::fill);
    for server in &cluster.servers {
        wait_all_full(server).await;
        writes.assert_refused(server).await;
        writes.assert_kept(server, "").await;
    }
    cluster.servers.iter_mut().for_each(Server::kill);
    for (server, disk) in cluster.servers.iter_mut().zip(&disks) {
        restart_full(server, disk).await;
    }
    for server in &cluster.servers {
        wait_all_full(server).await;
        writes.assert_kept(server, "").await;
    }

    disks.iter().for_each(super::Disk::clear);
    for server in &cluster.servers {
        writes.put(server).await;
        writes.assert_kept(server, "").await;
    }
    cluster.servers[0].wait_healthy(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn servers_with_full_disks_keep_their_membership_services_and_sessions() {
    if !in_own_network() {
        return;
    }
    let (mut cluster, disks) = servers(3, "size=32m", "").await;
    cluster.servers[0].voters("three voters", |voters| voters.len() == 3).await;
    let agent = cluster.agent(1).await;
    let leader = cluster.leader(0).await;
    let follower = (leader + 1) % 3;
    disks[follower].fill();
    restart_full(&mut cluster.servers[follower], &disks[follower]).await;
    let full = &cluster.servers[follower];
    let mut writes = Writes::default();

    // The other servers store the registration, and the serial number of the certificate.
    full.put("/v1/agent/service/register", &pair(free_port(), free_port())[0]).await;
    let _sidecar = Sidecar::start_built_in(cluster.path(), "api", &full.setup.address).await;
    let warning = format!("the disk of server {} is full", full.setup.name);
    until_ok("autopilot reports the full disk", SOON, async || {
        let health = run(&["operator", "autopilot", "health", "--http-addr", &full.setup.http_address()]).await;
        if health.code == 1 && health.stdout.contains(&warning) { Ok(()) } else { Err(health.stdout + &health.stderr) }
    })
    .await;
    let session = full.try_send("PUT", "/v1/session/create", r#"{"TTL": "10s"}"#).await.unwrap().json();
    let renew = format!("/v1/session/renew/{}", session["ID"].as_str().unwrap());

    let before = term(&cluster.servers[leader]).await;
    for are_all_full in [false, true] {
        if are_all_full {
            disks[(leader + 2) % 3].fill();
            wait_disk(&cluster.servers[(leader + 2) % 3], "full").await;
            disks[leader].fill();
            wait_all_full(full).await;
        }
        // Longer than a session lasts without renewals, and than autopilot waits for a silent server.
        let until = Instant::now() + Duration::from_secs(22);
        while Instant::now() < until {
            full.put(&renew, "").await;
            assert_eq!(agent.get("/v1/health/service/consul?passing").await.as_array().unwrap().len(), 3);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(term(&cluster.servers[leader]).await, before);
    }
    disks.iter().for_each(super::Disk::clear);
    writes.put(full).await;
    full.wait_healthy(3).await;
    full.put(&renew, "").await;
    for server in &cluster.servers {
        assert!(!server.log().contains("not live or unreachable") && !server.log().contains("has left the cluster"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_new_server_installs_a_raft_snapshot_when_it_has_space_and_a_full_one_leaves() {
    if !in_own_network() {
        return;
    }
    let (mut cluster, disks) = servers(3, "size=64m", "").await;
    let mut writes = Writes::default();
    for _ in 0..12 {
        until_ok("a large write", SOON, async || writes.try_put(&cluster.servers[0], 400 << 10).await).await;
    }
    // A sealing key makes the servers purge their logs, so that the next server needs a raft snapshot.
    let key = cluster.path().join("seal.key");
    std::fs::write(&key, run(&["keygen"]).await.stdout).unwrap();
    std::fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
    for server in &mut cluster.servers {
        server.terminate().await;
        server.setup.more.extend(["--hcl".to_owned(), format!("connect {{ ca_seal_key_file = {key:?} }}")]);
        server.restart();
        server.wait_healthy(3).await;
    }
    for server in &cluster.servers {
        super::wait_logged(server, "older Raft log and raft snapshots are removed").await;
    }
    let mut setup = weft_testkit::Setup { more: cluster.servers[0].setup.more.clone(), ..cluster.setup(4) };
    let disk = super::Disk::for_agent(&mut setup, "size=64m");
    disk.fill();
    disk.release(9 << 20);
    let added = cluster.add(setup);
    let added = &cluster.servers[added];
    wait_disk(added, "full").await;
    disk.clear();
    added.wait_healthy(4).await;
    writes.assert_kept(added, "").await;

    disks[0].fill();
    let leaving = &mut cluster.servers[0];
    wait_disk(leaving, "full").await;
    assert_eq!(run(&["leave", "--http-addr", &leaving.setup.http_address()]).await.code, 0);
    assert_eq!(leaving.ended().await.0, Some(0));
    cluster.servers[1].wait_healthy(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn servers_shorten_a_log_that_fills_their_disks() {
    if !in_own_network() {
        return;
    }
    let (cluster, _disks) = servers(3, "size=80m", "").await;
    let mut value = String::new();
    for _ in 0..220 {
        value = (0..30_000).map(|_| format!("{:016x}", rand::random::<u64>())).collect();
        cluster.servers[0].put("/v1/kv/large", &value).await;
    }
    cluster.servers[0].wait_healthy(3).await;
    for server in &cluster.servers {
        assert!(server.try_send("GET", "/v1/kv/large?raw", "").await.unwrap().text() == value);
        assert!(server.log().contains("purging the Raft log early"));
    }
}

/// Another program takes all free bytes of each disk at random times, and at once each byte that weft frees.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nothing_acknowledged_is_lost_while_another_program_takes_the_last_byte() {
    if !in_own_network() {
        return;
    }
    let (mut cluster, disks) = servers(3, "size=120m", "raft_snapshot_threshold = 50").await;
    let is_over = Arc::new(AtomicBool::new(false));
    #[allow(clippy::disallowed_methods, reason = "each rival has a thread of its own")]
    let rival = |disk: &super::Disk| {
        let ballast = disk.ballast();
        let is_over = Arc::clone(&is_over);
        std::thread::spawn(move || {
            let pause = || Duration::from_millis(rand::random_range(0..2000));
            while !is_over.load(Ordering::Relaxed) {
                let until = Instant::now() + pause();
                while Instant::now() < until {
                    fill(&ballast);
                    std::thread::sleep(Duration::from_millis(1));
                }
                let file = File::options().write(true).open(&ballast).unwrap();
                file.set_len(file.metadata().unwrap().len().saturating_sub(60 << 20)).unwrap();
                std::thread::sleep(pause() * 3);
            }
        })
    };
    let rivals: Vec<_> = disks.iter().map(rival).collect();
    let mut writes = Writes::default();
    let started = Instant::now();
    for round in 0..6 {
        while writes.acknowledged.len() < 40 * (round + 1) || writes.refused.len() <= round {
            assert!(started.elapsed() < Duration::from_secs(400), "{} acknowledged", writes.acknowledged.len());
            let writer = &cluster.servers[writes.count % 3];
            let reader = &cluster.servers[(writes.count + 1) % 3];
            if writes.try_put(writer, 100 << 10).await.is_ok() {
                let read = reader.try_send("GET", &format!("/v1/kv/k{}?consistent", writes.count), "").await;
                assert_ne!(read.unwrap().status, 404, "a consistent read has missed an acknowledged write");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let server = &mut cluster.servers[round % 3];
        server.kill();
        server.restart();
        server.get("/v1/agent/self").await;
    }
    is_over.store(true, Ordering::Relaxed);
    rivals.into_iter().for_each(|rival| rival.join().unwrap());
    disks.iter().for_each(super::Disk::clear);
    let stalls: usize = cluster.servers.iter().map(|server| server.log().matches("waits for space").count()).sum();
    eprintln!("{} acknowledged, {} refused, {stalls} waited", writes.acknowledged.len(), writes.refused.len());
    cluster.servers[0].wait_healthy(3).await;
    for server in &cluster.servers {
        writes.put(server).await;
        writes.assert_kept(server, "").await;
    }
}
