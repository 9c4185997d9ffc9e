//! The primary judges a canary by the instances and the calls of a secondary.

use serde_json::json;
use weft_testkit::{BackgroundCalls, Federation, Protocol, ProxyKind, Upstream};

#[tokio::test(flavor = "multi_thread")]
async fn a_canary_from_a_file_is_promoted_by_the_calls_in_a_secondary() {
    let federation = Federation::new().await;
    let [dc1, mut dc2] = federation.start().await;
    dc1.write_config(&json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"report_interval_ms": 1000}}))
        .await;
    dc1.define("api", Protocol::Http).await;
    dc1.define("next", Protocol::Http).await;
    let upstream = Upstream::new("api", Protocol::Http, "", "none").patient();
    dc2.start_caller("web", ProxyKind::Own, std::slice::from_ref(&upstream)).await;
    dc2.start_service_with("api", Protocol::Http, ProxyKind::Own, "dc2").await;
    upstream.until_answered_by("dc2").await;
    let canary = json!({"Kind": "canary", "Name": "api", "From": "api", "To": "next", "Steps": [50], "Interval": "1s", "MinRequests": 10, "MaxLatency": "10s"});
    dc2.write_config(&canary).await;
    dc2.server.until("/v1/config/canary/api", |canary| canary["Status"]["Phase"] == "pending").await;

    dc2.start_service_with("next", Protocol::Http, ProxyKind::Own, "dc2-next").await;
    let calls = BackgroundCalls::http(upstream.port);
    let (code, printed) = dc2.weft("canary status api --wait").await;
    assert!(code == 0 && printed.contains("promoted: step 50% has passed"), "{printed}");
    calls.end().await.assert_none_failed();
    assert_eq!(upstream.call().await.unwrap(), "dc2-next");
}
