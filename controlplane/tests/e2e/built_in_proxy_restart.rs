//! The built-in proxy keeps its private key to itself, and can restart from its state directory without an agent.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use weft_testkit::{
    BuiltInProxy, Handshake, Identity, Mesh, Plan, Protocol, SECOND, Sidecar, state_dir, until, until_ok,
};

/// After this time, a proxy has certainly written a change to its state directory, which it does within a second.
const WRITTEN: Duration = Duration::from_millis(1500);
const RECONNECT: Duration = Duration::from_secs(30);

/// Waits until a proxy has written its whole state to its state directory.
async fn is_written(dir: &Path) {
    until_ok(&format!("{} is written", dir.display()), WRITTEN * 4, async || {
        let is_there = |name: &str| fs::metadata(dir.join(name)).is_ok_and(|file| file.len() > 0);
        if !["certificate", "clusters", "listeners", "secrets"].into_iter().all(is_there) {
            return Err("files are missing".to_owned());
        }
        let files = fs::read_dir(dir).unwrap().filter_map(|file| file.ok()?.metadata().ok()?.modified().ok());
        let newest = files.max().unwrap();
        match SystemTime::now().duration_since(newest) {
            Ok(age) if age > WRITTEN => Ok(()),
            age => Err(format!("{age:?}")),
        }
    })
    .await;
}

async fn restart(mesh: &mut Mesh) {
    for id in ["api-1", "web"] {
        is_written(&state_dir(&mesh.scratch, id)).await;
    }
    mesh.agent.kill();
    mesh.web.kill();
    mesh.api.envoy.kill();
    mesh.api.envoy = Sidecar::built_in_sidecar_for(&mesh.scratch, &mesh.agent, "api-1").await;
    mesh.web = Sidecar::built_in_sidecar_for(&mesh.scratch, &mesh.agent, "web").await;
}

#[tokio::test]
async fn killed_proxies_restart_with_their_last_intentions_without_an_agent() {
    let mut mesh = Plan::of(Protocol::Tcp).with_built_in(BuiltInProxy::Both).durable().denying().start().await;
    let [web, other] =
        [Identity::of_service(&mesh.agent, "web").await, Identity::of_service(&mesh.agent, "other").await];
    restart(&mut mesh).await;
    mesh.call().await.unwrap();
    for (identity, may) in [(&web, true), (&other, false)] {
        let answer = match Handshake::dial_13(mesh.api.public, Some(identity)).await {
            Ok(mut handshake) => handshake.exchange(b"hello\n").await,
            Err(error) => Err(error),
        };
        assert_eq!(answer.is_ok(), may, "{answer:?}");
    }
    let log = mesh.api.envoy.log();
    assert!(log.contains("starting with the configuration of") && log.contains(" old, from"), "{log}");

    mesh.agent.restart().await;
    for proxy in [&mesh.web, &mesh.api.envoy] {
        until("the proxy has reconnected", RECONNECT, async || proxy.stat("control_plane.connected_state").await == 1)
            .await;
    }
    mesh.agent.intend("web", "api", "deny").await;
    until_ok("a new intention takes effect", SECOND, async || match mesh.call().await {
        Err(_) => Ok(()),
        Ok(answer) => Err(answer),
    })
    .await;
    // The agent sends only the new intention, not the configuration that the proxies have already. The counter
    // increases when the update has taken effect.
    let updates = async || mesh.api.envoy.stat("listener_manager.lds.update_success").await;
    until("the update is counted", SECOND, async || updates().await > 0).await;
    assert_eq!(mesh.web.stat("listener_manager.lds.update_success").await, 0);
    assert_eq!(updates().await, 1);
    assert_eq!(mesh.api.envoy.stat("cluster_manager.cds.update_success").await, 0);
}

#[tokio::test]
async fn a_proxy_with_a_damaged_certificate_is_not_live_until_its_agent_is_back() {
    let mut mesh = Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Both).durable().start().await;
    let dir = state_dir(&mesh.scratch, "api-1");
    is_written(&dir).await;
    mesh.agent.kill();
    mesh.api.envoy.kill();
    let file = dir.join("certificate");
    let mut bytes = fs::read(&file).unwrap();
    let last = bytes.len() - 10;
    bytes[last] ^= 1;
    fs::write(&file, bytes).unwrap();
    mesh.api.envoy = Sidecar::launch_built_in(&mesh.scratch, &mesh.agent, "api-1");
    until_ok("the log has the reason", RECONNECT, async || match mesh.api.envoy.log() {
        log if log.contains("certificate: the file is damaged") && log.contains("the control plane at") => Ok(()),
        log => Err(log),
    })
    .await;
    assert!(!mesh.api.envoy.is_live().await);
    mesh.call().await.unwrap_err();
    mesh.agent.restart().await;
    until_ok("calls succeed again", RECONNECT, async || mesh.call().await).await;
}

#[tokio::test]
async fn the_agent_never_has_the_private_keys_of_the_built_in_proxies() {
    let mesh = Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Both).durable().start().await;
    let leaves = mesh.scratch.path().join("data/leaves");
    let kept = fs::read_dir(&leaves).map_or(0, Iterator::count);
    assert_eq!(kept, 0, "expected no private keys in {}", leaves.display());
    let presented = mesh.web.certificates().await["certificates"][0]["cert_chain"][0].clone();
    let uri = format!("spiffe://{}/ns/default/dc/dc1/svc/web", mesh.agent.trust_domain().await);
    assert_eq!(presented["subject_alt_names"][0]["uri"], uri.as_str(), "{presented}");
}
