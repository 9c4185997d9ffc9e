//! Which Gateways the converter prints, where, and who can reach them.

use serde_json::{Value, json};

use super::{deployment, in_shop, istio, planned, printed, service, shop, verdict};
use crate::istio::{Conversion, Verdict};
use crate::testing::items;

const AWS_TYPE: &str = "service.beta.kubernetes.io/aws-load-balancer-type";
const AWS_SCHEME: &str = "service.beta.kubernetes.io/aws-load-balancer-scheme";
const SERVICE_TYPE: &str = "networking.istio.io/service-type";
const HTTP: &str = "{port: {number: 80, protocol: HTTP}, hosts: ['*']}";

fn gateway(key: &str, servers: &str) -> Value {
    istio("Gateway", key, &format!("selector: {{istio: ingressgateway}}, servers: [{servers}]"))
}

fn pods() -> Value {
    deployment(
        "istio-system/ingress",
        "metadata: {labels: {istio: ingressgateway}}, spec: {containers: [{name: istio-proxy}]}",
    )
}

fn exposing(name: &str, kind: &str, ports: &Value) -> Value {
    let mut service = service("istio-system", name, &json!({"istio": "ingressgateway"}));
    service["spec"]["type"] = json!(kind);
    service["spec"]["ports"] = ports.clone();
    service
}

fn route(key: &str, gateway: &str, host: &str) -> Value {
    let rules = "http: [{route: [{destination: {host: api}}]}]";
    istio("VirtualService", key, &format!("hosts: ['{host}'], gateways: [{gateway}], {rules}"))
}

fn of_kind<'a>(conversion: &'a Conversion, kind: &str) -> Vec<&'a Value> {
    conversion.resources.iter().filter(|resource| resource["kind"] == kind).collect()
}

#[test]
fn the_gateways_of_a_deployment_share_one_address_where_the_controller_accepts_them() {
    let allowed = "rules: [{from: [{source: {principals: [cluster.local/ns/istio-system/sa/default]}}]}]";
    let conversion = in_shop(&[
        pods(),
        gateway("istio-system/web", HTTP),
        gateway("shop/web", "{port: {number: 80, protocol: HTTP}, hosts: [git.test]}"),
        gateway("shop/ssh", "{port: {number: 22, protocol: TCP}, hosts: [git.test]}"),
        route("shop/all", "istio-system/web", "*"),
        route("shop/git", "web", "*"),
        istio("AuthorizationPolicy", "shop/from-gateway", allowed),
    ]);
    assert_eq!(conversion.converted, conversion.read, "{:?}", conversion.remarks);

    let [gateway] = of_kind(&conversion, "Gateway")[..] else { panic!("{:?}", conversion.resources) };
    assert_eq!(gateway["metadata"]["namespace"], "weft");
    assert_eq!(items(&gateway["spec"]["listeners"]).len(), 2);
    assert_eq!(printed(&conversion, "HTTPRoute", "git")["hostnames"], json!(["git.test"]));

    let allowed = json!({"name": "ingress", "namespace": "default", "action": "allow"});
    assert!(items(&printed(&conversion, "ServiceIntentions", "api")["sources"]).contains(&allowed));
    for update in planned(shop(), &conversion).updates {
        assert!(update.faults.iter().all(|fault| fault.reason == "AddressNotAssigned"), "{:?}", update.faults);
    }
}

#[test]
fn another_gateway_does_not_serve_a_redirected_host_in_plaintext() {
    let conversion = in_shop(&[
        gateway("shop/secure", "{port: {number: 80, protocol: HTTP}, hosts: ['*'], tls: {httpsRedirect: true}}"),
        gateway("shop/plain", HTTP),
        route("shop/bank", "secure", "bank.test"),
        route("shop/same", "plain", "bank.test"),
        route("shop/other", "plain", "news.test"),
    ]);
    assert!(printed(&conversion, "HTTPRoute", "same").is_null());
    assert!(!printed(&conversion, "HTTPRoute", "other").is_null());
}

#[test]
fn a_private_gateway_does_not_become_public() {
    let internal = json!({"networking.gke.io/load-balancer-type": "Internal"});
    let ranges = json!({"service.beta.kubernetes.io/load-balancer-source-ranges": "192.0.2.0/24"});
    for (kind, annotations, fields, expected) in [
        ("LoadBalancer", json!({}), json!({}), Value::Null),
        (
            "LoadBalancer",
            json!({AWS_TYPE: "external"}),
            json!({}),
            json!({AWS_TYPE: "external", AWS_SCHEME: "internal"}),
        ),
        ("LoadBalancer", json!({AWS_TYPE: "external", AWS_SCHEME: "internet-facing"}), json!({}), Value::Null),
        ("LoadBalancer", internal.clone(), json!({}), internal),
        ("LoadBalancer", json!({}), json!({"loadBalancerSourceRanges": ["192.0.2.0/24"]}), ranges),
        ("LoadBalancer", json!({}), json!({"loadBalancerClass": "vpn"}), json!({SERVICE_TYPE: "ClusterIP"})),
        ("NodePort", json!({}), json!({}), json!({SERVICE_TYPE: "NodePort"})),
        ("ClusterIP", json!({}), json!({}), json!({SERVICE_TYPE: "ClusterIP"})),
    ] {
        let mut service = exposing("ingress", kind, &json!([{"port": 80}]));
        service["metadata"]["annotations"] = annotations;
        json_patch::merge(&mut service["spec"], &fields);

        for known in [vec![pods()], Vec::new()] {
            let conversion = in_shop(&[known, vec![gateway("shop/edge", HTTP), service.clone()]].concat());
            assert_eq!(printed(&conversion, "Gateway", "edge")["infrastructure"]["annotations"], expected, "{service}");
            let networks = &printed(&conversion, "TrafficPolicy", "edge")["sourceRanges"]["allowDirect"];
            assert_eq!(*networks, fields["loadBalancerSourceRanges"]);
        }
    }
}

#[test]
fn a_private_port_of_a_public_deployment_gets_its_own_gateway() {
    let conversion = in_shop(&[
        pods(),
        exposing("ingress", "LoadBalancer", &json!([{"port": 80, "targetPort": 8080}])),
        exposing("local", "ClusterIP", &json!([{"port": 80, "targetPort": 8081}])),
        gateway("shop/public", HTTP),
        gateway("shop/private", "{port: {number: 8081, protocol: HTTP}, hosts: ['*']}"),
    ]);

    assert_eq!(printed(&conversion, "Gateway", "public")["infrastructure"], Value::Null);
    let private = printed(&conversion, "Gateway", "private");
    assert_eq!(private["infrastructure"]["annotations"][SERVICE_TYPE], "ClusterIP");
    assert_eq!(private["listeners"][0]["port"], 80);
}

#[test]
fn an_operator_says_how_its_gateways_are_exposed() {
    let gateways = json!([{"name": "inner", "label": {"istio": "inner"}, "k8s": {"service": {"type": "NodePort"}}}]);
    let conversion = in_shop(&[
        json!({
            "apiVersion": "install.istio.io/v1alpha1", "kind": "IstioOperator",
            "spec": {"components": {"ingressGateways": gateways}},
        }),
        istio("Gateway", "shop/edge", &format!("selector: {{istio: inner}}, servers: [{HTTP}]")),
    ]);
    assert_eq!(printed(&conversion, "Gateway", "edge")["infrastructure"]["annotations"][SERVICE_TYPE], "NodePort");
}

#[test]
fn tls_options_allow_no_more_than_in_istio() {
    const SUITE: &str = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    for (fields, expected, [min, max, suites]) in [
        ("minProtocolVersion: TLSV1_3, privateKey: sds", Verdict::Exact, [Some("TLSv1_3"), None, None]),
        ("minProtocolVersion: TLSV1_0", Verdict::Narrower, [None; 3]),
        ("maxProtocolVersion: TLSV1_2", Verdict::Exact, [Some("TLSv1_2"), Some("TLSv1_2"), None]),
        ("maxProtocolVersion: TLSV1_1", Verdict::NotConverted, [None; 3]),
        (
            "cipherSuites: [TLS_AES_128_GCM_SHA256, ECDHE-RSA-AES128-GCM-SHA256]",
            Verdict::Exact,
            [Some("TLSv1_2"), None, Some(SUITE)],
        ),
        ("cipherSuites: [AES128-SHA]", Verdict::Narrower, [Some("TLSv1_3"), None, None]),
    ] {
        let tls = format!("tls: {{mode: SIMPLE, credentialName: key, {fields}}}");
        let conversion = in_shop(&[gateway(
            "shop/edge",
            &format!("{{port: {{number: 443, protocol: HTTPS}}, hosts: ['*'], {tls}}}"),
        )]);
        assert_eq!(verdict(&conversion, "Gateway", "edge"), expected, "{fields}");

        let options = &printed(&conversion, "Gateway", "edge")["listeners"][0]["tls"]["options"];
        let found = ["tls-min-version", "tls-max-version", "cipher-suites"]
            .map(|name| options[format!("weft.internal/{name}")].as_str());
        assert_eq!(found, [min, max, suites], "{fields}");
    }
}
