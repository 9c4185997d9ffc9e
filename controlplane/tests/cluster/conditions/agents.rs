//! Faults of client agents and machines.

use std::fs;
use std::path::Path;

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use serde_json::{Value, json};
use weft_policy::status::Code::*;
use weft_testkit::{Cluster, ProxyKind, SECOND, Server, Setup, Sidecar, callee, clock_offset, free_port, until_ok};

use super::views::{Views, while_repeating};
use crate::clones::clone_of;
use crate::secured::{Datacenter, on, weft};

const REGISTER: &str = "/v1/agent/service/register";

pub(super) async fn lost_machine(views: &Views) {
    let cluster = Cluster::formed(1).await;
    let server = &cluster.servers[0];
    let mut agent = cluster.agent(1).await;
    let mut sidecars = Vec::new();
    for name in ["api", "db"] {
        agent.put(REGISTER, &callee(name, name, 1, free_port()).to_string()).await;
        sidecars.push(Sidecar::start_built_in(cluster.path(), name, &agent.setup.address).await);
    }
    views.healthy(server).await;

    agent.kill();
    sidecars.iter_mut().for_each(Sidecar::kill);
    views.show(server, "c1", &[AgentConnected, ProxyConnected, ChecksPassing]).await;
    views.show(server, "api", &[ServiceAvailable]).await;
    views.only_cause(server, "the machine c1").await;

    agent.restart();
    agent.leader().await;
    sidecars.iter_mut().for_each(|sidecar| sidecar.process.restart());
    views.recover(server, &[AgentConnected, ProxyConnected, ChecksPassing, ServiceAvailable]).await;
}

pub(super) async fn bad_agents(views: &Views) {
    let cluster = Cluster::formed(1).await;
    let server = &cluster.servers[0];
    let mut agent = cluster.agent(1).await;

    let [cert, key] = ["cert.pem", "key.pem"].map(|name| cluster.path().join(name));
    let tls = format!("ports {{ https = 8501 }} tls {{ https {{ cert_file = {cert:?} key_file = {key:?} }} }}");
    agent.terminate().await;
    agent.setup.environment = clock_offset(cluster.path(), 120);
    write_certificate(&cert, &key, 2100);
    agent.setup.more.push(format!("--hcl={tls}"));
    agent.restart();
    views.show(server, "c1", &[ClockSynchronized]).await;

    agent.terminate().await;
    agent.setup.environment.clear();
    agent.restart();
    views.recover(server, &[ClockSynchronized]).await;

    write_certificate(&cert, &key, 2001);
    views.show(server, "cert.pem", &[CertificateValid]).await;
    write_certificate(&cert, &key, 2100);
    views.recover(server, &[CertificateValid]).await;

    let mut twin = clone_of(&agent, &cluster, 102);
    cluster.refusal(twin.clone()).await;
    views.show(server, "c1", &[IdentityUnique]).await;
    weft(&format!("machine reset --data-dir {}", twin.data_dir.display())).await.unwrap();
    twin.name = "c2".to_owned();
    let _twin = Server::start(twin, cluster.path());
    views.recover(server, &[IdentityUnique]).await;
}

/// Writes a certificate that is valid until the beginning of a year.
fn write_certificate(cert: &Path, key: &Path, year: i32) {
    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = date_time_ymd(year, 1, 1);
    fs::write(key, pair.serialize_pem()).unwrap();
    fs::write(cert, params.self_signed(&pair).unwrap().pem()).unwrap();
}

pub(super) async fn revoked_machine(views: &Views) {
    let dc = Datacenter::start().await;
    let server = &dc.cluster.servers[0];
    views.use_token(&dc.management);
    let (token, _) =
        until_ok("a token", 10 * SECOND, async || dc.weft("machine token --for m1 --service web").await).await;

    let agent = dc.join(dc.machine(2, "m1", &token, json!([callee("web", "web", 1, free_port())]))).await;
    let _sidecar = dc.sidecar(ProxyKind::Own, &agent, "web").await;

    // The token with which a service was registered is deleted, and its check changes.
    let of_job = dc.acl_token("--service-identity job").await;
    let job = json!({"Name": "job", "Check": {"TTL": "1h"}});
    agent.put(&format!("{REGISTER}?token={of_job}"), &job.to_string()).await;
    dc.delete_token(&of_job).await;
    agent.put(&format!("/v1/agent/check/pass/service:job?token={}", dc.management), "").await;
    views.show(server, "m1", &[CatalogSynced]).await;
    agent.put(&format!("/v1/agent/service/deregister/job?token={}", dc.management), "").await;
    views.recover(server, &[CatalogSynced]).await;

    dc.delete_token(&crate::secured::service_token(&agent, "web")).await;
    views.show(server, "web-sidecar-proxy", &[ProxyCertificate]).await;
    dc.weft("machine remove m1").await.unwrap();
    views.recover(server, &[ProxyCertificate]).await;
}

/// The tests of real hosts show that a machine sends these observations.
pub(super) async fn transparent_machine(views: &Views) {
    let cluster = Cluster::formed(1).await;
    let server = &cluster.servers[0];
    let mut setup = Setup { name: "m1".to_owned(), is_server: false, expect: 0, ..cluster.setup(2) };
    setup.retry_join = vec![cluster.address(1)];
    setup.more.push("--hcl=transparent_sidecars = true".to_owned());
    let agent = Server::start(setup, cluster.path());
    agent.leader().await;

    let port = free_port();
    let _listener = std::net::TcpListener::bind(("0.0.0.0", port)).unwrap();
    let service = callee("web", "web", 1, port);
    agent.put(REGISTER, &service.to_string()).await;
    views.show(server, "m1", &[MachineReporting]).await;

    let observe = async |state: &str| {
        let observation = |code| json!({"Code": code, "State": state, "Evidence": "the rules are missing"});
        let body = Value::from_iter(["intercepted", "rules-kept", "udp-closed"].map(observation)).to_string();
        let protection = if state == "fails" { "open-by-accident" } else { "protected" };
        let mut accounted = observation("ports-accounted");
        accounted["Listeners"] = json!([{"Protection": protection, "Kind": "tcp", "Service": "web", "Ports": [4369]}]);
        let of_machine = json!([observation("workloads-covered"), accounted]).to_string();
        agent.put("/v1/agent/observations", &of_machine).await;
        agent.put("/v1/agent/observations/web-sidecar-proxy", &body).await;
    };
    let faults_are_shown = async {
        views.show(server, "web", &[Intercepted, RulesKept, UdpClosed]).await;
        views.show(server, "m1", &[WorkloadsCovered, PortsAccounted]).await;
        let verification = on(server, "verify").await.unwrap_err();
        assert!(verification.contains("the machine m1 does not protect all"), "{verification}");
        assert!(verification.contains("no sidecar protects TCP 4369 of web on m1"), "{verification}");
    };
    while_repeating(async || observe("fails").await, faults_are_shown).await;

    let recovery =
        views.recover(server, &[MachineReporting, WorkloadsCovered, PortsAccounted, Intercepted, RulesKept, UdpClosed]);
    while_repeating(async || observe("holds").await, recovery).await;

    // A program registers itself again, as it did before it joined the mesh.
    on(&agent, "services deregister --id web").await.unwrap();
    agent.put(REGISTER, &json!({"Name": "web", "ID": "web-2", "Port": 1}).to_string()).await;
    views.show(server, "web-2", &[InMesh]).await;
    let on_purpose = json!({"Name": "web", "ID": "web-2", "Port": 1, "Meta": {"weft-lint-ignore": "not-in-mesh"}});
    agent.put(REGISTER, &on_purpose.to_string()).await;
    views.recover(server, &[InMesh]).await;
}

/// The tests with Kubernetes show that a controller sends these requests.
pub(super) async fn silent_controller(views: &Views) {
    let cluster = Cluster::formed(1).await;
    let server = &cluster.servers[0];
    server.put("/v1/catalog/register", r#"{"Node": "east-node-1", "Address": "127.0.0.2"}"#).await;
    server.put("/v1/kv/weft-k8s/east/reports", "true").await;
    views.show(server, "east", &[ControllerReporting]).await;

    let heartbeat = async || _ = server.put("/v1/weft/controllers/east", "").await;
    while_repeating(heartbeat, views.recover(server, &[ControllerReporting])).await;
}
