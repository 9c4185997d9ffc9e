//! Tests configuration reloads of running agents.

use std::fs;
use std::net::SocketAddr;

use rcgen::{CertificateParams, KeyPair};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use weft_settings::Flags;
use weft_state::StateView;

use super::*;
use crate::app::Agent;

/// A running agent and the directory with its configuration file.
struct Running {
    dir: TempDir,
    agent: Agent,
}

impl Running {
    async fn start(text: &str) -> Self {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("weft.hcl"), text.replace("DIR", dir.path().to_str().unwrap())).unwrap();
        let flags = Flags { node: Some("n1".into()), config: vec![dir.path().to_owned()], ..Flags::ephemeral() };
        let agent = Agent::start(weft_settings::load(&flags).unwrap()).await.unwrap();
        Self { dir, agent }
    }

    async fn reload(&self, text: &str) -> Result<(), String> {
        fs::write(self.dir.path().join("weft.hcl"), text.replace("DIR", self.dir.path().to_str().unwrap())).unwrap();
        self.agent.reloads().reload().await.map_err(|error| error.to_string())
    }

    /// The IDs of all registered services and checks except the server's own.
    fn registered(&self) -> Vec<String> {
        let state = self.agent.store().current();
        let view = StateView::new(&state);
        let services = view.node_services(&"n1".into()).into_iter().map(|service| service.value.id.to_string());
        let checks = view.node_checks(&"n1".into()).into_iter().map(|check| check.value.id.to_string());
        let own = ["consul", "serfHealth"];
        let mut all: Vec<_> = services.chain(checks).filter(|id| !own.contains(&id.as_str())).collect();
        all.sort();
        all
    }

    async fn ask(&self, request: &str) -> String {
        ask(self.agent.addresses().http.unwrap(), request).await
    }
}

async fn ask(at: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(at).await.unwrap();
    stream.write_all(format!("{request} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn services_and_checks_follow_the_files() {
    let running = Running::start("service { name = \"web\" port = 1 }").await;
    assert_eq!(running.registered(), ["web"]);
    let put = ask(running.agent.addresses().http.unwrap(), "PUT /v1/agent/reload").await;
    assert!(put.starts_with("HTTP/1.1 200 OK"), "{put}");
    running.reload("service { name = \"api\" port = 2 } check { name = \"c\" ttl = \"1h\" }").await.unwrap();
    assert_eq!(running.registered(), ["api", "c"]);
    running.reload("").await.unwrap();
    assert!(running.registered().is_empty(), "{:?}", running.registered());
    running.agent.shutdown().await;
}

#[tokio::test]
async fn services_and_checks_of_the_files_return_after_a_restore() {
    let running = Running::start("").await;
    // HTTP/1.0 has no chunks, so the archive directly follows the head.
    let snapshot = async |method: &str, body: &[u8]| {
        let mut stream = TcpStream::connect(running.agent.addresses().http.unwrap()).await.unwrap();
        let head = format!("{method} /v1/snapshot HTTP/1.0\r\nHost: x\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        assert!(answer[9..].starts_with(b"200"), "{}", String::from_utf8_lossy(&answer));
        let head_end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap();
        answer.split_off(head_end + 4)
    };

    let archive = snapshot("GET", &[]).await;
    running.reload("service { name = \"api\" port = 2 } check { name = \"c\" ttl = \"1h\" }").await.unwrap();
    snapshot("PUT", &archive).await;

    let mut node = running.agent.store().subscribe([weft_model::Topic::Node("n1".into())].into());
    while running.registered() != ["api", "c"] {
        tokio::time::timeout(std::time::Duration::from_secs(30), node.changed()).await.unwrap();
    }
    running.agent.shutdown().await;
}

#[tokio::test]
async fn services_registered_over_the_api_are_kept() {
    let running = Running::start("service { name = \"web\" port = 1 }").await;
    let body = r#"{"Name":"mine"}"#;
    let mut stream = TcpStream::connect(running.agent.addresses().http.unwrap()).await.unwrap();
    let head = "PUT /v1/agent/service/register HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: ";
    stream.write_all(format!("{head}{}\r\n\r\n{body}", body.len()).as_bytes()).await.unwrap();
    stream.read_to_end(&mut Vec::new()).await.unwrap();
    running.reload("").await.unwrap();
    assert_eq!(running.registered(), ["mine"]);
    running.agent.shutdown().await;
}

#[tokio::test]
async fn an_invalid_configuration_changes_nothing_and_all_errors_are_reported() {
    let running = Running::start("service { name = \"web\" port = 1 }").await;
    let refused =
        running.reload("nodename = \"x\" ports { http = 70000 } service { name = \"api\" }").await.unwrap_err();
    for fault in ["did you mean \"node_name\"?", "70000 is not a port"] {
        assert!(refused.contains(fault), "{refused}");
    }
    assert_eq!(running.registered(), ["web"]);
    let answer = running.ask("PUT /v1/agent/reload").await;
    assert!(answer.starts_with("HTTP/1.1 500") && answer.contains("did you mean"), "{answer}");
    running.agent.shutdown().await;
}

#[tokio::test]
async fn blocked_requests_count_as_errors() {
    let running = Running::start(
        "http_config { block_endpoints = [\"/v1/query\"] } telemetry { prometheus_retention_time = \"1m\" }",
    )
    .await;
    assert!(running.ask("GET /v1/query").await.starts_with("HTTP/1.1 403"));
    let metrics = running.ask("GET /v1/agent/metrics?format=prometheus").await;
    assert!(metrics.contains("consul_api_errors{code=\"blocked\",fault=\"caller\"} 1"), "{metrics}");
    running.agent.shutdown().await;
}

#[tokio::test]
async fn agent_tokens_are_reloaded() {
    let acl = |token: &str| {
        format!(
            "acl {{ enabled = true default_policy = \"deny\"
                    tokens {{ agent_recovery = \"{token}\" initial_management = \"11111111-1111-1111-1111-111111111111\" }} }}"
        )
    };
    let running = Running::start(&acl("first")).await;
    let itself = async |token: &str| running.ask(&format!("GET /v1/agent/self?token={token}")).await;
    assert!(itself("first").await.starts_with("HTTP/1.1 200") && itself("second").await.starts_with("HTTP/1.1 403"));
    running.reload(&acl("second")).await.unwrap();
    assert!(itself("first").await.starts_with("HTTP/1.1 403") && itself("second").await.starts_with("HTTP/1.1 200"));
    running.agent.shutdown().await;
}

fn issue(dir: &std::path::Path) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
    fs::write(dir.join("agent.pem"), certificate.pem()).unwrap();
    fs::write(dir.join("agent-key.pem"), key.serialize_pem()).unwrap();
}

#[tokio::test]
async fn with_invalid_certificates_nothing_is_reloaded() {
    let text = "ports { https = 0 } tls { https { cert_file = \"DIR/agent.pem\" key_file = \"DIR/agent-key.pem\" } }";
    let dir = TempDir::new().unwrap();
    issue(dir.path());
    let text = text.replace("DIR", dir.path().to_str().unwrap());
    let running = Running::start(&text).await;
    issue(dir.path());
    running.reload(&text).await.unwrap();
    fs::write(dir.path().join("agent-key.pem"), "no key").unwrap();
    let refused = running.reload(&format!("{text} service {{ name = \"web\" }}")).await.unwrap_err();
    assert!(refused.contains("the HTTPS port") && refused.contains("agent-key.pem"), "{refused}");
    assert!(running.registered().is_empty());
    running.agent.shutdown().await;
}

#[test]
fn changes_that_need_a_restart_are_listed() {
    let load = |text: &str| {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("weft.hcl"), text).unwrap();
        weft_settings::load(&Flags { config: vec![dir.path().to_owned()], ..Flags::ephemeral() }).unwrap()
    };
    let started = load("node_name = \"a\" domain = \"x\"");
    assert!(keys::need_restart(&started, &load("node_name = \"a\" domain = \"x\" log_level = \"debug\"")).is_empty());
    let other = load(
        "node_name = \"b\" dns_config { only_passing = true } service { name = \"web\" } acl { tokens { default = \"t\" } }
         ca_file = \"a\" cert_file = \"b\" key_file = \"c\" limits { http_max_conns_per_client = 7 }",
    );
    let expected = ["domain", "node_name", "ports.grpc_tls", "tls.internal_rpc (certificate files)"];
    assert_eq!(keys::need_restart(&started, &other), expected);
}

#[tokio::test]
async fn node_meta_dns_and_check_settings_are_reloaded() {
    let text = |zone: &str, ttl: &str| {
        let discard = zone == "b";
        format!(
            "node_meta {{ zone = \"{zone}\" }}\ndns_config {{ node_ttl = \"{ttl}\" }}\n\
             check {{ name = \"c\" ttl = \"1h\" }}\ndiscard_check_output = {discard}"
        )
    };
    let running = Running::start(&text("a", "10s")).await;
    let keeps_output = async || {
        running.ask("PUT /v1/agent/check/pass/c?note=spoken").await;
        running.ask("GET /v1/agent/checks").await.contains("spoken")
    };
    assert!(keeps_output().await);
    let answer = running.ask("GET /v1/agent/self").await;
    assert!(answer.contains("\"zone\": \"a\""), "{answer}");
    running.reload(&text("b", "20s")).await.unwrap();
    for path in ["/v1/agent/self", "/v1/catalog/nodes?node-meta=zone:b"] {
        let answer = running.ask(&format!("GET {path}")).await;
        let metas = ["\"zone\": \"b\"", "consul-network-segment"];
        assert!(metas.iter().all(|meta| answer.contains(meta)), "{path} {answer}");
    }
    assert_eq!(node_ttl(running.agent.addresses().dns[0]).await, 20);
    assert!(!keeps_output().await);
    // Registering a service later must not restore the node's old metadata.
    running.reload(&format!("{}\nservice {{ name = \"web\" }}", text("b", "20s"))).await.unwrap();
    assert!(running.ask("GET /v1/catalog/nodes").await.contains("\"zone\": \"b\""));
    running.agent.shutdown().await;
}

/// The TTL in the DNS answer for the agent's node.
async fn node_ttl(at: SocketAddr) -> u32 {
    use hickory_proto::op::{Message, Query};
    use hickory_proto::rr::{Name, RecordType};
    let mut request = Message::query();
    request.add_query(Query::query(Name::from_ascii("n1.node.consul.").unwrap(), RecordType::A));
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(&request.to_vec().unwrap(), at).await.unwrap();
    let mut buffer = [0; 512];
    let length = socket.recv(&mut buffer).await.unwrap();
    Message::from_vec(&buffer[..length]).unwrap().answers[0].ttl
}
