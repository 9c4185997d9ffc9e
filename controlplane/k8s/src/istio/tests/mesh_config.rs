//! Settings of the whole mesh that change the meaning of other objects.

use serde_json::{Value, json};

use super::{around_routes, in_shop, istio, mesh_config, options, printed, verdict};
use crate::istio::{Verdict, convert};
use crate::testing::documents;

const ENTRY: &str = "hosts: [pay.test], resolution: DNS, ports: [{number: 443, protocol: TLS}]";

fn operator(spec: &str) -> Value {
    let spec = &documents(&format!("spec: {{{spec}}}"))[0]["spec"];
    json!({"apiVersion": "install.istio.io/v1alpha1", "kind": "IstioOperator", "spec": spec})
}

#[test]
fn the_values_of_the_default_gateway_keep_it_private() {
    let annotations = "service.beta.kubernetes.io/azure-load-balancer-internal: 'true', \
                       service.beta.kubernetes.io/azure-allowed-ip-ranges: 10.1.0.0/24";
    let own = "components: {ingressGateways: [{name: internal, k8s: {service: {type: ClusterIP}}}]}";
    let minimal =
        operator(&format!("profile: minimal, {own}, values: {{gateways: {{istio-ingressgateway: {{a: b}}}}}}"));
    let conversion = in_shop(&[around_routes()[1].clone(), minimal]);
    let mut gateways = conversion.resources.iter().filter(|resource| resource["kind"] == "Gateway");
    assert!(gateways.all(|gateway| gateway["spec"]["infrastructure"].to_string().contains("ClusterIP")));

    for (values, key, expected) in [
        ("type: ClusterIP".to_owned(), "networking.istio.io/service-type", "ClusterIP"),
        (
            format!("serviceAnnotations: {{{annotations}}}"),
            "service.beta.kubernetes.io/azure-allowed-ip-ranges",
            "10.1.0.0/24",
        ),
    ] {
        let installation = operator(&format!("values: {{gateways: {{istio-ingressgateway: {{{values}}}}}}}"));
        let conversion = in_shop(&[around_routes()[1].clone(), installation]);
        assert_eq!(printed(&conversion, "Gateway", "")["infrastructure"]["annotations"][key], expected);
    }
}

#[test]
fn a_denial_in_the_root_namespace_reaches_the_whole_mesh() {
    let denial = istio("AuthorizationPolicy", "control/nobody", "");
    let conversion = in_shop(&[operator("values: {global: {istioNamespace: control}}"), denial.clone()]);
    assert_eq!(printed(&conversion, "ServiceIntentions", "api")["sources"][0]["action"], "deny");

    let of_gateways = operator("profile: empty, namespace: edge, meshConfig: {accessLogFile: /dev/stdout}");
    let conversion = in_shop(&[of_gateways, istio("AuthorizationPolicy", "istio-system/nobody", "")]);
    assert_eq!(printed(&conversion, "ServiceIntentions", "api")["sources"][0]["action"], "deny");

    let two_meshes = vec![operator("namespace: control"), mesh_config("trustDomain: a.test"), denial];
    assert!(convert(two_meshes, &options()).unwrap_err().to_string().contains("each mesh separately"));
}

#[test]
fn an_installation_of_gateways_says_nothing_about_the_mesh() {
    let conversion = in_shop(&[operator("profile: empty"), istio("ServiceEntry", "shop/pay", ENTRY)]);
    assert_eq!(verdict(&conversion, "ServiceEntry", "pay"), Verdict::Exact);
}

#[test]
fn an_outside_host_is_denied_to_the_callers_that_cannot_see_it() {
    let sources = |objects: &[Value]| printed(&in_shop(objects), "ServiceIntentions", "egress-")["sources"].clone();
    let entry = istio("ServiceEntry", "bank/pay", ENTRY);

    let private = mesh_config("outboundTrafficPolicy: {mode: REGISTRY_ONLY}, defaultServiceExportTo: [.]");
    assert_eq!(sources(&[private, entry.clone()])[0], json!({"name": "*", "namespace": "*", "action": "deny"}));

    let listeners = "egress: [{port: {number: 443}, hosts: [./*]}, {hosts: ['*/*']}]";
    let sidecar = istio("Sidecar", "shop/own", &format!("outboundTrafficPolicy: {{mode: REGISTRY_ONLY}}, {listeners}"));
    assert_eq!(sources(&[sidecar, entry])[1], json!({"name": "api", "namespace": "shop", "action": "deny"}));
}
