//! A single server on a full disk.

use std::fs;
use std::process::Command;

use weft_testkit::{Backend, Cluster, Sidecar, first_call, free_port, in_own_network, pair, run, until_ok};

use super::{Disk, SOON, Writes, dig, gauge, restart_full, servers, wait_disk, wait_logged};

#[tokio::test(flavor = "multi_thread")]
async fn a_server_warns_refuses_writes_answers_reads_restarts_and_recovers() {
    if !in_own_network() {
        return;
    }
    let mut cluster = Cluster::start(0);
    let mut setup = cluster.alone(1);
    let disk = Disk::for_agent(&mut setup, "size=32m,nr_inodes=300");
    let files = format!("log_file = \"{0}/weft.log\"\npid_file = \"{0}/weft.pid\"", disk.0.display());
    setup.more.extend(["--hcl".to_owned(), files]);
    cluster.add(setup);
    let server = &mut cluster.servers[0];
    let mut writes = Writes::default();
    server.put("/v1/agent/service/register", r#"{"Name": "db", "Address": "10.1.2.3"}"#).await;
    writes.put(server).await;

    disk.fill();
    disk.release(3 << 20);
    wait_logged(server, "is low on space").await;
    writes.put(server).await;
    server.until("/v1/operator/autopilot/health", |health| health["Servers"][0]["Disk"] == "low").await;
    let health = run(&["operator", "autopilot", "health", "--http-addr", &server.setup.http_address()]).await;
    assert!(health.code == 0 && health.stdout.contains("disk of server n1 is low on space"), "{}", health.stdout);
    assert_eq!((gauge(server, "disk.low").await, gauge(server, "disk.full").await), (1.0, 0.0));

    disk.fill();
    for start in ["running", "killed", "stopped without inodes"] {
        if start == "killed" {
            restart_full(server, &disk).await;
        } else if start != "running" {
            server.terminate().await;
            disk.fill();
            disk.fill_inodes();
            server.restart();
            wait_disk(server, "full").await;
        }
        writes.assert_refused(server).await;
        for mode in ["", "consistent", "stale"] {
            writes.assert_kept(server, mode).await;
        }
        assert_eq!(dig(server, "db").await, "10.1.2.3", "{start}");
        assert_eq!(gauge(server, "disk.full").await, 1.0, "{start}");
        server.leader().await;
    }

    disk.clear();
    writes.put(server).await;
    server.wait_healthy(1).await;
    server.kill();
    server.restart();
    server.leader().await;
    writes.assert_kept(server, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_server_that_fills_its_disk_itself_goes_on_when_the_disk_has_grown() {
    if !in_own_network() {
        return;
    }
    let (mut cluster, disks) = servers(1, "size=24m", "raft_snapshot_threshold = 20").await;
    let server = &mut cluster.servers[0];
    let mut writes = Writes::default();
    for size in ["48m", "200m"] {
        let filled = async || match writes.try_put(server, 200 << 10).await {
            Err(error) if error.contains("is full") => Ok(()),
            other => Err(format!("{other:?}")),
        };
        until_ok("the disk is full", SOON * 6, filled).await;
        writes.assert_kept(server, "").await;
        restart_full(server, &disks[0]).await;
        writes.assert_kept(server, "").await;
        disks[0].mount(&["-o", &format!("remount,size={size}")]);
        writes.put(server).await;
    }
    writes.assert_kept(server, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn envoys_start_and_sessions_are_renewed_on_a_full_disk() {
    if !in_own_network() {
        return;
    }
    let (mut cluster, disks) = servers(1, "size=32m", "").await;
    let dir = cluster.path().to_owned();
    let server = &mut cluster.servers[0];
    let backend = Backend::http("api").await;
    let port = free_port();
    let address = [server.setup.address.clone()];
    for service in pair(backend.port, port) {
        server.put("/v1/agent/service/register", &service).await;
    }
    let start = async || (Sidecar::start(&dir, "api", &address).await, Sidecar::start(&dir, "web", &address).await);
    let sidecars = start().await;
    first_call(port).await;
    let session = server.try_send("PUT", "/v1/session/create", r#"{"TTL": "10s"}"#).await.unwrap().json();
    let renew = format!("/v1/session/renew/{}", session["ID"].as_str().unwrap());

    disks[0].fill();
    wait_disk(server, "full").await;
    assert_eq!(server.try_send("PUT", &renew, "").await.unwrap().status, 200);
    drop(sidecars);
    restart_full(server, &disks[0]).await;
    let _sidecars = start().await;
    first_call(port).await;
    disks[0].clear();
    server.put(&renew, "").await;
}

/// A used-up quota, which the file system does not show: first writes fail, then only syncs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn neither_a_failed_write_nor_a_failed_sync_is_acknowledged_over_quota() {
    let mut cluster = Cluster::start(0);
    let dir = cluster.path().to_owned();
    let mut setup = cluster.alone(1);
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cluster/full_disk/quota.c");
    let library = dir.join("quota.so");
    assert!(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status().unwrap().success());
    setup.environment.push(("LD_PRELOAD".to_owned(), library.display().to_string()));
    for name in ["WRITES_FAIL", "SYNCS_FAIL"] {
        setup.environment.push((name.to_owned(), dir.join(name).display().to_string()));
    }
    cluster.add(setup);
    cluster.wait_formed().await;
    let server = &mut cluster.servers[0];
    let mut writes = Writes::default();
    for (switch, restarts) in [("WRITES_FAIL", false), ("SYNCS_FAIL", false), ("WRITES_FAIL", true)] {
        writes.put(server).await;
        fs::write(dir.join(switch), "").unwrap();
        let error = writes.try_put(server, 16).await.expect_err(switch);
        assert!(error.contains("the disk of server n1 is full"), "{error}");
        if restarts {
            server.terminate().await;
            server.restart();
        }
        wait_disk(server, "full").await;
        writes.assert_refused(server).await;
        writes.assert_kept(server, "").await;
        fs::remove_file(dir.join(switch)).unwrap();
    }
    writes.put(server).await;
    server.kill();
    server.restart();
    server.leader().await;
    writes.assert_kept(server, "").await;
}
