//! The `Accept` header selects the format of a response, as in Consul.

use crate::support;

use serde_json::json;

use support::Agent;

#[tokio::test]
async fn the_accept_header_selects_the_prometheus_format() {
    let agent = Agent::start().await;
    for (accept, is_text) in [
        ("application/openmetrics-text", true),
        ("application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1", true),
        ("text/plain;version=0.0.4;q=1,*/*;q=0.1", true),
        ("*/*", false),
        ("application/json, text/plain, */*", false),
    ] {
        let answered = agent.send("GET", "/v1/agent/metrics", &[("accept", accept)], "").await;
        let kind = answered.headers["content-type"].to_str().unwrap();
        assert_eq!(kind.starts_with("text/plain; version=0.0.4"), is_text, "{accept}: {kind}");
        assert_eq!(answered.text.starts_with("# HELP"), is_text, "{accept}: {}", answered.text);
    }
}

#[tokio::test]
async fn aggregated_health_is_available_as_text() {
    let agent = Agent::start().await;
    agent.done("/v1/agent/service/register", json!({"Name": "web"})).await;
    for (path, status, text) in [
        ("id/web", 200, "passing"),
        ("name/web", 200, "passing"),
        ("id/none", 404, "ServiceId none not found"),
        ("name/none", 404, "ServiceName none Not Found"),
    ] {
        let path = format!("/v1/agent/health/service/{path}");
        let answered = agent.send("GET", &path, &[("accept", "text/plain")], "").await;
        assert_eq!((answered.status, answered.text.as_str()), (status, text), "{path}");
        assert_eq!(answered.headers["content-type"], "text/plain");
        let json = agent.send("GET", &path, &[("accept", "application/json, text/plain, */*")], "").await;
        assert_eq!(json.headers["content-type"], "application/json", "{path}");
    }
}
