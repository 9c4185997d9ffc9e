//! Why an instance of another datacenter gets no calls.

use serde_json::{Value, json};

use super::{federation, ok, until};

#[tokio::test]
async fn maintenance_in_another_datacenter_is_no_failed_check() {
    let cluster = federation(2, "").await;
    let [dc1, dc2] = &cluster.servers[..] else { unreachable!() };

    let upstream = json!({"DestinationName": "api", "Datacenter": "dc2", "LocalBindPort": 9191});
    let web = json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Proxy": {"Upstreams": [upstream]}}}});
    ok(dc1, "PUT", "/v1/agent/service/register", &web).await;

    // No proxy runs, so the check of the sidecar fails.
    let api = json!({"Name": "api", "Port": 80, "Connect": {"SidecarService": {}}});
    ok(dc2, "PUT", "/v1/agent/service/register", &api).await;

    let is_listed = |edges: &Value| edges["SickInstances"].to_string().contains("api in dc2: api on ");
    until(dc1, "/v1/weft/edges", is_listed).await;

    for is_on in [true, false] {
        ok(dc2, "PUT", &format!("/v1/agent/service/maintenance/api?enable={is_on}"), &Value::Null).await;
        until(dc1, "/v1/weft/edges", |edges| is_listed(edges) != is_on).await;
    }
}
