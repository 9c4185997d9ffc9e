//! A write with a setting that has no effect gets Consul's response, plus a notice in a header.

use crate::support;

use serde_json::{Value, json};
use support::{Agent, Answered};

fn notices(answer: &Answered) -> Vec<String> {
    let lines = answer.headers.get_all("x-weft-notice");
    lines.iter().map(|line| line.to_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn every_kind_of_write_reports_settings_without_effect() {
    let agent = Agent::start().await;
    let upstreams = json!([
        { "DestinationName": "api", "LocalBindPort": 5000, "Config": { "retries": 3 } },
        { "DestinationName": "near", "DestinationType": "prepared_query", "LocalBindPort": 5001 },
    ]);
    let proxy = json!({ "DestinationServiceName": "web", "AccessLogs": { "Enabled": true }, "Upstreams": upstreams });
    let sidecar =
        |proxy: &Value| json!({ "Name": "web", "Port": 80, "Connect": { "SidecarService": { "Proxy": proxy } } });
    let service =
        |proxy: &Value| json!({ "Kind": "connect-proxy", "ID": "p", "Service": "p", "Port": 9, "Proxy": proxy });
    let cases = [
        (
            "/v1/agent/service/register",
            sidecar(&proxy),
            vec![
                "proxy web-sidecar-proxy: AccessLogs.Enabled is not supported",
                "upstream api of web-sidecar-proxy: Config retries is not supported",
                "upstream prepared_query:near of web-sidecar-proxy: the prepared query \"near\" does not exist",
            ],
        ),
        (
            "/v1/catalog/register",
            json!({ "Node": "n2", "Address": "n2.example", "Service": service(&json!({ "DestinationServiceName": "web", "LocalServicePort": 80 })) }),
            vec!["instance p on n2: the address \"n2.example\" is a host name"],
        ),
        (
            "/v1/txn",
            json!([{ "Service": { "Verb": "set", "Node": "n2", "Service": service(&json!({
                "DestinationServiceName": "caf\u{e9}", "LocalServicePort": 80 })) } }]),
            vec!["certificates of caf\\u{e9}: the service name", "instance p on n2: "],
        ),
        (
            "/v1/config",
            json!({ "Kind": "service-defaults", "Name": "web", "ExternalSNI": "web.example" }),
            vec!["service-defaults web: ExternalSNI is not supported"],
        ),
        (
            "/v1/connect/intentions/exact?source=web&destination=api",
            json!({ "Permissions": [{ "Action": "allow", "HTTP": { "PathPrefix": "/" } }] }),
            vec!["intention web => api: permissions need an HTTP protocol, but the service uses tcp"],
        ),
        (
            "/v1/config",
            json!({ "Kind": "mesh", "ValidateClusters": true, "TLS": { "Incoming": { "TLSMinVersion": "TLSv1_0" } } }),
            vec!["mesh: ValidateClusters is not supported", "mesh TLS.Incoming: TLSv1_0 is not supported"],
        ),
        // A write with only supported settings gets no notice.
        ("/v1/agent/service/register", sidecar(&json!({})), vec![]),
        ("/v1/config", json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http" }), vec![]),
    ];
    for (path, body, wanted) in cases {
        let answer = agent.put(path, body).await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.text);
        let found = notices(&answer);
        let fits =
            found.len() == wanted.len() && found.iter().zip(&wanted).all(|(line, begin)| line.starts_with(begin));
        assert!(fits, "{path}: {found:#?}");
    }
}

#[tokio::test]
async fn an_explanation_names_a_port_that_no_instance_has() {
    let agent = Agent::start().await;
    agent
        .done("/v1/agent/service/register", json!({"Name": "api", "Port": 80, "Connect": {"SidecarService": {}}}))
        .await;
    for (port, wanted) in [("", vec![]), ("nope", vec!["service api: no instance has the port \"nope\""])] {
        assert_eq!(notices(&agent.get(&format!("/v1/weft/explain?from=web&to=api&port={port}")).await), wanted);
    }
}

#[tokio::test]
async fn errors_of_requests_and_transactions_have_codes() {
    let agent = Agent::start().await;
    let stale = json!([{"KV": {"Verb": "cas", "Key": "ACL not found", "Index": 5}}]);
    for (answer, code) in [
        (agent.put("/v1/txn", stale).await, "stale-index"),
        (agent.get("/v1/config/nothing").await, "unknown-kind"),
        (agent.get("/v1/config/service-defaults/web").await, "not-found"),
        (agent.get("/v1/nothing").await, "unknown-path"),
    ] {
        assert_eq!(answer.headers["x-weft-error"], code, "{}", answer.text);
    }
}

#[tokio::test]
async fn a_write_that_took_no_effect_has_no_notices() {
    let agent = Agent::start().await;
    let resolver = json!({ "Kind": "service-resolver", "Name": "api", "ConnectTimeout": "5s" });
    let refused = agent.put("/v1/config?cas=99", resolver).await;
    assert_eq!((refused.text.trim(), notices(&refused).len()), ("false", 0));
}

/// Two sidecars may listen on the same address, because they may run in containers with separate networks.
#[tokio::test]
async fn sidecars_with_the_same_address_get_a_notice_and_are_accepted() {
    let agent = Agent::start().await;
    let web = |id: &str| {
        json!({ "ID": id, "Name": "web", "Port": 80, "Connect": { "SidecarService": { "Proxy": {
        "Upstreams": [{ "DestinationName": "api", "LocalBindPort": 5000 }] } } } })
    };
    assert_eq!(notices(&agent.put("/v1/agent/service/register", web("web-1")).await).len(), 0);
    let second = agent.put("/v1/agent/service/register", web("web-2")).await;
    let found = notices(&second);
    assert_eq!((second.status, found.len()), (200, 1), "{found:?}");
    assert!(found[0].starts_with("upstream api (127.0.0.1:5000) of web-2-sidecar-proxy: upstream api"), "{found:?}");
}

#[tokio::test]
async fn a_subset_with_an_invalid_filter_is_refused() {
    let agent = Agent::start().await;
    let resolver = json!({ "Kind": "service-resolver", "Name": "api", "Subsets": { "v1": { "Filter": "bad(((" } } });
    let refused = agent.put("/v1/config", resolver).await;
    assert_eq!(refused.status, 500);
    let text = "Filter for subset \"v1\" is not a valid expression: 1:4 (3): no match found, expected: ";
    assert!(refused.text.starts_with(text), "{}", refused.text);
}

#[tokio::test]
async fn the_deletion_of_a_prepared_query_names_the_upstream_that_uses_it() {
    let agent = Agent::start().await;
    let query = json!({"Name": "near", "Service": {"Service": "api"}});
    let id = agent.send("POST", "/v1/query", &[], &query.to_string()).await.json()["ID"].clone();
    let upstream = json!({"DestinationName": "near", "DestinationType": "prepared_query", "LocalBindPort": 5001});
    let sidecar = json!({"SidecarService": {"Proxy": {"Upstreams": [upstream]}}});
    agent.done("/v1/agent/service/register", json!({"Name": "web", "Port": 80, "Connect": sidecar})).await;

    let found = notices(&agent.send("DELETE", &format!("/v1/query/{}", id.as_str().unwrap()), &[], "").await);
    assert!(found.len() == 1 && found[0].starts_with("upstream prepared_query:near of web-sidecar-proxy"), "{found:?}");
}
