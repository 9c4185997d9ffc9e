//! Compares an agent's DNS responses with those of a real Consul for the same queries and the same catalog.

use weft_settings::Flags;

use crate::support;

mod answer;
mod consul;
mod corpus;

use answer::{ask, request};
use corpus::Corpus;
use serde_json::json;
use support::Client;
use tokio::net::UdpSocket;
use weft_server::Agent;

/// The server of the recorded responses.
async fn server(flags: Flags) -> Agent {
    let flags = Flags { node: Some("n1".into()), bind: Some(corpus::ADDRESS.into()), server_port: Some(8300), ..flags };
    Agent::start(weft_settings::load(&flags).unwrap()).await.unwrap()
}

/// The agent's DNS responses must equal Consul's, or differ for a recorded reason. `UPDATE_GOLDEN=1` writes new
/// differences to the corpus files: then fix each of them or add a reason.
#[tokio::test(flavor = "multi_thread")]
async fn responses_equal_consuls_or_differ_for_a_reason() {
    let mut cases = 0;
    for file in corpus::FILES {
        let directory = tempfile::tempdir().unwrap();
        let settings = directory.path().join("dns.json");
        std::fs::write(&settings, Corpus::load(file).config.to_string()).unwrap();

        let alone = server(Flags { config: vec![settings.clone()], ..Flags::ephemeral() }).await;
        cases += answers_of(&alone, Corpus::load(file)).await;
        alone.shutdown().await;

        // Only the client agent has the settings, so the responses show that its own settings apply.
        let server = server(support::joinable()).await;
        let client = support::client_agent(&server, "client", &directory.path().join("data"), vec![settings]).await;
        answers_of(&client, Corpus::load(file)).await;
        client.shutdown().await;
        server.shutdown().await;
    }
    assert!(cases >= 200);
}

/// Compares an agent's DNS responses with those recorded from Consul. Returns the number of compared cases.
async fn answers_of(agent: &Agent, mut corpus: Corpus) -> usize {
    corpus.write_to(&Client::of(agent)).await;
    let at = agent.addresses().dns[0];
    let mut wrong = Vec::new();
    for case in &mut corpus.cases {
        let said = ask(at, &case.ask, case.by_count).await;
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            case.weft = (said != case.consul).then(|| said.clone());
        }
        let is_known = case.weft.is_none() || case.why.is_some();
        if !is_known || said != *case.weft.as_ref().unwrap_or(&case.consul) {
            wrong.push(format!(
                "{}\n  {said:#?}\n  instead of {:#?}",
                case.ask,
                case.weft.as_ref().unwrap_or(&case.consul)
            ));
        }
        assert!(case.why.is_none() || case.weft.is_some(), "{}: a reason without a difference", case.ask);
    }
    corpus.save_if_asked();
    assert!(wrong.is_empty(), "asking {}:\n{}", agent.node().name, wrong.join("\n"));
    corpus.cases.len()
}

/// Compares the recorded responses with those of a running Consul. `UPDATE_GOLDEN=1` records them again.
#[tokio::test]
#[ignore = "needs WEFT_CONSUL, the path of a Consul 1.8 binary"]
async fn recorded_responses_equal_those_of_a_running_consul() {
    for file in corpus::FILES {
        record(Corpus::load(file)).await;
    }
}

async fn record(mut corpus: Corpus) {
    let consul = consul::Consul::start(&corpus.config).await;
    corpus.write_to(&Client(consul.http)).await;
    let mut wrong = Vec::new();
    for case in &mut corpus.cases {
        let said = ask(consul.dns, &case.ask, case.by_count).await;
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            case.consul = said;
        } else if said != case.consul {
            wrong.push(format!("{}\n  {said:#?}", case.ask));
        }
    }
    corpus.save_if_asked();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_names_a_used_port_and_dns_can_be_disabled() {
    let taken = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let port = i64::from(taken.local_addr().unwrap().port());
    let start = async |dns_port| {
        let flags = Flags { dns_port: Some(dns_port), node: Some("n1".into()), ..Flags::ephemeral() };
        Agent::start(weft_settings::load(&flags).unwrap()).await
    };
    let error = start(port).await.err().unwrap();
    let expected = format!("the DNS port cannot be opened on 127.0.0.1:{port}");
    assert!(error.to_string().starts_with(&expected), "{error:#}");
    let off = start(-1).await.unwrap();
    assert_eq!(off.addresses().dns, []);
    let described = Client::of(&off).get("/v1/agent/self").await.json();
    assert_eq!(described["DebugConfig"]["DNSPort"], -1);
    off.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dns_ends_with_its_agent_and_follows_health() {
    let agent = Agent::start(support::dev()).await.unwrap();
    let at = agent.addresses().dns[0];
    let client = Client::of(&agent);
    assert_eq!(client.get("/v1/agent/self").await.json()["DebugConfig"]["DNSPort"], at.port());
    let service = json!({"Name": "web", "Port": 80, "Check": {"TTL": "60s", "Status": "critical"}});
    client.put("/v1/agent/service/register", &service).await;
    assert_eq!(ask(at, "web.service.consul. A", false).await.code, "NXDomain");
    client.put("/v1/agent/check/pass/service:web", &serde_json::Value::Null).await;
    assert_eq!(ask(at, "web.service.consul. A", false).await.answers, ["web.service.consul. 0 A 127.0.0.1"]);
    agent.shutdown().await;
    let gone = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    gone.connect(at).await.unwrap();
    gone.send(&request("web.service.consul. A")).await.unwrap();
    let refused = gone.recv(&mut [0; 512]).await.unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    assert!(tokio::net::TcpStream::connect(at).await.is_err());
}
