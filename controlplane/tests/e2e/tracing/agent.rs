//! The agent's own spans.

use weft_testkit::{Agent, Http1, SECOND, Scratch, free_port, until};

use super::collector::Collector;
use super::{CALLER, TRACE, traceparent};

async fn agent(scratch: &Scratch, endpoint: &str, sampling: u32) -> (Agent, Http1) {
    let settings =
        format!(r#"otlp_endpoint = "{endpoint}" trace_sampling = {sampling} prometheus_retention_time = "1m""#);
    let agent = Agent::dev_with(scratch, &["--hcl", &format!("telemetry {{ {settings} }}")]).await;
    let port = agent.address().rsplit_once(':').unwrap().1.parse().unwrap();
    (agent, Http1::to(port))
}

#[tokio::test]
async fn a_request_and_its_command_continue_the_callers_trace_without_names_of_users() {
    let scratch = Scratch::new();
    let collector = Collector::start().await;
    let (agent, mut client) = agent(&scratch, &collector.address(), 0).await;
    client.send("PUT", "/v1/kv/a", &[("traceparent", &format!("00-{TRACE}-{CALLER}-00"))]).await.unwrap();
    client.send("PUT", "/v1/kv/b", &[("traceparent", "nonsense")]).await.unwrap();
    let headers = [("traceparent", &*traceparent(CALLER)), ("x-consul-token", "hidden-token")];
    assert_eq!(client.send("PUT", "/v1/kv/hidden-key?flags=7", &headers).await.unwrap().status, 200);

    let request = collector.find(|span| span.parent == CALLER).await;
    assert_eq!([&request.service, &request.name, &request.trace], ["weft", "PUT /v1/kv/{key}", TRACE]);
    assert_eq!((request.attributes["http.response.status_code"].as_str(), request.has_failed), ("200", false));
    let command = collector.find(|span| span.parent == request.id).await;
    let index = agent.get("/v1/kv/hidden-key").await[0]["ModifyIndex"].to_string();
    assert_eq!([&command.name, &command.trace, &command.attributes["weft.index"]], ["command Kv", TRACE, &index]);
    let all = collector.all();
    assert!(all.len() == 2 && !format!("{all:?}").contains("hidden"), "{all:#?}");
}

#[tokio::test]
async fn without_its_collector_an_agent_answers_and_counts_the_lost_spans() {
    let scratch = Scratch::new();
    let (_agent, mut client) = agent(&scratch, &format!("127.0.0.1:{}", free_port()), 100).await;
    until("spans count as dropped", 10 * SECOND, async || {
        client.get("/v1/agent/metrics?format=prometheus").await.unwrap().text().contains("\nconsul_spans_dropped ")
    })
    .await;
}
