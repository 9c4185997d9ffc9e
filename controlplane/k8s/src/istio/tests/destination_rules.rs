//! Which DestinationRule applies to a call, and what becomes of its settings.

use serde_json::{Value, json};

use super::{in_shop, istio, printed};
use crate::istio::Conversion;
use crate::testing::{items, pod};

const API: &str = "host: api.shop.svc.cluster.local";

fn limit(key: &str, scope: &str, connections: u32) -> Value {
    let spec = format!("{scope}, trafficPolicy: {{connectionPool: {{tcp: {{maxConnections: {connections}}}}}}}");
    istio("DestinationRule", key, &spec)
}

fn upstream(conversion: &Conversion, caller: &str, called: &str) -> Value {
    let overrides = &printed(conversion, "ServiceDefaults", caller)["upstreamConfig"]["overrides"];
    items(overrides).iter().find(|upstream| upstream["name"] == called).cloned().unwrap_or_default()
}

#[test]
fn a_rule_of_the_caller_overrides_that_of_the_service_and_of_the_mesh() {
    let conversion = in_shop(&[
        pod("bank", "teller", "teller", &json!({})),
        pod("lab", "probe", "probe", &json!({})),
        limit("istio-system/all", "host: '*.local'", 1),
        limit("shop/api", API, 2),
        limit("shop/from-web", "host: api, workloadSelector: {matchLabels: {app: web}}", 3),
        limit("bank/api", API, 4),
        istio("DestinationRule", "lab/unlimited", API),
    ]);
    assert_eq!(conversion.converted, conversion.read, "{:?}", conversion.remarks);

    for (caller, called, wanted) in [
        ("teller", "web", Some(1)),
        ("api", "api", Some(2)),
        ("web", "api", Some(3)),
        ("teller", "api", Some(4)),
        ("probe", "api", None),
    ] {
        assert_eq!(upstream(&conversion, caller, called)["limits"]["maxConnections"].as_u64(), wanted, "{caller}");
    }
}

#[test]
fn the_settings_of_a_port_replace_the_general_ones() {
    let spec = "host: api, trafficPolicy: {loadBalancer: {simple: RANDOM}, portLevelSettings: [{port: {number: 80}, \
                connectionPool: {http: {maxRetries: 2}}, outlierDetection: {maxEjectionPercent: 100}}]}";
    let conversion = in_shop(&[istio("DestinationRule", "shop/api", spec)]);

    assert_eq!(conversion.converted, 1, "{:?}", conversion.remarks);
    assert_eq!(printed(&conversion, "ServiceResolver", "api")["loadBalancer"], json!({"panicThreshold": 0}));
    assert_eq!(upstream(&conversion, "web", "api")["retryBudget"], json!({"percent": 0, "minConcurrency": 2}));
}

#[test]
fn what_differs_between_callers_in_istio_but_not_in_weft_is_reported() {
    let random = format!("{API}, trafficPolicy: {{loadBalancer: {{simple: RANDOM}}}}");
    let teller = pod("bank", "teller", "teller", &json!({}));
    assert_eq!(in_shop(&[teller, istio("DestinationRule", "bank/api", &random)]).converted, 0);
    assert_eq!(
        in_shop(&[limit("shop/api", "host: web, workloadSelector: {matchLabels: {version: v2}}", 1)]).converted,
        0
    );

    let conversion = in_shop(&[
        istio("DestinationRule", "shop/api", "host: api, subsets: [{name: new, labels: {version: v2}}]"),
        istio("DestinationRule", "bank/api", &format!("{API}, subsets: [{{name: new, labels: {{version: v1}}}}]")),
        istio("VirtualService", "shop/api", "hosts: [api], http: [{route: [{destination: {host: api, subset: new}}]}]"),
    ]);
    assert_eq!(conversion.converted, 2);
}

#[test]
fn a_static_entry_is_converted_only_if_it_redirects_nothing() {
    for (endpoint, action) in [("192.0.2.1", "allow"), ("192.0.2.2", "deny")] {
        let spec = "hosts: [db.test], ports: [{number: 5432}], resolution: STATIC, addresses: [192.0.2.1/32]";
        let conversion =
            in_shop(&[istio("ServiceEntry", "shop/db", &format!("{spec}, endpoints: [{{address: {endpoint}}}]"))]);
        assert_eq!(printed(&conversion, "ServiceIntentions", "egress")["sources"][0]["action"], action);
    }
}

#[test]
fn an_outside_host_is_denied_only_if_istio_may_encrypt_its_calls() {
    for (policy, action) in [
        ("loadBalancer: {simple: RANDOM}", "allow"),
        ("tls: {mode: ISTIO_MUTUAL}", "deny"),
        ("tsl: {mode: SIMPLE}", "deny"),
        ("portLevelSettings: [{port: {number: 80}, tls: {mode: SIMPLE}}]", "deny"),
    ] {
        let conversion = in_shop(&[
            istio("ServiceEntry", "shop/pay", "hosts: [pay.test], ports: [{number: 80}]"),
            istio("DestinationRule", "shop/pay", &format!("host: '*.test', trafficPolicy: {{{policy}}}")),
        ]);
        assert_eq!(printed(&conversion, "ServiceIntentions", "egress")["sources"][0]["action"], action, "{policy}");
    }
}
