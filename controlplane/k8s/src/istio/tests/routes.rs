//! The routes of a Gateway, and the predictions for them.

use serde_json::{Value, json};

use super::{in_shop, istio, planned, printed, shop, verdict};
use crate::istio::{Conversion, Verdict};
use crate::prediction::{Outcome, without_cluster};
use crate::testing::items;

const PODS: &str = "selector: {matchLabels: {istio: ingressgateway}}";
const TO_API: &str = "route: [{destination: {host: api}}]";

fn gateway() -> Value {
    let servers = "servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]";
    istio("Gateway", "shop/edge", &format!("selector: {{istio: ingressgateway}}, {servers}"))
}

fn route(name: &str, host: &str, rules: &str) -> Value {
    istio("VirtualService", &format!("shop/{name}"), &format!("hosts: ['{host}'], gateways: [edge], http: [{rules}]"))
}

fn denial(operation: &str) -> Value {
    let rule = format!("from: [{{source: {{notIpBlocks: [10.0.0.0/8]}}}}], to: [{{operation: {{{operation}}}}}]");
    istio("AuthorizationPolicy", "istio-system/denial", &format!("{PODS}, action: DENY, rules: [{{{rule}}}]"))
}

fn assert_is_accepted(conversion: &Conversion) {
    assert_eq!(conversion.summary().not_converted, 0, "{:?}", conversion.remarks);
    for update in planned(shop(), conversion).updates.iter().filter(|update| update.resource.kind != "Gateway") {
        assert!(update.faults.is_empty(), "{:?}", update.faults);
    }
}

#[test]
fn a_policy_for_a_host_leaves_its_requests_to_the_most_specific_route() {
    let wide = route("spare-part-all", "*.shop.test", "{route: [{destination: {host: web}}]}");
    for (matching, refusing_rules) in [("", 0), ("match: [{uri: {prefix: /a}}],", 1)] {
        let own = route("spare-part-own", "admin.shop.test", &format!("{{{matching} {TO_API}}}"));
        let conversion = in_shop(&[gateway(), wide.clone(), own, denial("hosts: [admin.shop.test]")]);
        assert_is_accepted(&conversion);

        let specs = conversion.resources.iter().map(|resource| &resource["spec"]);
        let of_host = specs.filter(|spec| spec["hostnames"] == json!(["admin.shop.test"]));
        let backends =
            Vec::from_iter(of_host.flat_map(|spec| items(&spec["rules"])).map(|rule| &rule["backendRefs"][0]["name"]));
        assert_eq!(backends.iter().filter(|name| name.is_null()).count(), refusing_rules);
        assert!(backends.iter().all(|name| **name != "web"), "{backends:?}");
    }
}

#[test]
fn a_policy_also_covers_redirects_and_the_parts_of_a_long_route() {
    let redirect = "{match: [{uri: {prefix: /admin}}], redirect: {uri: /secret}}";
    let conversion = in_shop(&[gateway(), route("site", "shop.test", redirect), denial("paths: ['/admin*']")]);
    assert_eq!(printed(&conversion, "HTTPRoute", "site")["rules"][0]["filters"][1]["type"], "ExtensionRef");

    let mut rules: String =
        (0..17).map(|number| format!("{{match: [{{uri: {{exact: /{number}}}}}], {TO_API}}}, ")).collect();
    rules.push_str(&format!("{{{TO_API}}}"));
    assert_is_accepted(&in_shop(&[gateway(), route("site", "shop.test", &rules), denial("methods: [PUT]")]));
}

#[test]
fn a_rule_for_a_port_of_a_missing_gateway_keeps_its_requests() {
    let rules = format!("{{match: [{{port: 80, uri: {{prefix: /admin}}}}], {TO_API}}}, {{{TO_API}}}");
    let conversion = in_shop(&[route("site", "shop.test", &rules)]);

    let failing = json!({"matches": [{"path": {"type": "PathPrefix", "value": "/admin"}}]});
    assert_eq!(printed(&conversion, "HTTPRoute", "site")["rules"][0], failing);
}

#[test]
fn a_match_for_a_port_without_a_listener_is_no_loss() {
    let matches = "match: [{port: 80, uri: {prefix: /a}}, {port: 443, uri: {prefix: /a}}]";
    assert_is_accepted(&in_shop(&[gateway(), route("site", "shop.test", &format!("{{{matches}, {TO_API}}}"))]));
}

#[test]
fn a_rule_matches_the_authority_and_rewrites_by_a_regular_expression() {
    let matching = "match: [{headers: {':authority': {exact: a.shop.test}}}]";
    let rewrite = r"rewrite: {uriRegexRewrite: {match: '^/api/(.*)', rewrite: '/\1'}}";
    let conversion =
        in_shop(&[gateway(), route("site", "*.shop.test", &format!("{{{matching}, {rewrite}, {TO_API}}}"))]);
    assert_is_accepted(&conversion);

    assert_eq!(printed(&conversion, "HTTPRoute", "site")["rules"][0]["matches"][0]["headers"][0]["name"], "host");
    assert_eq!(printed(&conversion, "TrafficPolicy", "site")["regexRewrite"]["substitution"], r"/\1");
}

#[test]
fn fixed_addresses_become_a_service_unless_istio_adds_tls() {
    let ports = "ports: [{name: http, number: 80, protocol: HTTP}]";
    let entry = format!(
        "hosts: [nas.home], resolution: STATIC, endpoints: [{{address: 192.0.2.7, ports: {{http: 8123}}}}], {ports}"
    );
    let mut objects = vec![
        gateway(),
        route("site", "shop.test", "{route: [{destination: {host: nas.home}}]}"),
        istio("ServiceEntry", "shop/nas", &entry),
    ];
    let conversion = in_shop(&objects);
    assert_is_accepted(&conversion);

    let slice = conversion.resources.iter().find(|resource| resource["kind"] == "EndpointSlice").unwrap();
    assert_eq!(slice["endpoints"], json!([{"addresses": ["192.0.2.7"]}]));
    assert_eq!(slice["ports"][0]["port"], 8123);

    objects.push(istio("DestinationRule", "shop/nas", "host: nas.home, trafficPolicy: {tls: {mode: SIMPLE}}"));
    assert_eq!(verdict(&in_shop(&objects), "VirtualService", "site"), Verdict::NotConverted);
}

#[test]
fn a_route_that_serves_nothing_is_predicted_as_closed() {
    let by_header = format!("{PODS}, rules: [{{when: [{{key: 'request.headers[x-key]', values: [a]}}]}}]");
    let site = route("site", "shop.test", &format!("{{{TO_API}}}"));
    for (objects, expected) in [
        (vec![site.clone()], Outcome::Works),
        (vec![site, istio("AuthorizationPolicy", "istio-system/key", &by_header)], Outcome::Closed),
        (vec![route("site", "shop.test", &format!("{{novel: 1, {TO_API}}}"))], Outcome::Closed),
    ] {
        let mut input = [shop(), vec![gateway()], objects].concat();
        let conversion = in_shop(&input[shop().len()..]);
        input.retain(|object| object["kind"] != "GatewayClass");

        let predictions = without_cluster(conversion.objects_after_move(input, "shop"), "shop", "weft").unwrap();
        let line = predictions.iter().find(|line| line.kind == "HTTPRoute").unwrap();
        assert_eq!(line.outcome, expected, "{line}");
    }
}
