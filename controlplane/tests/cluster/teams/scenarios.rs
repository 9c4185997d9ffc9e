//! What teams, their canaries and revocations do, step by step.

use std::fs;
use std::process::Stdio;

use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use weft_testkit::{ProxyKind, SECOND, until, until_ok};

use super::judge::REFUSED;
use super::{DATACENTERS, Folder, Mesh, NAMESPACES, Rules};
use crate::secured::service_token;

#[track_caller]
fn assert_has(text: &str, words: &str) {
    assert!(text.contains(words), "expected {words:?} in: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_manages_its_services_and_releases_them_from_git() {
    let mut mesh = Mesh::start().await;
    works_alone(&mesh).await;

    // An unchanged folder leaves the promotion alone. The next commit and its revert have their plain meaning.
    mesh.start_canary(0, 1).await;
    let adopted = Folder { default_subset: 1, ..Folder::default() };
    assert_has(&mesh.apply(0, adopted, "").await.unwrap_err(), "weft canary promote");
    mesh.end_canary(0, true).await;
    assert_has(&mesh.apply(0, Folder::default(), "").await.unwrap(), "No changes");
    mesh.check_calls().await;
    assert_has(&mesh.as_team(0, "lint").await.unwrap_or_else(|printed| printed), "unwritten-promotion");
    assert_has(&mesh.as_team(0, "config delete --kind canary --name api").await.unwrap_err(), "DefaultSubset");
    let export = mesh.path("export");
    mesh.as_team(0, &format!("config export {}", export.display())).await.unwrap();
    assert_has(&mesh.as_team(0, &format!("apply -f {} --dry-run", export.display())).await.unwrap(), "No changes");
    assert_eq!(mesh.as_team(0, "config list --kind service-splitter").await.unwrap(), "");
    for folder in [adopted, Folder::default()] {
        let rules = Rules { folder, serving: folder.default_subset, ..Rules::default() };
        mesh.permit(0, rules);
        mesh.apply(0, folder, "--wait --timeout 60s").await.unwrap();
        mesh.expect(0, rules);
        mesh.check_calls().await;
    }

    // A restore does not release the version that was aborted after the snapshot.
    mesh.start_canary(1, 2).await;
    let snapshot = mesh.path("snapshot").display().to_string();
    mesh.dc.weft(&format!("snapshot save {snapshot}")).await.unwrap();
    mesh.end_canary(1, false).await;
    let dry_run = mesh.dc.weft(&format!("snapshot restore --dry-run {snapshot}")).await;
    assert_has(&dry_run.unwrap_or_else(|printed| printed), "team-b/api");
    mesh.dc.weft(&format!("snapshot restore {snapshot}")).await.unwrap();
    mesh.wait_for_proxies().await;
    assert_eq!(mesh.phase(1).await.unwrap(), "paused");
    mesh.check_calls().await;
}

/// The commands that concern only a team's own services work with its token, and show nothing of the other team.
async fn works_alone(mesh: &Mesh) {
    let invariant =
        json!({"Kind": "invariant", "Name": "team-a/closed", "Never": [{"From": "team-b/web", "To": "team-a/api"}]});
    fs::write(mesh.path("invariant.json"), invariant.to_string()).unwrap();
    for (line, words) in [
        ("prove team-b/web never api", "holds"),
        ("prove team-b/web never api --through", "holds"),
        (&format!("config write {}", mesh.path("invariant.json").display()), "closed"),
        ("prove", "holds"),
        ("config delete --kind invariant --name team-a/closed", "closed"),
        ("proxies --all", "web-sidecar-proxy"),
        ("troubleshoot web api", "intention"),
    ] {
        let (printed, _) = until_ok(line, 10 * SECOND, async || mesh.as_team(0, line).await).await;
        assert_has(&printed, words);
        assert!(!printed.contains("team-b/api"), "{printed}");
    }
    let leaving =
        json!({"Kind": "service-resolver", "Name": "old", "Redirect": {"Service": "api", "Namespace": "team-b"}});
    let spying =
        json!({"Kind": "invariant", "Name": "team-a/spy", "Never": [{"From": "team-a/web", "To": "team-a/old"}]});
    let http = json!({"Kind": "service-defaults", "Name": "old", "Protocol": "http"});
    for (name, entry) in [("http.json", http), ("leaving.json", leaving), ("spying.json", spying)] {
        fs::write(mesh.path(name), entry.to_string()).unwrap();
    }
    let write = async |name| mesh.as_team(0, &format!("config write {}", mesh.path(name).display())).await;
    write("http.json").await.unwrap();
    write("leaving.json").await.unwrap();
    assert_has(&write("spying.json").await.unwrap_err(), "may break the invariant");
    for kind in ["service-resolver", "service-defaults"] {
        mesh.as_team(0, &format!("config delete --kind {kind} --name old")).await.unwrap();
    }
    let between = "troubleshoot team-b/web team-a/api";
    assert_has(&mesh.as_team(0, between).await.unwrap_err(), "weft config patch");
    assert!(!mesh.as_team(1, between).await.unwrap_or_else(|printed| printed).contains("Unexpected response"));
    let line = "proxy config web --full";
    let (config, _) = until_ok(line, SECOND, async || mesh.as_team(1, line).await).await;
    assert!(!config.contains("v1.api.team-a"), "{config}");
}

/// `openssl s_client` with a copied key, on one connection.
struct Thief {
    client: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Thief {
    fn connect(key: &str, port: u64) -> Self {
        let line = format!("s_client -quiet -connect 127.0.0.1:{port} -cert {key} -cert_chain {key} -key {key}");
        let mut command = Command::new("openssl");
        command.args(line.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut client = command.kill_on_drop(true).spawn().unwrap();
        Self { lines: BufReader::new(client.stdout.take().unwrap()).lines(), client }
    }

    async fn until_closed(&mut self) {
        until("the connection is closed", 2 * SECOND, async || self.client.try_wait().unwrap().is_some()).await;
    }

    async fn is_served(&mut self) -> bool {
        drop(self.client.stdin.as_mut().unwrap().write_all(b"GET / HTTP/1.1\r\nhost: api\r\n\r\n").await);
        while let Ok(Some(line)) = self.lines.next_line().await {
            if line.contains("HTTP/1.1 ") {
                return line.contains("HTTP/1.1 200");
            }
        }
        false
    }
}

impl Mesh {
    /// Copies the key with which a machine is `team-a/web`, and connects with it to all four sidecars of `api`.
    async fn steal(&self, caller: usize) -> (String, Vec<(u64, Thief)>) {
        let agent = &self.callers[caller].agent;
        let token = service_token(agent, "team-a.web");
        let leaf = agent.get(&format!("/v1/agent/connect/ca/leaf/web?ns=team-a&token={token}")).await;
        let key = self.path(&format!("stolen-{caller}.pem")).display().to_string();
        fs::write(&key, ["CertPEM", "PrivateKeyPEM"].map(|field| leaf[field].as_str().unwrap()).join("\n")).unwrap();
        let mut thieves = Vec::new();
        for (namespace, datacenter) in NAMESPACES.into_iter().zip(DATACENTERS) {
            let path = format!("/v1/catalog/connect/api?ns={namespace}&dc={datacenter}&token={}", self.dc.management);
            for sidecar in self.dc.cluster.servers[0].get(&path).await.as_array().unwrap() {
                let port = sidecar["ServicePort"].as_u64().unwrap();
                let mut thief = Thief::connect(&key, port);
                assert!(thief.is_served().await, "{sidecar}");
                thieves.push((port, thief));
            }
        }
        assert_eq!(thieves.len(), 4);
        (key, thieves)
    }
}

async fn assert_shut_out((key, thieves): (String, Vec<(u64, Thief)>)) {
    for (port, mut thief) in thieves {
        assert!(!Thief::connect(&key, port).is_served().await, "a new connection to {port}");
        assert!(!thief.is_served().await, "the open connection to {port}");
        thief.until_closed().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_key_stops_working_when_its_machine_is_removed_or_its_root_is_distrusted() {
    let mut mesh = Mesh::start().await;
    let rules = Rules { folder: Folder { admits_other: true, ..Folder::default() }, ..Rules::default() };
    mesh.permit(1, rules);
    mesh.apply(1, rules.folder, "--wait --timeout 60s").await.unwrap();
    mesh.expect(1, rules);
    mesh.join(0, ProxyKind::Envoy).await;
    let of_removed = mesh.steal(2).await;

    let removed = mesh.callers.pop().unwrap();
    removed.judges.iter().for_each(|judge| judge.permit(&[REFUSED].into()));
    assert_has(&mesh.dc.weft("machine remove web-7 --wait --timeout 60s").await.unwrap(), "refused by all");
    assert_shut_out(of_removed).await;
    let again = mesh.dc.weft("connect ca revoke --machine web-7").await.unwrap();
    assert_has(&again, "Revoked the certificates of the token");
    drop(removed);
    mesh.check_calls().await;

    let of_first = mesh.steal(0).await;
    mesh.distrust().await;
    assert_shut_out(of_first).await;
    mesh.check_calls().await;
}
