//! Complete agents with ADS clients: which resources proxies receive, and when.

use crate::support;

use std::time::Duration;

use serde_json::{Value, json};
use support::ads::Stream;
use support::{Client, dev, kept};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use tonic::Code;
use weft_proto::certificate::OWN_KEY;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::extension::tls::Secret;
use weft_proto::envoy::listener::Listener;
use weft_proto::message;
use weft_server::Agent;

const API: &str = "api.default.dc1.internal";

/// A service with a sidecar whose check is passing.
fn service(name: &str, upstreams: &Value) -> Value {
    let proxy = json!({"Upstreams": upstreams});
    let sidecar = json!({"Proxy": proxy, "Check": {"TTL": "60s", "Status": "passing"}});
    json!({"Name": name, "Port": 8080, "Connect": {"SidecarService": sidecar}})
}

fn calls_api() -> Value {
    json!([{"DestinationName": "api", "LocalBindPort": 9191}])
}

async fn mesh(agent: &Agent) -> Client {
    let client = Client::of(agent);
    client.put("/v1/agent/service/register", &service("api", &json!([]))).await;
    client.put("/v1/agent/service/register", &service("web", &calls_api())).await;
    client
}

async fn open(agent: &Agent, id: &str) -> Stream {
    Stream::open(agent.addresses().grpc.unwrap(), id).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_is_sent_its_own_config_and_later_changes() {
    let agent = Agent::start(dev()).await.unwrap();
    let client = mesh(&agent).await;
    let mut web = open(&agent, "web-sidecar-proxy").await;
    let clusters = web.until::<Cluster>(|clusters| clusters.len() == 2).await;
    let api = clusters.keys().find(|name| name.starts_with(API)).unwrap().clone();
    assert!(clusters.contains_key("local_app"), "{clusters:?}");
    web.until::<Listener>(|listeners| listeners.len() == 2).await;
    let one_instance = |sets: &support::ads::Held<ClusterLoadAssignment>| instances(sets.get(&api)) == 1;
    web.until::<ClusterLoadAssignment>(one_instance).await;

    client.put("/v1/agent/check/fail/service:api-sidecar-proxy", &Value::Null).await;
    let none = |sets: &support::ads::Held<ClusterLoadAssignment>| instances(sets.get(&api)) == 0;
    timeout(Duration::from_secs(30), web.until::<ClusterLoadAssignment>(none)).await.unwrap();
    agent.shutdown().await;
}

/// The second change of the check wakes the stream during its pause between two compilations, and the write is committed
/// before that pause ends.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_in_a_burst_of_changes_is_enforced_only_when_the_proxy_has_it() {
    let agent = Agent::start(dev()).await.unwrap();
    let client = mesh(&agent).await;
    let mut web = open(&agent, "web-sidecar-proxy").await;
    web.until::<Listener>(|listeners| listeners.len() == 2).await;
    for seconds in 10..110 {
        let entry = json!({"Kind": "service-defaults", "Name": "web", "LocalConnectTimeoutMs": seconds * 1000});
        let writes = async {
            for status in ["fail", "pass"] {
                client.put(&format!("/v1/agent/check/{status}/service:api-sidecar-proxy"), &Value::Null).await;
            }
            client.put("/v1/config?enforced=60s", &entry).await
        };
        tokio::select! {
            _ = writes => {}
            status = web.ended() => panic!("{status}"),
        }
        assert_eq!(web.held::<Cluster>()["local_app"].connect_timeout.unwrap().seconds, seconds);
    }
    agent.shutdown().await;
}

fn instances(assignment: Option<&ClusterLoadAssignment>) -> usize {
    assignment.map_or(0, |assignment| {
        let endpoints = assignment.endpoints.iter().flat_map(|locality| &locality.lb_endpoints);
        endpoints.filter(|endpoint| endpoint.health_status < 2).count()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn only_registered_proxies_get_a_stream() {
    let agent = Agent::start(dev()).await.unwrap();
    mesh(&agent).await;
    for id in ["nobody", "web", "consul"] {
        let status = open(&agent, id).await.ended().await;
        assert_eq!(status.code(), Code::NotFound, "{id}: {status}");
    }
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stream_of_a_deregistered_proxy_ends_without_a_last_update() {
    let agent = Agent::start(dev()).await.unwrap();
    let client = mesh(&agent).await;
    let mut web = open(&agent, "web-sidecar-proxy").await;
    web.until::<Listener>(|listeners| listeners.len() == 2).await;
    client.put("/v1/agent/service/deregister/web", &Value::Null).await;
    let status = timeout(Duration::from_secs(30), web.ended()).await.unwrap();
    assert_eq!(status.code(), Code::NotFound, "{status}");
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_a_reconnecting_proxy_gets_only_changes() {
    let dir = TempDir::new().unwrap();
    let agent = Agent::start(kept(dir.path())).await.unwrap();
    mesh(&agent).await;
    let mut web = open(&agent, "web-sidecar-proxy").await;
    web.until::<Secret>(|secrets| secrets.len() >= 2).await;
    web.until::<ClusterLoadAssignment>(|sets| !sets.is_empty()).await;
    web.quiet(Duration::from_millis(300)).await;
    let held = web.versions();
    agent.shutdown().await;

    let agent = Agent::start(kept(dir.path())).await.unwrap();
    let mut again = Stream::reopen(agent.addresses().grpc.unwrap(), "web-sidecar-proxy", &held).await;
    again.quiet(Duration::from_millis(700)).await;
    assert_eq!(again.received, 0, "{:?}", again.versions());
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_root_reaches_proxies_before_the_leaves_that_it_signs() {
    let agent = Agent::start(dev()).await.unwrap();
    let client = Client::of(&agent);
    client.put("/v1/agent/service/register", &service("web", &json!([]))).await;
    let mut web = open(&agent, "web-sidecar-proxy").await;
    web.until::<Secret>(|secrets| secrets.len() >= 2).await;
    web.quiet(Duration::from_millis(200)).await;
    let mark = web.log.len();
    let key = weft_ca::CaKey::generate(weft_ca::KeySpec::from_config("ec", 256).unwrap()).unwrap();
    let wanted = json!({"Provider": "consul", "Config": {"PrivateKey": key.private_pem().0}});
    let rotation = tokio::spawn(async move { client.put("/v1/connect/ca/configuration", &wanted).await });
    while web.log[mark..].len() < 2 {
        web.take().await.unwrap();
    }
    timeout(Duration::from_secs(30), rotation).await.unwrap().unwrap();
    assert_eq!(web.log[mark].1, ["roots"], "{:?}", &web.log[mark..]);
    assert_eq!(web.log[mark + 1].1, ["leaf"], "{:?}", &web.log[mark..]);
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxies_endpoint_shows_acknowledged_versions() {
    let agent = Agent::start(dev()).await.unwrap();
    let client = mesh(&agent).await;
    let mut web = open(&agent, "web-sidecar-proxy").await;
    web.until::<Listener>(|listeners| listeners.len() == 2).await;
    web.quiet(Duration::from_millis(200)).await;
    sleep(Duration::from_millis(50)).await;
    let proxies = client.get("/v1/weft/proxies").await.json();
    let text = proxies.to_string();
    assert!(text.contains("web-sidecar-proxy") && text.contains("acked_version"), "{proxies:#}");
    agent.shutdown().await;
    assert_eq!(web.ended().await.code(), Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxies_endpoint_shows_notices_while_they_apply() {
    let agent = Agent::start(dev()).await.unwrap();
    let client = mesh(&agent).await;
    let mut web = open(&agent, "web-sidecar-proxy").await;
    web.until::<Listener>(|listeners| listeners.len() == 2).await;
    let query = json!([{"DestinationName": "near", "DestinationType": "prepared_query", "LocalBindPort": 9191}]);
    let told = client.put("/v1/agent/service/register", &service("web", &query)).await;
    assert!(
        told.headers.contains("x-weft-notice: upstream prepared_query:near of web-sidecar-proxy"),
        "{}",
        told.headers
    );
    let shown = async || {
        let proxies = client.get("/v1/weft/proxies").await.json();
        proxies[0]["notices"].as_array().unwrap().iter().map(ToString::to_string).collect::<String>()
    };
    // The removal of the listener also adds a notice with the reason.
    web.until::<Listener>(|listeners| listeners.len() == 1).await;
    assert!(shown().await.contains("does not exist; the upstream has no listener"), "{}", shown().await);
    client.put("/v1/agent/service/register", &service("web", &calls_api())).await;
    web.until::<Listener>(|listeners| listeners.len() == 2).await;
    assert_eq!(shown().await, "");
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_certificates_become_revocable() {
    let agent = Agent::start(dev()).await.unwrap();
    let client = mesh(&agent).await;
    let revocable =
        |is_on: bool| json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"revocable_leaves": is_on}});
    client.put("/v1/config", &revocable(false)).await;
    let mut web = open(&agent, "web-sidecar-proxy").await;
    web.until::<Secret>(|secrets| secrets.contains_key("leaf")).await;

    client.put("/v1/config", &revocable(true)).await;
    let status = timeout(Duration::from_secs(30), web.ended()).await.unwrap();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.message().contains("a certificate that names its holder"), "{status}");

    open(&agent, "web-sidecar-proxy").await.until::<Secret>(|secrets| secrets.contains_key("leaf")).await;
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_changes_its_service_gets_a_new_leaf_or_must_request_one() {
    let agent = Agent::start(dev()).await.unwrap();
    let client = Client::of(&agent);
    let register = async |id: &str, port: u16, service: &str| {
        let proxy =
            json!({"Kind": "connect-proxy", "Name": id, "Port": port, "Proxy": {"DestinationServiceName": service}});
        client.put("/v1/agent/service/register", &proxy).await;
    };

    register("envoy", 1, "web").await;
    let mut envoy = open(&agent, "envoy").await;
    let before = envoy.until::<Secret>(|secrets| secrets.contains_key("leaf")).await;
    register("envoy", 1, "api").await;
    envoy.until::<Secret>(|secrets| secrets.get("leaf").is_some_and(|leaf| *leaf != before["leaf"])).await;

    register("built-in", 2, "web").await;
    let node = message!(Node { id: "built-in".into(), client_features: vec![OWN_KEY.into()] });
    let mut with_own_key = Stream::of_node(agent.addresses().grpc.unwrap(), node, &Default::default()).await;
    with_own_key.until::<Secret>(|secrets| secrets.contains_key("roots")).await;
    register("built-in", 2, "api").await;

    let status = timeout(Duration::from_secs(30), with_own_key.ended()).await.unwrap();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.message().contains("registered for another service"), "{status}");
    agent.shutdown().await;
}
