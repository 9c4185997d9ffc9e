//! The routes of API gateways and the status conditions follow from the config entries alone.

use serde_json::{Value, json};
use weft_mesh::call::Router;
use weft_mesh::gateway::{bind, conditions};
use weft_mesh::plan::GatewayPart;
use weft_mesh::{Mesh, Part, Scope};
use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::intention::DefaultPolicy;
use weft_model::{Command, Envelope, RequestId, Timestamp};
use weft_state::{State, StateView, apply};

use crate::support::{cluster, plan_of, register};

#[test]
fn a_route_is_bound_to_the_listeners_that_fit() {
    let state = state([
        http("any", "", &[]),
        http("inside", "", &["shop.example.com:443", "shop.other.test"]),
        http("outside", "", &["shop.other.test"]),
        http("chosen", "public", &[]),
    ]);
    assert_eq!(bound(&state), ["public: any inside chosen", "internal: any inside outside", "db: "]);
    assert_eq!(status(&state, Kind::HttpRoute, "outside"), ["Accepted True Accepted", "Bound True Bound"]);
}

#[test]
fn a_route_that_is_not_bound_says_why() {
    let with = |mut route: Value, field: &str, value: Value| {
        route[field] = value;
        route
    };
    let plain = || http("route", "", &[]);
    for (route, accepted, reason, message) in [
        (
            http("route", "public", &["a.test"]),
            "Accepted",
            "FailedToBind",
            "matches \"*.example.com\", the Hostname of the listener public",
        ),
        (http("route", "db", &[]), "Accepted", "FailedToBind", "the listener db has the protocol tcp"),
        (http("route", "nope", &[]), "Accepted", "FailedToBind", "no listener has the name \"nope\""),
        (with(plain(), "Parents", json!([{"Name": "gone"}])), "Accepted", "GatewayNotFound", "api-gateway gone"),
        (with(plain(), "Rules", json!([])), "NoUpstreamServicesTargeted", "FailedToBind", "no Services"),
        (
            with(plain(), "Rules", json!([{"Services": [{"Name": "db"}]}])),
            "InvalidDiscoveryChain",
            "FailedToBind",
            "db has the protocol tcp",
        ),
    ] {
        let state = state([route]);
        let view = StateView::new(&state);
        let found = conditions(&mesh(), &view, &view.config_entry(Kind::HttpRoute, "route").unwrap().value);
        assert_eq!((found[0].reason, found[1].reason, found[1].holds), (accepted, reason, false), "{found:?}");
        assert!(found[1].message.contains(message), "{found:?}");
        assert_eq!(bound(&state), ["public: ", "internal: ", "db: "]);
    }
}

#[test]
fn a_route_with_a_jwt_filter_stays_bound_when_it_is_not_accepted() {
    let mut route = http("admin", "internal", &[]);
    route["Rules"] = json!([{"Filters": {"JWT": {"Providers": [{"Name": "okta"}]}}, "Services": [{"Name": "db"}]}]);
    let state = state([route]);
    assert_eq!(status(&state, Kind::HttpRoute, "admin"), ["Accepted False InvalidDiscoveryChain", "Bound True Bound"]);
    assert_eq!(bound(&state)[1], "internal: admin");
}

#[test]
fn the_oldest_tcp_route_keeps_its_listener() {
    let tcp = |name: &str| json!({"Kind": "tcp-route", "Name": name, "Parents": [{"Name": "edge"}], "Services": [{"Name": "db"}]});
    let state = state([tcp("older"), tcp("newer")]);
    assert_eq!(bound(&state)[2], "db: older");
    assert_eq!(status(&state, Kind::TcpRoute, "older")[1], "Bound True Bound");
    assert_eq!(status(&state, Kind::TcpRoute, "newer")[1], "Bound False FailedToBind");
    assert_eq!(status(&state, Kind::ApiGateway, "edge")[4], "Conflicted True RouteConflict");
}

#[test]
fn a_gateway_is_accepted_once_its_certificates_exist() {
    let before = status(&state([]), Kind::ApiGateway, "edge");
    assert_eq!(before[..2], ["Accepted False InvalidCertificates", "ResolvedRefs False InvalidCertificateRef"]);
    let files = json!({"Kind": "file-system-certificate", "Name": "site", "Certificate": "/c", "PrivateKey": "/k"});
    let after = status(&state([files]), Kind::ApiGateway, "edge");
    assert_eq!(after[..3], ["Accepted True Accepted", "ResolvedRefs True ResolvedRefs", "Conflicted False NoConflict"]);
}

#[test]
fn a_tcp_listener_that_requires_a_jwt_is_closed() {
    let required = json!({"JWT": {"Providers": [{"Name": "okta"}]}});
    for (field, policy, is_closed) in
        [("Default", &json!({}), false), ("Default", &required, true), ("Override", &required, true)]
    {
        let listener = json!({"Name": "db", "Port": 5432, "Protocol": "tcp", field: policy});
        let mut state = cluster([
            json!({"Kind": "service-defaults", "Name": "db", "Protocol": "tcp"}),
            json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [listener]}),
            json!({"Kind": "tcp-route", "Name": "db", "Parents": [{"Name": "edge"}], "Services": [{"Name": "db"}]}),
        ]);
        register(&mut state, json!({"Kind": "api-gateway", "Name": "edge", "Port": 5432}));

        let plan = plan_of(&state, "edge");
        let is_listener =
            |part: &Part| matches!(part, Part::Gateway(part) if matches!(**part, GatewayPart::Listener(_)));
        let has_reason =
            plan.notices.iter().any(|notice| notice.reason.contains("a JWT policy needs the protocol http"));
        assert_eq!(plan.parts.iter().any(is_listener), !is_closed, "{listener}");
        assert_eq!(has_reason, is_closed, "{:?}", plan.notices);
    }
}

#[test]
fn a_host_is_served_by_the_table_with_the_closest_pattern() {
    let state = state([
        http("wide", "internal", &[]),
        http("longer", "internal", &["shop.b.test"]),
        http("exact", "internal", &["a.b.test"]),
    ]);
    let view = StateView::new(&state);
    let router = Router::new(&view);
    let tables = router.tables(router.gateway_calls().first().unwrap()).unwrap();

    for (host, expected) in [("a.b.test", "a.b.test"), ("shop.b.test", "shop.b.test"), ("c.test", "*")] {
        let serving = tables.iter().filter(|table| router.serves(&"edge".into(), table, host));
        let patterns = Vec::from_iter(serving.map(|table| table.listener.as_ref().unwrap().host.as_str()));
        assert_eq!(patterns.join(" "), expected, "{host}");
    }
}

fn http(name: &str, section: &str, hostnames: &[&str]) -> Value {
    json!({
        "Kind": "http-route", "Name": name, "Parents": [{"Name": "edge", "SectionName": section}], "Hostnames": hostnames,
        "Rules": [{"Services": [{"Name": "web"}]}],
    })
}

/// The gateway `edge` and the HTTP service `web`, and then these entries.
fn state(entries: impl IntoIterator<Item = Value>) -> State {
    let tls = json!({"Certificates": [{"Kind": "file-system-certificate", "Name": "site"}]});
    let gateway = json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [
        {"Name": "public", "Port": 443, "Protocol": "http", "Hostname": "*.example.com", "TLS": tls},
        {"Name": "internal", "Port": 80, "Protocol": "http"},
        {"Name": "db", "Port": 5432, "Protocol": "tcp"},
    ]});
    let web = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
    let mut state = State::default();
    for (index, document) in (1..).zip([gateway, web].into_iter().chain(entries)) {
        let entry = ConfigEntry::decode(document).unwrap();
        entry.validate().unwrap();
        let id = RequestId { origin: 1, sequence: index };
        let command = Command::ConfigUpsert { entry: entry.into(), cas: None };
        state = apply(&state, index, &Envelope::new(id, index, Timestamp(0), command)).state;
    }
    state
}

pub(crate) fn mesh() -> Mesh {
    Mesh::new(Scope {
        datacenter: "dc1".into(),
        default_policy: DefaultPolicy::Deny,
        unsealer: None,
        dns_domains: Vec::new(),
    })
}

/// Each listener of `edge` with its routes.
fn bound(state: &State) -> Vec<String> {
    let view = StateView::new(state);
    let entry = view.config_entry(Kind::ApiGateway, "edge").unwrap().value;
    let listeners = bind(&mesh(), &view, entry.document().unwrap()).into_iter().map(|bound| {
        let routes: Vec<_> = bound.routes.iter().map(|route| route.name()).collect();
        format!("{}: {}", bound.listener.name, routes.join(" "))
    });
    listeners.collect()
}

/// The type, status and reason of each condition of an entry.
fn status(state: &State, kind: Kind, name: &str) -> Vec<String> {
    let view = StateView::new(state);
    let found = conditions(&mesh(), &view, &view.config_entry(kind, name).unwrap().value);
    found.iter().map(|it| format!("{} {} {}", it.kind, if it.holds { "True" } else { "False" }, it.reason)).collect()
}
