//! The cases in `testdata/routes`, which are modelled on the conformance suite of the Gateway API.
//!
//! A case has `objects` besides those of [`around`], the `entries` of others, the `status` of objects, and `requests`. A
//! request is `METHOD URL [HEADER=VALUE…] [sni=NAME | from SERVICE]`: without `from`, it goes to the Gateway `edge`, or to
//! that of the IngressClass `weft`. The status of an Ingress is its problems.

mod ingress_nginx;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use weft_mesh::request::Request;
use weft_mesh::routing::{Action, Criteria, Respond, Route, Routing, decide};
use weft_model::config_entry::{ApiGateway, Kind, SourceRanges, Split, TcpRoute, source_network};
use weft_state::StateView;

use super::Certificates;
use super::certificates::Needed;
use super::hostnames::{covers, specificity};
use crate::config::Update;
use crate::config::tests::{Planned, namespace, outcomes, service};
use crate::kubernetes::Key;
use crate::kubernetes::resource::{CONFIG_MAP, INGRESS, SECRET};
use crate::lenient;
use crate::names::GATEWAY_CONTROLLER;
use crate::testing::{documents, items, object, pod, text};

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
        object(&json!({"data": {"tls.crt": chain, "tls.key": key, "ca.crt": chain}}).to_string())
    };
    let valid = secret(&signing_key.serialize_pem());
    let other_key = secret(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem());
    let saved = format!("\u{feff}{}", cert.pem().replace('\n', "\r\n"));
    let authority = crate::kubernetes::Object { data: [("ca.crt".to_owned(), saved)].into(), ..Default::default() };

    let mut certificates = Certificates::new();
    for (resource, namespace, name, is_authority, object) in [
        (SECRET, "shop", "site", false, &valid),
        (SECRET, "other", "site", false, &valid),
        (SECRET, "shop", "broken", false, &other_key),
        (SECRET, "shop", "clients", true, &valid),
        (CONFIG_MAP, "shop", "ca", true, &authority),
    ] {
        certificates.add(Needed { resource, key: Key::new(namespace, name), is_authority }, Ok(object));
    }
    certificates
}

/// The reasons of all conditions that are not as usual, by parent or listener; `ok` if there are none.
fn summary(update: &Update) -> String {
    if update.resource == INGRESS {
        return update.faults.iter().map(|fault| fault.message.as_str()).collect::<Vec<_>>().join("; ");
    }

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
        .chain(items(&update.status["ancestors"]).iter().map(unusual))
        .chain(listeners)
        .collect::<Vec<_>>()
        .join("; ")
}

/// The answer of the Gateway `edge`, or the services and weights for a connection.
fn of_gateway(planned: &Planned, request: &Request, server_name: &str) -> Option<String> {
    let view = StateView::new(&planned.state);
    let port = request.authority.split_once(':').map_or("80", |it| it.1);
    let gateway =
        ["edge", "weft-ingress"].into_iter().find_map(|name| view.config_entry(Kind::ApiGateway, name))?.value;
    let listeners = gateway.document::<ApiGateway>()?.listeners.iter();
    let listeners = listeners.filter(|it| it.port.to_string() == port && covers(&it.tls.server_name, server_name));
    let listener = listeners.min_by_key(|it| specificity(&it.tls.server_name))?;
    let name = listener.name.replace("port-", "k8s_dc1_shop_edge_");
    if let Some(entry) = view.config_entry(Kind::TcpRoute, &name) {
        let services = entry.value.document::<TcpRoute>()?.services.iter().map(|service| {
            let name = service.name.split(['_', '-']).find(|part| !["k8s", "dc1", "shop"].contains(part));
            format!("{}*{}", name.unwrap(), service.weight)
        });
        return Some(services.collect::<Vec<_>>().join(" "));
    }
    let hosts = planned.virtual_hosts(gateway.name(), listener)?;
    let host = request.authority.split(':').next()?;
    let domains = hosts.iter().flat_map(|it| it.domains.iter().map(move |domain| (domain, it)));
    let (_, found) =
        domains.filter(|(domain, _)| covers(domain, host)).min_by_key(|(domain, _)| specificity(domain))?;
    let routes = found.groups.iter().flat_map(|group| group.routes.clone());
    // Proxies answer 404 if no route matches.
    let action = Action::Respond(Respond { status: 404, body: String::new(), headers: Vec::new() });
    let unmatched = Route { name: String::new(), criteria: Criteria::any(), callers: Vec::new(), action };
    let routing = Routing { routes: routes.chain([unmatched]).collect(), ..Routing::default() };

    let taken = decide(&routing, request, 0)?.route;
    let group = found.groups.iter().find(|group| group.routes.contains(taken));
    let mut lists = listener.source_ranges.clone().into_iter().chain(group.and_then(|group| group.sources.ranges()));
    let is_ambiguous = request.path.contains(';') && group.is_some_and(|group| found.condition(group).is_some());
    if is_ambiguous || !lists.all(|ranges| admits(&ranges, request)) {
        return Some("403".to_owned());
    }

    let mut remarks = Vec::new();
    if let Action::Forward(forward) = &taken.action {
        remarks.extend(forward.hash.first().map(|policy| format!("by {:?}", policy.hashed)));
        if forward.legs.iter().any(|leg| leg.target.service.as_str().contains("_tls-")) {
            return Some("TLS".to_owned());
        }
    }
    if let Some(group) = group {
        remarks.extend(group.body_limit.map(|bytes| format!("up to {bytes}")));
        remarks.extend(
            group
                .client_limit
                .iter()
                .map(|limit| format!("{}/{}s+{}", limit.requests, limit.period_seconds, limit.burst)),
        );
        remarks.extend(group.authorizer.as_ref().map(|authorizer| {
            let check =
                authorizer.http.as_ref().map(|check| format!("{}{} {}", check.host, check.path, check.sign_in_url));
            format!("after {} {}", authorizer.cluster.target.service, check.as_deref().unwrap_or("gRPC").trim_end())
        }));
    }
    let tls = &listener.tls;
    if gateway.name() == "weft-ingress" && !tls.client_ca_certificates.is_empty() {
        remarks.push("with a certificate".to_owned());
    }
    remarks.extend([tls.min_version.clone(), tls.cipher_suites.join(",")].into_iter().filter(|text| !text.is_empty()));
    Some([vec![with_faults(routing.routes.clone(), request)], remarks].concat().join(" "))
}

/// Whether the address in the request's header `client` passes the lists.
fn admits(ranges: &SourceRanges, request: &Request) -> bool {
    let header = request.headers.iter().find(|(name, _)| name == "client");
    let client = header.map_or("203.0.113.1".into(), |(_, value)| String::from_utf8_lossy(value));
    let has = |list: &[String]| list.iter().any(|item| source_network(item).unwrap().contains(client.parse().unwrap()));
    (ranges.allow.is_empty() || has(&ranges.allow)) && !has(&ranges.deny)
}

/// The status of an injected error, or else the outcomes of the request.
fn with_faults(routes: Vec<Route>, request: &Request) -> String {
    let routing = Routing { routes, ..Routing::default() };
    if let Action::Forward(forward) = &decide(&routing, request, 0).unwrap().route.action
        && let Some((status, _)) = forward.fault.and_then(|fault| fault.abort)
    {
        return format!("abort {status}");
    }
    outcomes(routing.routes, request)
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
    let found = match (caller, authority.split_once('.').unwrap_or((authority, "shop"))) {
        (Some(caller), (name, namespace)) => {
            planned.routes_to(&Key::new(namespace, name), caller).map(|routes| with_faults(routes, &request))
        }
        (None, _) => of_gateway(planned, &request, line.split_once(" sni=").map_or("", |it| it.1)),
    };
    found.unwrap_or_else(|| "closed".to_owned())
}

fn differences(mut case: Case) -> Vec<String> {
    for object in &mut case.objects {
        let key = text(&object["name"])
            .split_once('/')
            .map_or_else(|| Key::new("shop", text(&object["name"])), |(namespace, name)| Key::new(namespace, name));
        object["metadata"] =
            json!({"namespace": key.namespace, "name": key.name, "annotations": object["annotations"]});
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
fn connections_and_tls_follow_the_specification() {
    check(include_str!("../../testdata/routes/tls.yaml"));
}

#[test]
fn traffic_policies_apply_or_fail_closed() {
    check(include_str!("../../testdata/routes/policies.yaml"));
}

#[test]
fn ingresses_are_served_or_fail_closed() {
    check(include_str!("../../testdata/routes/ingress.yaml"));
}

#[test]
fn policies_of_routes_apply_or_fail_closed() {
    check(include_str!("../../testdata/routes/route_policies.yaml"));
}

#[test]
fn a_class_has_its_features_and_a_finalizer_while_it_is_used() {
    let gateway = documents("{kind: Gateway, metadata: {name: edge, namespace: shop}, spec: {gatewayClassName: weft}}");
    for (gateways, finalizers) in [(gateway, 1), (Vec::new(), 0)] {
        let planned = Planned::of([around(), gateways].concat(), &[], &Certificates::new());
        let class = planned.updates.iter().find(|update| update.object.name() == "weft").unwrap();
        assert_eq!(class.finalizers.as_ref().unwrap().len(), finalizers);
        let features: Vec<_> = items(&class.status["supportedFeatures"]).iter().map(|it| text(&it["name"])).collect();
        assert!(features.is_sorted() && features.contains(&"TLSRoute"));
    }
}

#[test]
fn a_redirect_has_the_response_headers_of_its_rule() {
    let rule = "filters: [{type: RequestRedirect}, {type: ResponseHeaderModifier, responseHeaderModifier:
        {set: [{name: A, value: b}], add: [{name: a, value: c}, {name: d, value: e}]}}]";
    let redirect = super::rule::Filters::of_rule(&lenient::decode(&documents(rule)[0])).unwrap().redirect.unwrap();
    assert_eq!(json!(redirect.headers), json!({"a": "b,c", "d": "e"}));
}

#[test]
fn timeouts_retries_and_headers_become_fields_of_the_destination() {
    let fields =
        |rule: &str| json!(super::rule::Filters::of_rule(&lenient::decode(&documents(rule)[0])).unwrap().destination);
    assert_eq!(fields("timeouts: {request: 2s}"), json!({"RequestTimeout": "2s"}));
    assert_eq!(fields("timeouts: {request: 0s}"), json!({"NoTimeout": true}));
    assert_eq!(fields("timeouts: {request: 0s, backendRequest: 1s}"), json!({"RequestTimeout": "1s"}));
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

#[test]
fn the_weights_of_a_splitter_add_up() {
    for weights in [&[1.0, 1.0, 1.0][..], &[0.0, 7.0], &[1.0, 1e6, 3.0, 999.0], &[1.0; 16]] {
        let split = |(number, weight): (usize, &f64)| Split {
            service: format!("s{number}"),
            weight: *weight,
            ..Split::default()
        };
        let mut splitter = super::backends::splitter(weights.iter().enumerate().map(split).collect());
        splitter.name = "split".to_owned();
        crate::config::kinds::check(&splitter.into()).unwrap();
    }
}

#[test]
fn a_namespace_with_too_many_hosts_leaves_room_and_gets_errors() {
    let requests =
        json!({"GET h399.test/": 404, "GET h400.test/": 503, "GET any.test/": "far", "GET late.test/": "far"});
    assert_eq!(with_many_hosts(401, ("other/first", "far"), &requests), Vec::<String>::new());
}

#[test]
fn a_host_beyond_all_limits_closes_the_default_backend_of_any_namespace() {
    let requests = json!({"GET h799.test/": 503, "GET h800.test/": 500, "GET late.test/": "far"});
    for default in [("shop/first", "web"), ("other/first", "far")] {
        assert_eq!(with_many_hosts(800, default, &requests), Vec::<String>::new());
    }
}

/// Checks requests to a class with a default backend, `count` hosts of `shop`, and a later host of `other`.
fn with_many_hosts(count: usize, (name, service): (&str, &str), requests: &Value) -> Vec<String> {
    let rules: Vec<_> = (1..=count).map(|number| json!({"host": format!("h{number:03}.test")})).collect();
    let backend = |name: &str| json!({"service": {"name": name, "port": {"name": "http"}}});
    let objects = json!([
        {"kind": "Namespace", "name": "/weft"},
        {"kind": "IngressClass", "name": "/weft", "spec": {"controller": crate::names::INGRESS_CONTROLLER}},
        {"kind": "Ingress", "name": name, "spec": {"ingressClassName": "weft", "defaultBackend": backend(service)}},
        {"kind": "Ingress", "name": "many", "spec": {"ingressClassName": "weft", "rules": rules}},
        {
            "kind": "Ingress", "name": "other/late",
            "spec": {"ingressClassName": "weft", "rules": [{"host": "late.test"}], "defaultBackend": backend("far")},
        },
    ]);
    let case = json!({"name": name, "objects": objects, "status": {"late": ""}, "requests": requests});
    differences(serde_json::from_value(case).unwrap())
}
