//! A client agent and a sidecar on a full disk.

use weft_testkit::{Backend, Cluster, Server, Setup, Sidecar, first_call, free_port, in_own_network, pair, until};

use super::{Disk, SOON};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_client_agent_and_a_proxy_restart_and_report_health_on_a_full_disk() {
    if !in_own_network() {
        return;
    }
    let mut cluster = Cluster::start(0);
    cluster.add(Setup { expect: 1, retry_join: vec![cluster.address(1)], ..cluster.setup(1) });
    let mut setup = Setup { is_server: false, ..cluster.setup(2) };
    let disk = Disk::for_agent(&mut setup, "size=4m,nr_inodes=100");
    let server = &cluster.servers[0];
    let mut agent = Server::start(setup, cluster.path());
    let backend = Backend::http("api").await;
    let port = free_port();
    for service in pair(backend.port, port) {
        agent.put("/v1/agent/service/register", &service).await;
    }
    agent.put("/v1/agent/service/register", r#"{"Name": "db", "Check": {"TTL": "1h"}}"#).await;
    let address = agent.setup.http_address();
    let state = disk.0.join("proxy").display().to_string();
    let flags = ["--sidecar-for", "web", "--http-addr", &address, "--state-dir", &state];
    let _api = Sidecar::start_built_in(cluster.path(), "api", &agent.setup.address).await;
    let web = Sidecar::own(cluster.path(), "web", free_port(), &flags);
    first_call(port).await;
    let has_file = |name: &str| disk.0.join("proxy").join(name).metadata().is_ok_and(|file| file.len() > 300);
    until("the proxy has saved its state", SOON, async || has_file("certificate") && has_file("listeners")).await;

    drop(web);
    agent.kill();
    disk.fill();
    disk.fill_inodes();
    agent.setup.more.extend(["--hcl".to_owned(), "service { name = \"from-file\" }".to_owned()]);
    agent.restart();
    agent.put("/v1/agent/check/pass/service:db", "").await;
    server.until("/v1/health/service/db?passing", |found| found[0].is_object()).await;
    let refused = agent.try_send("PUT", "/v1/agent/service/register", r#"{"Name": "new"}"#).await.unwrap();
    assert!(refused.text().contains("the disk of this agent is full"), "{}", refused.text());
    let web = Sidecar::own(cluster.path(), "web", free_port(), &flags);
    first_call(port).await;
    until("the proxy cannot save its state", SOON, async || {
        disk.fill();
        disk.fill_inodes();
        let source = format!("/v1/connect/intentions/exact?source=s{}&destination=web", free_port());
        server.put(&source, r#"{"Action": "deny"}"#).await;
        web.log().contains("cannot write to") && !has_file("listeners")
    })
    .await;
    assert!(has_file("certificate"), "an unchanged file stays");

    disk.clear();
    until("the proxy saves its state again", SOON, async || has_file("listeners")).await;
    server.until("/v1/catalog/services", |services| services["from-file"].is_array()).await;
    agent.put("/v1/agent/service/register", r#"{"Name": "later"}"#).await;
    agent.terminate().await;
    agent.restart();
    let services = agent.get("/v1/agent/services").await;
    assert!(
        ["db", "api", "later"].iter().all(|id| services[id].is_object()) && services["new"].is_null(),
        "{services}"
    );
}
