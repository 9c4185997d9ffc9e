//! Clusters without a quorum are recovered with `weft operator raft recover`, without editing files.

use std::time::Duration;

use serde_json::json;
use weft_testkit::skip;
use weft_testkit::{Cluster, Server, run, until_ok};

/// Runs `weft operator raft recover` on a server's data directory.
async fn recover(server: &Server, peers: &[&str]) -> (i32, String) {
    let dir = server.setup.data_dir.to_str().unwrap();
    let mut arguments = vec!["operator", "raft", "recover", "--data-dir", dir];
    arguments.extend(peers.iter().flat_map(|peer| ["--peer", *peer]));
    let output = run(&arguments).await;
    (output.code, output.stdout + &output.stderr)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_of_three_servers_recovers_alone_and_others_join() {
    let mut cluster = Cluster::formed(3).await;
    cluster.servers[1].put("/v1/kv/a", "1").await;
    let left = (cluster.leader(0).await + 1) % 3;
    let dead = (left + 1) % 3;
    let lost = (left + 2) % 3;
    let (code, output) = recover(&cluster.servers[left], &[]).await;
    assert!(code == 1 && output.contains("in use by another process"), "{output}");
    for server in &mut cluster.servers {
        server.kill();
    }
    std::fs::remove_dir_all(&cluster.servers[lost].setup.data_dir).unwrap();

    // Without a quorum the server accepts no writes.
    cluster.servers[left].restart();
    let survivor = &mut cluster.servers[left];
    until_ok("the server answers", Duration::from_secs(20), async || survivor.ask("/v1/kv/?keys&stale").await).await;
    let reply = survivor.try_send("PUT", "/v1/kv/b", "2").await.unwrap();
    assert_eq!(reply.status, 500, "{}", reply.text());
    assert_eq!(survivor.get("/v1/status/leader").await, "");
    let status = run(&["status", "--http-addr", &survivor.setup.http_address()]).await.stdout;
    assert!(status.contains("there is no leader"), "{status}");
    survivor.terminate().await;
    let (code, output) = recover(survivor, &["stranger"]).await;
    assert!(code == 1 && output.contains("\"stranger\" is not one of these servers"), "{output}");
    let (code, output) = recover(survivor, &[]).await;
    assert!(code == 0 && output.contains("The recovery is prepared"), "{output}");
    survivor.restart();
    survivor.put("/v1/kv/b", "2").await;
    let name = survivor.setup.name.clone();
    assert_eq!(survivor.voters("one voter", |voters| voters.len() == 1).await, [name]);

    // The servers that are no longer members are marked as failed, and force-leave removes them.
    let gone = cluster.servers[lost].setup.name.clone();
    let checks = format!("/v1/health/node/{gone}");
    let survivor = &cluster.servers[left];
    let failed = async || {
        let checks = survivor.ask(&checks).await?;
        if checks[0]["Status"] == "critical" { Ok(()) } else { Err(checks.to_string()) }
    };
    until_ok("the excluded server is marked as failed", Duration::from_secs(30), failed).await;
    survivor.put(&format!("/v1/agent/force-leave/{gone}"), "").await;
    assert_eq!(survivor.get(&format!("/v1/catalog/node/{gone}")).await, serde_json::Value::Null);

    // An excluded server with its old data must rejoin as a new server.
    cluster.servers[dead].restart();
    let (code, log) = cluster.servers[dead].ended().await;
    assert_eq!(code, Some(1));
    assert!(log.contains("was removed from its cluster") && log.contains("--rejoin-as-new"), "{log}");
    cluster.servers[dead].setup.more.push("--rejoin-as-new".to_owned());
    for server in [dead, lost] {
        cluster.servers[server].restart();
    }
    cluster.servers[left].voters("three voters", |voters| voters == ["n1", "n2", "n3"]).await;
    cluster.wait_formed().await;
    for server in &cluster.servers {
        assert_eq!(server.get("/v1/kv/?keys").await, json!(["a", "b"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_servers_can_change_their_addresses_at_once() {
    let mut cluster = Cluster::formed(3).await;
    let net = cluster.subnet();
    cluster.servers[0].put("/v1/kv/a", "1").await;
    for server in &mut cluster.servers {
        server.terminate().await;
    }
    let addresses: Vec<_> = (11..=13).map(|number| format!("{net}.{number}")).collect();
    for (server, address) in cluster.servers.iter_mut().zip(&addresses) {
        server.setup.address.clone_from(address);
        server.setup.retry_join.clone_from(&addresses);
        server.restart();
    }
    cluster.wait_formed().await;
    cluster.servers[2].put("/v1/kv/b", "2").await;
    until_ok("the Raft configuration has the new addresses", Duration::from_secs(10), async || {
        let mut peers: Vec<_> = cluster.servers[0].get("/v1/status/peers").await.as_array().unwrap().clone();
        peers.sort_by_key(ToString::to_string);
        let moved =
            addresses.iter().map(|address| format!("{address}:8300")).eq(peers.iter().filter_map(|p| p.as_str()));
        if moved { Ok(()) } else { Err(format!("{peers:?}")) }
    })
    .await;
    assert_eq!(cluster.servers[1].get("/v1/kv/?keys").await, json!(["a", "b"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_servers_recover_with_new_addresses() {
    let mut cluster = Cluster::formed(5).await;
    let net = cluster.subnet();
    cluster.servers[0].put("/v1/kv/a", "1").await;
    for server in &mut cluster.servers {
        server.terminate().await;
    }
    let peers = [format!("n1={net}.11:8300"), format!("n2={net}.12:8300")];
    let peers = peers.each_ref().map(String::as_str);
    for server in &cluster.servers[..2] {
        let (code, output) = recover(server, &peers).await;
        assert_eq!(code, 0, "{output}");
    }
    for (number, server) in cluster.servers[..2].iter_mut().enumerate() {
        server.setup.address = format!("{net}.{}", 11 + number);
        server.setup.retry_join.clear();
        server.setup.expect = 5;
        server.setup.retry_join.push(format!("{net}.11"));
        server.restart();
    }
    for server in &cluster.servers[..2] {
        server.voters("two voters", |voters| voters == ["n1", "n2"]).await;
        assert_eq!(server.get("/v1/kv/a?raw").await, 1);
    }
    cluster.servers[1].put("/v1/kv/b", "2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn survivors_agree_on_the_most_recent_log_whatever_their_peers() {
    let mut cluster = stopped_with_a_lagging_server().await;
    for (server, peers) in cluster.servers.iter_mut().zip([["n1", "n2"], ["n1", "n3"]]) {
        let (code, output) = recover(server, &peers).await;
        assert_eq!(code, 0, "{output}");
        server.restart();
    }

    for server in &cluster.servers[..2] {
        server.voters("two voters", |voters| voters == ["n1", "n2"]).await;
        assert_eq!(server.get("/v1/kv/?keys").await, json!(["last"]));
    }
    assert!(cluster.servers[0].setup.data_dir.join("set-aside/1/raft/log/CURRENT").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wrong_survivor_waits_for_the_one_that_the_dry_run_names() {
    let mut cluster = stopped_with_a_lagging_server().await;
    let [lagging, current, _] = &mut cluster.servers[..] else { panic!("expected three servers") };
    let [lagging_dir, current_dir] = [&*lagging, &*current].map(|server| server.setup.data_dir.display().to_string());
    let dry_run = ["operator", "raft", "recover", "--dry-run", "--data-dir", &lagging_dir, "--compare", &current_dir];
    let advice = run(&dry_run).await.stdout;
    assert!(
        advice.contains("has term ") && advice.contains(&format!("Recover the server of {current_dir}:")),
        "{advice}"
    );

    current.restart();
    current.get("/v1/agent/self").await;
    assert_eq!(recover(lagging, &[]).await.0, 0);
    lagging.restart();
    wait_for_log(lagging, "has a more recent one").await;
    lagging.get("/v1/agent/self").await;

    current.terminate().await;
    assert_eq!(recover(current, &[]).await.0, 0);
    current.restart();
    assert_eq!(lagging.get("/v1/kv/?keys").await, json!(["last"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_survivor_says_that_it_has_more_and_keeps_its_files() {
    let mut cluster = stopped_with_a_lagging_server().await;
    let [lagging, late, _] = &mut cluster.servers[..] else { panic!("expected three servers") };
    assert_eq!(recover(lagging, &[]).await.0, 0);
    lagging.restart();
    lagging.put("/v1/kv/since", "1").await;

    for peers in [&["n1", "n2", "n3"][..], &[]] {
        assert_eq!(recover(late, peers).await.0, 0);
        late.restart();
        let (code, log) = late.ended().await;
        assert!(code == Some(1) && log.contains("but its log is more recent"), "{log}");
    }
    wait_for_log(lagging, "whose log is more recent").await;

    late.setup.more.push("--rejoin-as-new".to_owned());
    late.restart();
    assert_eq!(late.get("/v1/kv/?keys").await, json!(["since"]));

    // The files that were set aside are a data directory with the missing write.
    lagging.kill();
    late.kill();
    late.setup.data_dir.push("set-aside/1");
    assert_eq!(recover(late, &[]).await.0, 0);
    late.restart();
    assert_eq!(late.get("/v1/kv/?keys").await, json!(["last"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_peer_follows_with_its_reloaded_configuration() {
    let mut cluster = Cluster::formed(3).await;
    let leader = cluster.leader(0).await;
    cluster.servers.swap(0, leader);
    std::fs::write(cluster.path().join("more.hcl"), r#"service { name = "reloaded" }"#).unwrap();
    let [founder, peer, lost] = &mut cluster.servers[..] else { panic!("expected three servers") };
    peer.put("/v1/agent/reload", "").await;

    lost.kill();
    founder.put("/v1/kv/a", "1").await;
    founder.kill();
    assert_eq!(recover(founder, &[&peer.setup.name]).await.0, 0);
    founder.restart();

    peer.put("/v1/kv/b", "2").await;
    peer.voters("two voters", |voters| voters.len() == 2).await;
    assert!(peer.get("/v1/agent/services").await["reloaded"].is_object());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_has_not_copied_the_log_names_its_previous_files() {
    let mut cluster = stopped_with_a_lagging_server().await;
    let [follower, founder, _] = &mut cluster.servers[..] else { panic!("expected three servers") };
    assert_eq!(recover(founder, &[]).await.0, 0);
    founder.restart();
    founder.put("/v1/kv/since", "1").await;
    follower.restart();
    follower.ended().await;

    founder.kill();
    follower.setup.more.push("--rejoin-as-new".to_owned());
    follower.restart();
    follower.get("/v1/agent/self").await;
    follower.kill();

    let (code, output) = recover(follower, &[]).await;
    assert!(code == 1 && output.contains("set-aside/1: use that folder"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_does_not_replace_a_working_cluster() {
    let mut cluster = Cluster::formed(3).await;
    cluster.servers[0].terminate().await;
    assert_eq!(recover(&cluster.servers[0], &[]).await.0, 0);
    cluster.servers[1].put("/v1/kv/a", "1").await;

    cluster.servers[0].restart();
    wait_for_log(&cluster.servers[0], "needs no recovery").await;
    for server in &cluster.servers {
        assert_eq!(server.get("/v1/kv/?keys").await, json!(["a"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn root_leaves_the_files_to_their_owner() {
    if !rustix::process::geteuid().is_root() {
        return skip("only root can write the files of another user");
    }
    let mut cluster = Cluster::formed(1).await;
    let server = &mut cluster.servers[0];
    server.kill();
    let in_data_dir = |program: &str, arguments: &[&str]| {
        let output = std::process::Command::new(program).args(arguments).current_dir(&server.setup.data_dir).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };

    in_data_dir("rm", &["server.lock", "raft/LOCK"]);
    in_data_dir("chown", &["-R", "65534:65534", "."]);
    assert_eq!(recover(server, &[]).await.0, 0);
    assert_eq!(in_data_dir("find", &[".", "-uid", "0", "-or", "-gid", "0"]), "");
}

/// Three stopped servers, of which the first lacks the acknowledged key `last`.
async fn stopped_with_a_lagging_server() -> Cluster {
    let mut cluster = Cluster::formed(3).await;
    cluster.servers[0].kill();
    cluster.servers[1].put("/v1/kv/last", "1").await;
    cluster.servers.iter_mut().for_each(Server::kill);
    cluster
}

async fn wait_for_log(server: &Server, text: &str) {
    until_ok(&format!("the log says {text:?}"), Duration::from_secs(30), async || {
        let log = server.log();
        if log.contains(text) { Ok(()) } else { Err(log) }
    })
    .await;
}
