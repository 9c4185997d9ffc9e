//! Calls succeed while sidecars replace their listeners.

use serde_json::json;
use weft_testkit::{Backend, BackgroundCalls, Cluster, Sidecar, first_call, free_port, pair};

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_when_listeners_are_replaced() {
    let cluster = Cluster::formed(1).await;
    let server = &cluster.servers[0];
    let address = [cluster.servers[0].setup.address.clone()];
    let backend = Backend::http("api-1").await;
    let upstream = free_port();
    let http = json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"});
    server.put("/v1/config", &http.to_string()).await;
    for service in pair(backend.port, upstream) {
        server.put("/v1/agent/service/register", &service).await;
    }
    let sidecars =
        [Sidecar::start(cluster.path(), "api", &address).await, Sidecar::start(cluster.path(), "web", &address).await];
    first_call(upstream).await;

    let background = BackgroundCalls::http(upstream);
    for round in 0..2 {
        // A change of the access log replaces the listeners.
        let word = format!("round-{round}");
        let logs = json!({"Enabled": true, "Type": "file", "Path": "/dev/null", "TextFormat": word});
        let defaults = json!({"Kind": "proxy-defaults", "Name": "global", "AccessLogs": logs});
        server.put("/v1/config", &defaults.to_string()).await;
        for sidecar in &sidecars {
            sidecar.wait_for(&word).await;
        }
        for sidecar in &sidecars {
            sidecar.wait_drained().await;
        }
    }
    background.end_after(100).await.assert_none_failed();
}
