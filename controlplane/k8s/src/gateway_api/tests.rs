//! The cases in `testdata/routes`, which are modelled on the conformance suite of the Gateway API.
//!
//! A case has `objects` besides those of [`around`], the `entries` of others, the `status` of objects, and `requests`. A
//! request is `METHOD URL [HEADER=VALUE…] [from SERVICE]`: without `from`, it goes to the Gateway `edge`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use weft_mesh::request::Request;
use weft_mesh::routing::Route;
use weft_model::config_entry::{HttpRoute, Kind};
use weft_state::StateView;

use super::Certificates;
use crate::config::Update;
use crate::config::tests::{Planned, namespace, outcomes, service};
use crate::kubernetes::{Key, items, text};
use crate::names::GATEWAY_CONTROLLER;
use crate::testing::{documents, object, pod};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    name: String,
    objects: Vec<Value>,
    #[serde(default)]
    entries: Vec<Value>,
    #[serde(default)]
    status: BTreeMap<String, String>,
    #[serde(default)]
    requests: BTreeMap<String, Value>,
}

/// The namespace `shop` has `web`, `cart`, `mail`, and `api` with the Services `api`, `v1` and `v2`. `other` has `far`.
fn around() -> Vec<Value> {
    let class =
        json!({"kind": "GatewayClass", "metadata": {"name": "weft"}, "spec": {"controllerName": GATEWAY_CONTROLLER}});
    let mut objects = vec![
        class,
        namespace("shop"),
        namespace("other"),
        json!({"kind": "Namespace", "metadata": {"name": "outside"}}),
    ];
    for (namespace, name) in [("shop", "web"), ("shop", "cart"), ("shop", "mail"), ("other", "far")] {
        objects.extend([
            pod(namespace, name, name, &json!({"app": name})),
            service(namespace, name, &json!({"app": name})),
        ]);
    }
    for version in ["v1", "v2"] {
        objects.extend([
            pod("shop", version, "api", &json!({"app": "api", "version": version})),
            service("shop", version, &json!({"version": version})),
        ]);
    }
    objects.extend([
        service("shop", "api", &json!({"app": "api"})),
        service("outside", "plain", &json!({"app": "plain"})),
    ]);
    objects
}

fn certificates() -> Certificates {
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap();
    let secret = |key: &str| {
        let [chain, key] = [cert.pem().as_str(), key]
            .map(|pem| base64::Engine::encode(&base64::engine::general_purpose::STANDARD, pem));
        super::listeners::certificate(&object(&json!({"data": {"tls.crt": chain, "tls.key": key}}).to_string()))
    };
    let (valid, other_key) =
        (secret(&signing_key.serialize_pem()), secret(&rcgen::KeyPair::generate().unwrap().serialize_pem()));
    [
        (Key::new("shop", "site"), valid.clone()),
        (Key::new("other", "site"), valid),
        (Key::new("shop", "broken"), other_key),
    ]
    .into()
}

/// The reasons of all conditions that are not as usual, by parent or listener; `ok` if there are none.
fn summary(update: &Update) -> String {
    let unusual = |part: &Value| {
        let is_usual = |it: &&Value| {
            it["type"] == it["reason"] || ["NoConflicts", "AddressNotAssigned"].contains(&text(&it["reason"]))
        };
        let reasons: Vec<_> = items(&part["conditions"])
            .iter()
            .filter(|it| !is_usual(it))
            .map(|it| format!("{}={}", text(&it["type"]), text(&it["reason"])))
            .collect();
        if reasons.is_empty() { "ok".to_owned() } else { reasons.join(" ") }
    };
    let listeners = items(&update.status["listeners"])
        .iter()
        .map(|it| format!("{}({}) {}", text(&it["name"]), it["attachedRoutes"], unusual(it)));
    let own = update.status["conditions"].is_array().then(|| unusual(&update.status));
    own.into_iter()
        .chain(items(&update.status["parents"]).iter().map(unusual))
        .chain(listeners)
        .collect::<Vec<_>>()
        .join("; ")
}

/// The routes of a port of the Gateway `edge`, as its Envoy gets them.
fn of_gateway(planned: &Planned, port: &str) -> Option<Vec<Route>> {
    let entry =
        StateView::new(&planned.state).config_entry(Kind::HttpRoute, &format!("k8s_dc1_shop_edge_{port}"))?.value;
    let routers = entry.document::<HttpRoute>()?.rules.iter().map(|rule| planned.routes(&rule.services[0].name));
    Some(routers.flat_map(|routes| routes[..routes.len() - 1].to_vec()).collect())
}

fn answer(planned: &Planned, line: &str) -> String {
    let (line, caller) = line.split_once(" from ").map_or((line, None), |(line, caller)| (line, Some(caller)));
    let [method, url, headers @ ..] = &line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
    let (authority, path) = url.split_at(url.find('/').unwrap());
    let headers = headers
        .iter()
        .map(|header| header.split_once('=').unwrap())
        .map(|(name, value)| (name.to_owned(), value.into()))
        .collect();
    let request = Request {
        method: (*method).to_owned(),
        path: path.to_owned(),
        authority: authority.to_owned(),
        headers,
        ..Request::default()
    };
    let routes = match (caller, authority.split_once('.').unwrap_or((authority, "shop"))) {
        (Some(caller), (name, namespace)) => planned.routes_to(&Key::new(namespace, name), caller),
        (None, _) => of_gateway(planned, authority.split_once(':').map_or("80", |(_, port)| port)),
    };
    routes.map_or_else(|| "closed".to_owned(), |routes| outcomes(routes, &request))
}

fn differences(mut case: Case) -> Vec<String> {
    for object in &mut case.objects {
        let key = text(&object["name"])
            .split_once('/')
            .map_or_else(|| Key::new("shop", text(&object["name"])), |(namespace, name)| Key::new(namespace, name));
        object["metadata"] = json!({"namespace": key.namespace, "name": key.name});
        if object["kind"] == "Gateway" && object["spec"]["gatewayClassName"].is_null() {
            object["spec"]["gatewayClassName"] = json!("weft");
        }
    }
    let planned = Planned::of([around(), case.objects].concat(), &case.entries, &certificates());
    let status = |name: &str| {
        planned.updates.iter().find(|update| update.object.name() == name).map(summary).unwrap_or_default()
    };
    let of_status = case.status.iter().map(|(name, wanted)| (name, wanted.clone(), status(name)));
    let of_requests = case.requests.iter().map(|(line, wanted)| {
        (line, wanted.as_str().map_or_else(|| wanted.to_string(), str::to_owned), answer(&planned, line))
    });
    let wrong = of_status.chain(of_requests).filter(|(_, wanted, found)| wanted != found);
    wrong.map(|(what, wanted, found)| format!("{}: {what}: expected {wanted:?}, found {found:?}", case.name)).collect()
}

fn check(cases: &str) {
    let cases = documents(cases).into_iter().map(|case| serde_json::from_value::<Case>(case).unwrap());
    let differences: Vec<_> = cases.flat_map(differences).collect();
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

#[test]
fn routes_of_services_decide_as_the_specification_says() {
    check(include_str!("../../testdata/routes/mesh.yaml"));
}

#[test]
fn routes_of_gateways_decide_as_the_specification_says() {
    check(include_str!("../../testdata/routes/gateway.yaml"));
}

#[test]
fn timeouts_retries_and_headers_become_fields_of_the_destination() {
    let fields = |rule: &str| Value::from(super::rule::Filters::of_rule(&documents(rule)[0]).unwrap().destination);
    assert_eq!(fields("timeouts: {request: 2s}"), json!({"RequestTimeout": "2s"}));
    assert_eq!(fields("timeouts: {request: 0s}"), json!({"NoTimeout": true}));
    assert_eq!(
        fields("timeouts: {request: 0s, backendRequest: 1s}"),
        json!({"NoTimeout": false, "RequestTimeout": "1s"})
    );
    assert_eq!(
        fields("{timeouts: {request: 9s, backendRequest: 1s}, retry: {attempts: 3, codes: [503], backoff: 10ms}}"),
        json!({"RequestTimeout": "9s", "PerTryTimeout": "1s", "NumRetries": 3, "RetryOnStatusCodes": [503], "RetryOnConnectFailure": true, "RetryBackOff": {"Base": "10ms"}})
    );
    assert_eq!(
        fields(
            "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: a, value: 5%}], add: [{name: b, value: c}], remove: [d]}}]"
        ),
        json!({"RequestHeaders": {"Add": {"b": "c"}, "Set": {"a": "5%%"}, "Remove": ["d"]}})
    );
}
