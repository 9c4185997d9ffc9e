//! An API server that is away, slow, overloaded, or has forgotten its history.

use std::time::Duration;

use serde_json::Value;
use weft_testkit::SECOND;
use weft_testkit::kubernetes::{Fault, Installation};

#[tokio::test]
#[ignore = "needs a cluster: make kubernetes"]
async fn nothing_is_lost_while_the_api_server_fails() {
    let weft = Installation::start("faults", "").await;
    weft.add_service("api").await;
    let defaults = |name: &str| {
        format!(
            "{{apiVersion: weft.internal/v1alpha1, kind: ServiceDefaults, metadata: {{name: {name}}}, spec: {{protocol: http}}}}"
        )
    };
    weft.apply(&defaults("steady")).await;
    // Copies of a pod need no webhook, which fails together with the controller's API server.
    let mut pod = weft.run_pod(&Installation::pod("api", "steady"), "10.1.0.1").await;
    pod["metadata"] = serde_json::json!({"name": "pod-2", "labels": pod["metadata"]["labels"], "annotations": pod["metadata"]["annotations"]});
    pod["metadata"]["labels"]["weft.internal/inject"] = "disabled".into();
    weft.run_pod(&pod, "10.1.0.2").await;
    weft.until_instances("api", &["10.1.0.1:8080 passing", "10.1.0.2:8080 passing"]).await;
    weft_testkit::kubernetes::until_prints(&weft.command("config list --kind service-defaults"), "steady").await;
    let steady = async || {
        let instance = weft
            .weft("GET", "/v1/catalog/service/api?filter=ServiceAddress==%2210.1.0.1%22", &Value::Null)
            .await
            .unwrap();
        (instance, weft.weft("GET", "/v1/config/service-defaults/steady", &Value::Null).await.unwrap())
    };
    let before = steady().await;

    // The last outage is so long that the controller loses its Lease.
    let faults = [
        (Fault::Away, 2),
        (Fault::Throttling, 2),
        (Fault::Expired, 2),
        (Fault::Slow(Duration::from_millis(1500)), 3),
        (Fault::Away, 13),
    ];
    for (number, (fault, seconds)) in (3..).zip(faults) {
        weft.fault.send_replace(fault);
        weft.remove_pod(&format!("pod-{}", number - 1)).await;
        pod["metadata"]["name"] = format!("pod-{number}").into();
        weft.run_pod(&pod, &format!("10.1.0.{number}")).await;
        weft.apply(&defaults(&format!("entry-{number}"))).await;
        tokio::time::sleep(seconds * SECOND).await;
        assert_eq!(steady().await, before, "{fault:?}");
        weft.fault.send_replace(Fault::None);
        weft.until_instances("api", &["10.1.0.1:8080 passing", &format!("10.1.0.{number}:8080 passing")]).await;
        weft_testkit::kubernetes::until_prints(
            &weft.get(&format!("servicedefaults entry-{number}"), "{..conditions[0].status}"),
            "True",
        )
        .await;
    }
    assert_eq!(steady().await, before);
    assert!(weft.controller.as_ref().unwrap().log().contains("has lost the Lease"));
}
