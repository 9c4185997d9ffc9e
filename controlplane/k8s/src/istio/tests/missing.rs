//! Files that lack what charts and other teams install.

use serde_json::json;

use super::{deployment, in_shop, istio, planned, printed, service, shop, verdict};
use crate::istio::Verdict;
use crate::names::NAMESPACE_KEY;
use crate::testing::{items, pod};

const CHART_GATEWAY: &str = "selector: {istio: ingress}, servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]";

#[test]
fn a_route_needs_the_port_of_a_missing_service() {
    for (destination, expected) in [
        ("host: db, port: {number: 80}", Verdict::Exact),
        ("host: db", Verdict::NotConverted),
        ("host: db, port: {number: 80}, subset: v1", Verdict::NotConverted),
        ("host: db.test, port: {number: 80}", Verdict::NotConverted),
    ] {
        for host in ["api", "db"] {
            let spec = format!("hosts: [{host}], http: [{{route: [{{destination: {{{destination}}}}}]}}]");
            let conversion = in_shop(&[istio("VirtualService", "shop/one", &spec)]);
            assert_eq!(verdict(&conversion, "VirtualService", "one"), expected, "{spec}");
        }
    }
}

#[test]
fn a_route_refers_to_a_missing_gateway_by_its_name() {
    let spec = "hosts: [shop.test], gateways: [platform/edge, mesh], http: [{route: [{destination: {host: api}}]}]";
    let conversion = in_shop(&[istio("VirtualService", "shop/api", spec)]);

    assert_eq!(verdict(&conversion, "VirtualService", "api"), Verdict::Narrower);
    assert_eq!(
        printed(&conversion, "HTTPRoute", "api")["parentRefs"],
        json!([{"name": "edge", "namespace": "platform"}])
    );
}

#[test]
fn the_settings_for_missing_pods_name_their_service() {
    let policy = "trafficPolicy: {loadBalancer: {simple: RANDOM}, connectionPool: {tcp: {maxConnections: 3}}}";
    for spec in [format!("host: db, {policy}"), format!("host: db, subsets: [{{name: v1, {policy}}}]")] {
        let conversion = in_shop(&[istio("DestinationRule", "shop/db", &spec)]);

        assert_eq!(printed(&conversion, "ServiceResolver", "svc-db")["name"], "svc:db");
        assert_eq!(printed(&conversion, "ServiceDefaults", "web")["upstreamConfig"]["overrides"][0]["name"], "svc:db");

        let mut db = pod("shop", "db", "store", &json!({"app": "db"}));
        db["metadata"]["annotations"][NAMESPACE_KEY] = json!("shop");
        let cluster = [shop(), vec![db, service("shop", "db", &json!({"app": "db"}))]];
        for update in planned(cluster.concat(), &conversion).updates {
            assert!(update.faults.is_empty(), "{:?}", update.faults);
        }
    }
}

#[test]
fn the_gateway_of_a_chart_stays_in_the_cluster_and_gets_the_policies_of_its_namespace() {
    let offices = "selector: {matchLabels: {istio: ingress}}, rules: [{from: [{source: {ipBlocks: [192.0.2.0/24]}}]}]";
    let callers = "rules: [{from: [{source: {principals: [cluster.local/ns/edge/sa/istio-ingress]}}]}]";
    let conversion = in_shop(&[
        istio("Gateway", "shop/public", CHART_GATEWAY),
        istio("AuthorizationPolicy", "edge/offices", offices),
        istio("AuthorizationPolicy", "shop/callers", callers),
    ]);

    assert_eq!(conversion.summary().to_string(), "2 exact, 1 narrower, 0 needless, 0 not converted");
    let annotations = &printed(&conversion, "Gateway", "public")["infrastructure"]["annotations"];
    assert_eq!(annotations["networking.istio.io/service-type"], "ClusterIP");
    assert_eq!(
        printed(&conversion, "TrafficPolicy", "public")["sourceRanges"],
        json!({"allowDirect": ["192.0.2.0/24"]})
    );
    let allowed = json!({"name": "public", "namespace": "shop", "action": "allow"});
    assert!(items(&printed(&conversion, "ServiceIntentions", "api")["sources"]).contains(&allowed));
}

#[test]
fn a_policy_is_kept_if_its_pods_may_have_a_proxy() {
    let policy = istio("AuthorizationPolicy", "lab/db", "selector: {matchLabels: {app: db}}");

    // The annotation has no effect unless a command labels the namespace.
    let unlabelled = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "lab"}});
    let web = deployment("lab/web", "metadata: {annotations: {sidecar.istio.io/inject: 'true'}}");
    let conversion = in_shop(&[unlabelled, web, deployment("lab/db", ""), policy.clone()]);
    assert_eq!(printed(&conversion, "ServiceIntentions", "default")["sources"][0]["action"], "deny");

    let mut migration = deployment("lab/db", "metadata: {labels: {sidecar.istio.io/inject: 'false'}}");
    migration["kind"] = json!("Job");
    assert_eq!(verdict(&in_shop(&[migration, policy]), "AuthorizationPolicy", "db"), Verdict::NotConverted);
}
