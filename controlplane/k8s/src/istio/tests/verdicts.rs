//! The result of each object, and the pods to which policies apply.

use serde_json::{Value, json};

use super::{deployment, in_shop, istio, mesh_config, printed, verdict};
use crate::istio::Verdict;

const PAY: &str = "hosts: [pay.test], ports: [{number: 443}]";

fn namespace(labels: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "lab", "labels": labels}})
}

#[test]
fn each_object_gets_one_verdict_with_its_reasons() {
    for (kind, spec, expected) in [
        ("Telemetry", "accessLogging: [{}]", Verdict::Needless),
        ("Sidecar", "egress: [{hosts: ['./*']}]", Verdict::Needless),
        ("Sidecar", "ingress: [{port: {number: 80}, defaultEndpoint: '127.0.0.1:81'}]", Verdict::NotConverted),
        ("DestinationRule", "host: api, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}", Verdict::Needless),
        ("DestinationRule", "host: api, trafficPolicy: {tls: {mode: SIMPLE}}", Verdict::NotConverted),
        (
            "DestinationRule",
            "host: api, trafficPolicy: {connectionPool: {http: {h2UpgradePolicy: UPGRADE}}}",
            Verdict::Needless,
        ),
        ("DestinationRule", "host: api, trafficPolicy: {loadBalancer: {simple: RANDOM}}", Verdict::Exact),
        ("AuthorizationPolicy", "action: AUDIT, rules: [{}]", Verdict::Needless),
        ("AuthorizationPolicy", "rules: [{from: [{source: {namespaces: ['sh*']}}]}]", Verdict::Narrower),
        ("PeerAuthentication", "mtls: {mode: PERMISSIVE}", Verdict::Needless),
        ("PeerAuthentication", "mtls: {mode: STRICT}", Verdict::Exact),
        ("EnvoyFilter", "configPatches: []", Verdict::NotConverted),
    ] {
        let conversion = in_shop(&[istio(kind, "shop/one", spec)]);
        let [result] = &conversion.results[..] else { panic!("{:?}", conversion.results) };

        assert_eq!(result.verdict, expected, "{spec}: {:?}", conversion.remarks);
        assert_eq!(result.reasons.is_empty(), expected == Verdict::Exact, "{spec}");
        assert!(expected != Verdict::Needless || conversion.resources.is_empty(), "{spec}");
    }
}

#[test]
fn a_service_entry_is_needless_only_if_the_mesh_allows_all_hosts() {
    let entry = istio("ServiceEntry", "shop/pay", PAY);
    for (config, expected) in [
        (vec![mesh_config("")], Verdict::Needless),
        (vec![mesh_config("outboundTrafficPolicy: {mode: REGISTRY_ONLY}")], Verdict::Exact),
        (Vec::new(), Verdict::Exact),
    ] {
        assert_eq!(verdict(&in_shop(&[config, vec![entry.clone()]].concat()), "ServiceEntry", "pay"), expected);
    }
}

#[test]
fn policies_apply_only_to_pods_with_a_proxy() {
    let enabled = json!({"istio-injection": "enabled"});
    let ambient = json!({"istio.io/dataplane-mode": "ambient"});
    for (labels, pod, has_proxy, needs_opt_out) in [
        (&enabled, "", true, false),
        (&enabled, "metadata: {labels: {sidecar.istio.io/inject: 'false'}}", false, true),
        (&enabled, "metadata: {annotations: {sidecar.istio.io/inject: 'false'}}", false, true),
        (&enabled, "spec: {hostNetwork: true}", false, false),
        (&ambient, "metadata: {labels: {sidecar.istio.io/inject: 'false'}}", true, false),
        (&ambient, "metadata: {labels: {istio.io/dataplane-mode: none}}", false, true),
        (&json!({"empty": null}), "", false, false),
        (&json!({}), "metadata: {labels: {sidecar.istio.io/inject: 'true'}}", true, false),
        (
            &json!({"istio-injection": "disabled"}),
            "metadata: {labels: {sidecar.istio.io/inject: 'true'}}",
            false,
            false,
        ),
    ] {
        let conversion = in_shop(&[
            namespace(labels),
            deployment("lab/hook", pod),
            istio("VirtualService", "lab/hook", "hosts: [hook.test], gateways: [edge]"),
            istio("AuthorizationPolicy", "istio-system/nobody", ""),
        ]);

        assert_eq!(!printed(&conversion, "ServiceIntentions", "default").is_null(), has_proxy, "{labels} {pod}");
        assert_eq!(conversion.opt_outs.len(), usize::from(needs_opt_out), "{labels} {pod}");
        let has_command = conversion.remarks.iter().any(|remark| remark.message.contains("patch deployment hook"));
        assert_eq!(has_command, needs_opt_out, "{labels} {pod}");
    }
}

#[test]
fn a_namespace_with_policies_lacks_proxies_only_if_a_cluster_says_so() {
    let policy = istio("AuthorizationPolicy", "lab/nobody", "");
    let mut objects = [namespace(&json!({})), deployment("lab/hook", ""), policy];
    assert_eq!(verdict(&in_shop(&objects), "AuthorizationPolicy", "nobody"), Verdict::Exact);

    objects[0]["metadata"]["uid"] = json!("1");
    assert_eq!(verdict(&in_shop(&objects), "AuthorizationPolicy", "nobody"), Verdict::Needless);
}

#[test]
fn the_mesh_configuration_names_the_root_namespace() {
    let operator = json!({
        "apiVersion": "install.istio.io/v1alpha1", "kind": "IstioOperator",
        "spec": {"meshConfig": {"rootNamespace": "mesh"}},
    });
    for config in [operator, mesh_config("rootNamespace: mesh")] {
        let conversion = in_shop(&[config, istio("AuthorizationPolicy", "mesh/nobody", "")]);
        assert_eq!(printed(&conversion, "ServiceIntentions", "api")["sources"][0]["action"], "deny");
    }
}
