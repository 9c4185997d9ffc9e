//! Workloads that share a service account, and those whose own calls are limited.

use serde_json::{Value, json};

use super::{deployment, in_shop, istio, options, printed, service, verdict};
use crate::istio::{Conversion, Severity, Verdict, convert};
use crate::prediction::{Outcome, without_cluster};
use crate::testing::items;

/// Two Deployments with the account `default`, and their Services.
fn shared() -> Vec<Value> {
    let objects = |name: &str| [deployment(&format!("shop/{name}"), ""), service("shop", name, &json!({"app": name}))];
    ["cart", "db"].into_iter().flat_map(objects).collect()
}

fn action(conversion: &Conversion, called: &str, caller: &str) -> Value {
    let sources = items(&printed(conversion, "ServiceIntentions", called)["sources"]);
    sources.iter().find(|source| source["name"] == caller).map_or(Value::Null, |source| source["action"].clone())
}

#[test]
fn workloads_with_different_policies_get_accounts_that_keep_their_identity() {
    let rules = "rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/default]}}]}]";
    let policy = istio("AuthorizationPolicy", "shop/db", &format!("selector: {{matchLabels: {{app: db}}}}, {rules}"));
    let conversion = in_shop(&[shared(), vec![policy]].concat());

    let commands: Vec<_> = conversion.patches.iter().filter_map(|patch| patch.command()).collect();
    let patch = r#"'{"spec":{"template":{"spec":{"serviceAccountName":"cart"}}}}'"#;
    assert_eq!(commands[0], format!("kubectl -n shop patch deployment cart --type merge -p {patch}"));
    assert_eq!(conversion.resources.iter().filter(|resource| resource["kind"] == "ServiceAccount").count(), 2);

    let [remark] = &conversion.remarks[..] else { panic!("{:?}", conversion.remarks) };
    assert_eq!(remark.severity, Severity::Narrower);
    assert!(commands.iter().all(|command| remark.message.contains(command)));

    assert!(printed(&conversion, "ServiceIntentions", "cart").is_null());
    assert_eq!(action(&conversion, "db", "cart"), "allow");
    assert_eq!(action(&conversion, "db", "*"), "deny");
    assert_eq!(action(&conversion, "default", "*"), "deny");
}

#[test]
fn the_prediction_assumes_the_patches_and_the_end_of_istios_proxies() {
    let rules = "rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/default]}}]}]";
    let mut input = shared();
    input.extend([
        istio("AuthorizationPolicy", "shop/db", &format!("selector: {{matchLabels: {{app: db}}}}, {rules}")),
        deployment("shop/hook", "metadata: {annotations: {sidecar.istio.io/inject: 'false'}}"),
        deployment("shop/entrance", "spec: {containers: [{name: istio-proxy}]}"),
    ]);
    let conversion = convert(input.clone(), &options()).unwrap();

    let predictions = without_cluster(conversion.objects_after_move(input, "shop"), "shop", "weft").unwrap();
    let outcomes = Vec::from_iter(predictions.iter().map(|line| (line.name.as_str(), line.outcome)));
    assert_eq!(outcomes, [("shop/cart", Outcome::Open), ("shop/db", Outcome::Works), ("shop/hook", Outcome::Open)]);
    assert!(predictions[2].details[0].contains("opt out"), "{predictions:?}");
}

#[test]
fn workloads_with_the_same_policies_keep_their_account() {
    let policy = istio("AuthorizationPolicy", "shop/own", "rules: [{from: [{source: {namespaces: [shop]}}]}]");
    assert_eq!(in_shop(&[shared(), vec![policy]].concat()).patches, []);
}

#[test]
fn a_new_account_does_not_take_a_name_that_a_policy_trusts() {
    let rules = "rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/cart]}}]}]";
    let policy = istio("AuthorizationPolicy", "shop/db", &format!("selector: {{matchLabels: {{app: db}}}}, {rules}"));
    let conversion = in_shop(&[shared(), vec![policy]].concat());

    assert_eq!(conversion.patches[0].account, "cart-2");
    assert_eq!(action(&conversion, "db", "cart-2"), Value::Null);
}

#[test]
fn the_default_account_allows_nobody_if_missing_pods_may_use_it() {
    let policy = istio("AuthorizationPolicy", "shop/operator", "selector: {matchLabels: {app: missing}}");
    let conversion = in_shop(&[shared(), vec![policy]].concat());

    assert_eq!(action(&conversion, "default", "*"), "deny");
    assert_eq!(printed(&conversion, "ServiceDefaults", "default")["mutualTLSMode"], "strict");
    assert_eq!(action(&conversion, "cart", "*"), "allow");
}

#[test]
fn http_rules_declare_the_protocol_of_the_only_port() {
    let mut objects = shared()[..2].to_vec();
    objects[1]["spec"]["ports"][0]["name"] = json!("web");
    let spec = "selector: {matchLabels: {app: cart}}, rules: [{to: [{operation: {methods: [GET]}}]}]";
    objects.push(istio("AuthorizationPolicy", "shop/readers", spec));
    let conversion = in_shop(&objects);

    assert_eq!(verdict(&conversion, "AuthorizationPolicy", "readers"), Verdict::Narrower);
    assert_eq!(printed(&conversion, "ServiceDefaults", "default")["protocol"], "http");
}

#[test]
fn an_assumed_protocol_does_not_open_the_port_to_plaintext() {
    let mut objects = shared()[..2].to_vec();
    objects[1]["spec"]["ports"][0]["name"] = json!("web");
    // The rule matches no HTTP request, but every connection with another protocol.
    let spec = "selector: {matchLabels: {app: cart}}, action: DENY, rules: [{to: [{operation: {notMethods: ['*']}}]}]";
    objects.push(istio("AuthorizationPolicy", "shop/only-http", spec));
    let conversion = in_shop(&objects);

    assert_eq!(printed(&conversion, "ServiceDefaults", "default")["mutualTLSMode"], "strict");
    assert!(printed(&conversion, "NetworkIntentions", "default").is_null());
}

#[test]
fn registry_only_denies_the_hosts_that_a_sidecar_does_not_list() {
    let spec = "workloadSelector: {labels: {app: cart}}, outboundTrafficPolicy: {mode: REGISTRY_ONLY}, \
                egress: [{hosts: [./db.shop.svc.cluster.local, '*/pay.test']}]";
    let entry = istio("ServiceEntry", "shop/hosts", "hosts: [pay.test, ads.test], ports: [{number: 443}]");
    let conversion = in_shop(&[shared(), vec![istio("Sidecar", "shop/cart", spec), entry]].concat());

    assert_eq!(verdict(&conversion, "Sidecar", "cart"), Verdict::Narrower);
    for account in ["cart", "default"] {
        assert_eq!(printed(&conversion, "ServiceDefaults", account)["outside"], "deny");
        assert_eq!(action(&conversion, "api", account), "deny");
        assert_eq!(action(&conversion, "egress-ads", account), "deny");
    }
    assert_eq!(printed(&conversion, "ServiceDefaults", "db")["outside"], Value::Null);
    assert_eq!(action(&conversion, "db", "cart"), Value::Null);
    assert_eq!(action(&conversion, "egress-pay", "cart"), Value::Null);
}
