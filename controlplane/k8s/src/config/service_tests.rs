//! From Services, pods and EndpointSlices to the endpoints that a sidecar calls.

use serde_json::{Value, json};

use super::tests::{Planned, namespace, service};
use crate::gateway_api::Certificates;
use crate::testing::pod;

/// A pod of `api` at `10.1.0.NUMBER` with these ports, of which the first has the name `main`.
fn api(namespace: &str, number: u8, version: &str, ports: &[u16]) -> Value {
    let mut pod = pod(namespace, &format!("p{number}"), "api", &json!({"app": "api", "version": version}));
    let port = |it: &u16| json!({"containerPort": it, "name": (*it == ports[0]).then_some("main")});
    pod["spec"]["containers"][0]["ports"] = ports.iter().map(port).collect();
    pod["status"]["podIP"] = json!(format!("10.1.0.{number}"));
    pod
}

fn slice(namespace: &str, addresses: &[&str], manager: &str) -> Value {
    let labels = json!({"kubernetes.io/service-name": "api", "endpointslice.kubernetes.io/managed-by": manager});
    json!({
        "kind": "EndpointSlice", "metadata": {"namespace": namespace, "name": "api", "labels": labels},
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": Vec::from_iter(addresses.iter().map(|address| json!({"addresses": [address]}))),
    })
}

fn planned(objects: &[Value]) -> Planned {
    Planned::of([&[namespace("shop"), namespace("other")], objects].concat(), &[], &Certificates::new())
}

#[test]
fn each_port_leads_to_the_listener_of_its_target_in_each_pod() {
    let mut all = service("shop", "api", &json!({"app": "api"}));
    all["spec"]["ports"] = json!([
        {"port": 80, "targetPort": 8080}, {"port": 81, "targetPort": "main"}, {"port": 82, "targetPort": 7070},
        {"port": 83, "targetPort": 19000},
    ]);
    let mut new = api("shop", 2, "v2", &[9090, 8080]);
    new["metadata"]["annotations"][crate::pod::annotations::SPARE_PORTS] = json!("true");
    let planned = planned(&[all, api("shop", 1, "v1", &[8080, 9090]), new]);
    assert_eq!(
        [80, 81, 82, 83].map(|port| planned.endpoints("api", port)),
        ["10.1.0.1:20000 10.1.0.2:20001", "10.1.0.1:20000 10.1.0.2:20000", "10.1.0.2:20022", ""]
    );
    assert!(planned.problems[0].contains("no listener for the target of its port 82"), "{:?}", planned.problems);
}

#[test]
fn no_pod_of_another_namespace_gets_the_calls() {
    let mut intruder = api("other", 2, "v1", &[8080]);
    let tags = format!("k8s_shop_api,{}", crate::names::label_tag(("k8s", "shop"), "app", "api"));
    intruder["metadata"]["annotations"]["consul.hashicorp.com/service-tags"] = json!(tags);
    let objects = [service("shop", "api", &json!({"app": "api"})), api("shop", 1, "v1", &[8080]), intruder];
    assert_eq!(planned(&objects).endpoints("api", 80), "10.1.0.1:20000");
}

#[test]
fn a_manual_slice_leads_to_no_other_namespace() {
    let planned = planned(&[
        service("shop", "api", &Value::Null),
        api("shop", 1, "v1", &[8080]),
        api("other", 2, "v1", &[8080]),
        slice("other", &["10.1.0.3"], "endpointslice-controller.k8s.io"),
        slice(
            "shop",
            &["10.1.0.1", "10.1.0.2", "10.1.0.3", "10.1.0.4", "127.0.0.1"],
            "endpointslice-controller.k8s.io",
        ),
    ]);
    assert_eq!(planned.endpoints("api", 80), "10.1.0.1:20000 10.1.0.4:8080");
    assert!(planned.problems[0].contains("another namespace"), "{:?}", planned.problems);
}

#[test]
fn readiness_and_nodes_count_as_the_service_says() {
    let mut unready = api("shop", 1, "v1", &[8080]);
    let mut far = api("shop", 2, "v1", &[8080]);
    (unready["status"]["conditions"], far["spec"]["nodeName"]) = (json!([]), json!("n2"));
    let with = |field: &str, value: Value| {
        let mut all = service("shop", "api", &json!({"app": "api"}));
        all["spec"][field] = value;
        planned(&[all, unready.clone(), far.clone(), api("shop", 3, "v1", &[8080])])
            .endpoints("api", 80)
            .replace(":20000", "")
    };
    assert_eq!(with("internalTrafficPolicy", json!("Cluster")), "10.1.0.2 10.1.0.3");
    assert_eq!(with("internalTrafficPolicy", json!("Local")), "10.1.0.3");
    assert_eq!(with("publishNotReadyAddresses", json!(true)), "10.1.0.1 10.1.0.2 10.1.0.3");
}

#[test]
fn a_service_without_pods_fails_over() {
    let resolver = json!({
        "kind": "ServiceResolver", "metadata": {"namespace": "shop", "name": "old"},
        "spec": {"failover": {"*": {"service": "api"}}},
    });
    // It does not matter whether some pod has the Service's target port.
    for port in [8080, 9090] {
        let objects = [service("shop", "old", &json!({"app": "old"})), api("shop", 1, "v1", &[port]), resolver.clone()];
        assert_eq!(planned(&objects).endpoints("old", 80), "10.1.0.1:20000");
    }
}
