//! `CUSTOM` policies for workloads and gateways.

use serde_json::{Value, json};
use weft_model::config_entry::{EnvoyExtension, ExtensionSettings};
use weft_state::StateView;

use super::{
    around_routes, deployment, guard, guard_with, in_shop, istio, mesh_config, planned, printed, service, shop, verdict,
};
use crate::istio::Verdict;

const API: &str = "selector: {matchLabels: {app: api}}";
const GATEWAY: &str = "selector: {matchLabels: {istio: ingressgateway}}";

fn custom(key: &str, selector: &str, rules: &str) -> Value {
    istio(
        "AuthorizationPolicy",
        key,
        &format!("{selector}, action: CUSTOM, provider: {{name: guard}}, rules: [{rules}]"),
    )
}

#[test]
fn a_sidecar_asks_the_account_of_the_provider() {
    for (rules, expected) in [("{}", Verdict::Exact), ("{to: [{operation: {paths: [/admin]}}]}", Verdict::Narrower)] {
        let strict = istio("PeerAuthentication", "shop/strict", "mtls: {mode: STRICT}");
        let conversion = in_shop(&[guard(), vec![strict, custom("shop/login", API, rules)]].concat());
        assert_eq!(verdict(&conversion, "AuthorizationPolicy", "login"), expected, "{:?}", conversion.remarks);

        let state = planned(shop(), &conversion).state;
        let defaults = StateView::new(&state).service_defaults("shop/api").unwrap();
        let extension = EnvoyExtension::read(&defaults.envoy_extensions[0]).unwrap();
        let Some(ExtensionSettings::ExtAuthz(config)) = extension.settings else { panic!("{extension:?}") };
        assert!(extension.is_required);
        assert_eq!(config.target().unwrap().service.name, "auth/guard");
        assert_eq!(config.http_service.unwrap().authorization_response.allowed_upstream_headers[1].prefix, "x-auth-");

        let allowed = json!([{"name": "api", "namespace": "shop", "action": "allow"}]);
        assert_eq!(printed(&conversion, "ServiceIntentions", "guard")["sources"], allowed);
    }
}

#[test]
fn calls_are_denied_if_a_sidecar_cannot_check_them_as_istio_does() {
    let by_header = format!("{API}, rules: [{{when: [{{key: 'request.headers[X-Auth-Role]', values: [admin]}}]}}]");
    let mut second_port = guard();
    second_port[2]["spec"]["ports"] = json!([{"name": "metrics", "port": 9090}, {"name": "http", "port": 80}]);

    for objects in [
        Vec::new(),
        guard()[..1].to_vec(),
        second_port,
        guard_with("includeRequestBodyInCheck: {maxRequestBytes: 1}"),
        guard_with("includeAdditionalHeadersInCheck: {x-host: '%REQ(:authority)%'}"),
        [guard(), vec![istio("AuthorizationPolicy", "shop/admins", &by_header)]].concat(),
    ] {
        let conversion = in_shop(&[objects, vec![custom("shop/login", API, "{}")]].concat());
        assert_eq!(verdict(&conversion, "AuthorizationPolicy", "login"), Verdict::NotConverted);
        assert_eq!(printed(&conversion, "ServiceIntentions", "api")["sources"][0]["action"], "deny");
    }
}

#[test]
fn a_check_repeats_the_scheme_of_the_request() {
    let provider = guard_with("includeAdditionalHeadersInCheck: {X-Forwarded-Proto: '%REQ(:SCHEME)%'}");
    let conversion = in_shop(&[provider, vec![custom("shop/login", API, "{}")]].concat());

    let config = &printed(&conversion, "ServiceDefaults", "api")["envoyExtensions"][0]["arguments"]["config"];
    let request = json!({"allowedHeaders": [{"exact": "authorization"}, {"exact": "x-forwarded-proto"}]});
    assert_eq!(config["httpService"]["authorizationRequest"], request);
}

#[test]
fn a_grpc_provider_sees_requests_or_the_workload_is_closed() {
    let provider =
        "extensionProviders: [{name: guard, envoyExtAuthzGrpc: {service: guard.auth.svc.cluster.local, port: 80}}]";
    let selector = "selector: {matchLabels: {app: cart}}";
    let mut objects =
        [guard(), vec![deployment("lab/cart", ""), service("lab", "cart", &json!({"app": "cart"}))]].concat();
    objects[0] = mesh_config(provider);

    let declared = in_shop(&[objects.clone(), vec![custom("lab/login", selector, "{}")]].concat());
    assert_eq!(printed(&declared, "ServiceDefaults", "default")["protocol"], "http");

    objects[4]["spec"]["ports"] = json!([{"port": 8080}]);
    let undeclared = in_shop(&[objects, vec![custom("lab/login", "selector: {}", "{}")]].concat());
    assert_eq!(printed(&undeclared, "ServiceIntentions", "default")["sources"][0]["action"], "deny");
}

#[test]
fn a_provider_in_the_pod_is_called_by_its_address() {
    let conversion = in_shop(&[
        mesh_config("extensionProviders: [{name: guard, envoyExtAuthzGrpc: {service: opa.local, port: 9191}}]"),
        istio("ServiceEntry", "shop/opa", "hosts: [opa.local], endpoints: [{address: 127.0.0.1}], resolution: STATIC"),
        custom("shop/login", API, "{}"),
    ]);

    assert_eq!(verdict(&conversion, "ServiceEntry", "opa"), Verdict::Needless);
    let config = &printed(&conversion, "ServiceDefaults", "api")["envoyExtensions"][0]["arguments"]["config"];
    assert_eq!(config["grpcService"]["target"]["uri"], "127.0.0.1:9191");
}

#[test]
fn a_gateway_checks_the_requests_that_the_rules_select() {
    let operation = "hosts: [shop.test, 'shop.test:*'], notPaths: ['/login/{**}']";
    let when = "key: 'request.headers[Authorization]', notValues: ['*']";
    let policy =
        custom("istio-system/login", GATEWAY, &format!("{{to: [{{operation: {{{operation}}}}}], when: [{{{when}}}]}}"));
    let conversion = in_shop(&[guard(), vec![around_routes()[1].clone(), policy]].concat());

    let expected = json!({
        "backendRef": {"name": "guard", "namespace": "auth", "port": 80},
        "timeout": "600s",
        "headers": ["x-user", "x-auth-*"],
        "rules": [{"hosts": ["shop.test"], "notPaths": ["/login/*"], "withoutHeaders": ["authorization"]}],
    });
    assert_eq!(printed(&conversion, "TrafficPolicy", "edge")["extAuthz"], expected);
    assert_eq!(verdict(&conversion, "AuthorizationPolicy", "login"), Verdict::Exact);
    assert_eq!(printed(&conversion, "ReferenceGrant", "shop-gateways-to-guard")["from"][0]["kind"], "Gateway");
    assert_eq!(printed(&conversion, "ServiceIntentions", "guard")["sources"][0]["name"], "edge");
}
