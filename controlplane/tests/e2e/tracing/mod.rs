//! Spans of proxies and agents, and access logs over OTLP, as a collector receives them.

mod access_logs;
mod agent;
mod collector;
mod consul_keys;
mod proxies;

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use serde_json::{Map, Value, json};
use weft_testkit::{
    Agent, Backend, BuiltInProxy, Http1, SECOND, Scratch, Sidecar, callee, caller, free_port, until_ok,
};

/// The number of spans after which Envoy sends them. Fewer spans wait for a timer.
const SPANS: u64 = 5;

/// The trace and the span of a caller.
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER: &str = "00f067aa0ba902b7";

fn traceparent(span: &str) -> String {
    format!("00-{TRACE}-{span}-01")
}

/// `web` and `api` behind their sidecars.
struct Pair {
    web: Http1,
    _parts: (Backend, Sidecar, Sidecar),
}

impl Pair {
    async fn start(scratch: &Scratch, agent: &Agent, own: BuiltInProxy) -> Self {
        let backend = echo_headers().await;
        let port = free_port();
        agent.register(&callee("api", "api", backend.port, free_port())).await;
        agent
            .register(&caller("web", free_port(), &json!([{ "DestinationName": "api", "LocalBindPort": port }])))
            .await;
        let sidecar = async |id, is_own: BuiltInProxy| {
            let kind = if own == is_own { BuiltInProxy::Both } else { own };
            kind.sidecar_for(scratch, agent, id).await
        };
        let (api, web) = tokio::join!(sidecar("api", BuiltInProxy::Callee), sidecar("web", BuiltInProxy::Caller));
        Self { web: when_ready(port).await, _parts: (backend, api, web) }
    }
}

/// An application that answers with the headers of the request.
async fn echo_headers() -> Backend {
    Backend::answering(|head, _| {
        let headers = head.headers.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().into()));
        Response::new(Full::new(Bytes::from(Value::Object(headers.collect::<Map<_, _>>()).to_string())))
    })
    .await
}

/// A client of a local port, once a call succeeds.
async fn when_ready(port: u16) -> Http1 {
    until_ok("the first call succeeds", 20 * SECOND, async || {
        let reply = Http1::to(port).get("/first").await?;
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    })
    .await;
    Http1::to(port)
}

/// Sends enough requests for a batch of spans, and returns the headers that the application got with the first one.
async fn call(client: &mut Http1, headers: &[(&str, &str)]) -> Value {
    let mut seen = Vec::new();
    for _ in 0..SPANS {
        let reply = client.send("GET", "/orders", headers).await.unwrap();
        assert_eq!(reply.status, 200, "{}", reply.text());
        seen.push(reply.json());
    }
    seen.swap_remove(0)
}

async fn write_defaults(agent: &Agent, key: &str, value: Value) {
    let config = json!({ "protocol": "http", key: value });
    agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })).await;
}

/// Asserts that the proxies have accepted all of their configuration, and that no setting is ignored.
async fn assert_all_accepted(agent: &Agent) {
    for proxy in agent.get("/v1/weft/proxies").await.as_array().unwrap() {
        assert_eq!(proxy["notices"], json!([]));
        assert!(proxy["types"].as_object().unwrap().values().all(|of_type| of_type["nacks"] == 0), "{proxy}");
    }
}
