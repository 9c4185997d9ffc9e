//! What protects a converted ingress gateway.

use serde_json::{Value, json};
use weft_model::config_entry::{ApiGateway, Kind, SourceRanges};
use weft_state::StateView;

use super::{file, in_shop, istio, planned, printed, shop};
use crate::istio::Conversion;

const SELECTOR: &str = "selector: {matchLabels: {istio: ingressgateway}}";

fn edge() -> Value {
    let servers =
        "{port: {number: 80, protocol: HTTP}, hosts: ['*']}, {port: {number: 81, protocol: TCP}, hosts: ['*']}";
    istio("Gateway", "shop/edge", &format!("selector: {{istio: ingressgateway}}, servers: [{servers}]"))
}

fn pod() -> Value {
    file("security").pop().unwrap()
}

fn is_closed(conversion: &Conversion) -> bool {
    printed(conversion, "TrafficPolicy", "edge")["sourceRanges"]["denyDirect"] == json!(["0.0.0.0/0", "::/0"])
}

#[test]
fn a_gateway_without_pods_is_closed_by_a_policy_of_any_namespace_that_may_select_it() {
    for (spec, may_select) in [
        ("", true),
        (SELECTOR, true),
        ("selector: {matchLabels: {version: v1}}", true),
        ("selector: {matchLabels: {app: api}}", false),
    ] {
        let policy = istio("AuthorizationPolicy", "shop/nobody", spec);
        let conversion = in_shop(&[edge(), policy.clone()]);
        assert_eq!(is_closed(&conversion), may_select, "{spec}");
        assert_eq!(conversion.converted < conversion.read, may_select && spec != SELECTOR, "{spec}");
        assert!(!is_closed(&in_shop(&[edge(), policy, pod()])), "{spec}");
    }
}

#[test]
fn a_guessed_label_does_not_open_a_gateway() {
    let open = "selector: {matchLabels: {app: istio-ingressgateway}}, rules: [{}]";
    let open = istio("AuthorizationPolicy", "istio-system/open", open);
    assert!(is_closed(&in_shop(&[edge(), open, istio("AuthorizationPolicy", "istio-system/nobody", "")])));
}

#[test]
fn a_required_token_reaches_http_listeners_and_closes_the_others() {
    let users = format!("{SELECTOR}, jwtRules: [{{issuer: one, jwksUri: 'https://keys.test'}}]");
    let ann = format!("{SELECTOR}, rules: [{{from: [{{source: {{requestPrincipals: [one/ann]}}}}]}}]");
    let mut conversion = in_shop(&[
        edge(),
        istio("RequestAuthentication", "istio-system/users", &users),
        istio("AuthorizationPolicy", "istio-system/ann", &ann),
    ]);
    assert_eq!(conversion.converted, 3, "{:?}", conversion.remarks);

    let listeners = |conversion: &Conversion| {
        let state = planned(shop(), conversion).state;
        let entry = StateView::new(&state).config_entry(Kind::ApiGateway, "shop/edge").unwrap();
        weft_codec::json::value(&entry.value.document::<ApiGateway>().unwrap().listeners)
    };
    let nobody = weft_codec::json::value(&SourceRanges::nobody());
    let provider = json!({"Name": "istio-system-users-0", "VerifyClaims": [{"Path": ["sub"], "Value": "ann"}]});
    let written = listeners(&conversion);
    assert_eq!(written[0]["Override"]["JWT"]["Providers"], json!([provider]));
    assert_eq!(written[0]["SourceRanges"], Value::Null);
    assert_eq!(written[1]["SourceRanges"], nobody);

    // Neither of two requirements may be lost.
    let mut second = conversion.resources.iter().find(|resource| resource["kind"] == "TrafficPolicy").unwrap().clone();
    second["metadata"]["name"] = json!("second");
    conversion.resources.push(second);
    assert_eq!(listeners(&conversion)[0]["SourceRanges"], nobody);
    let plan = planned(shop(), &conversion);
    let of_policies = plan.updates.iter().filter(|update| update.resource.kind == "TrafficPolicy");
    let reasons: Vec<_> = of_policies.flat_map(|update| &update.faults).map(|fault| fault.reason).collect();
    assert_eq!(reasons, ["Conflicted", "Conflicted"]);

    conversion.resources.pop();
    conversion.resources.retain(|resource| resource["kind"] != "JWTProvider");
    assert_eq!(listeners(&conversion)[0]["SourceRanges"], nobody);
}

#[test]
fn clients_cannot_forge_the_headers_of_another_issuer() {
    let payload = "outputPayloadToHeader: x-user";
    let claim = "outputClaimToHeaders: [{claim: sub, header: X-User}]";
    let nothing = "audiences: [shop]";
    for (of_one, of_two, principals, is_forgeable) in [
        (nothing, payload, "one/ann", true),
        (nothing, claim, "one/ann", true),
        (nothing, claim, "one/ann, two/bob", true),
        (payload, claim, "one/ann", false),
        (claim, nothing, "one/ann", false),
    ] {
        let keys = "jwksUri: 'https://keys.test'";
        let users = format!("jwtRules: [{{issuer: one, {keys}, {of_one}}}, {{issuer: two, {keys}, {of_two}}}]");
        let allowed = format!("rules: [{{from: [{{source: {{requestPrincipals: [{principals}]}}}}]}}]");
        let conversion = in_shop(&[
            edge(),
            istio("RequestAuthentication", "istio-system/users", &users),
            istio("AuthorizationPolicy", "istio-system/allowed", &allowed),
        ]);
        let is_reported = conversion.remarks.iter().any(|remark| remark.message.contains("forge the header x-user"));
        assert_eq!(is_closed(&conversion), is_forgeable, "{users}, {principals}");
        assert_eq!(is_reported, is_forgeable, "{users}, {principals}");

        // A sidecar removes the headers of all providers that its intentions name.
        let intentions = printed(&conversion, "ServiceIntentions", "api").to_string();
        assert!(intentions.contains("istio-system-users-1"), "{intentions}");
    }
}
