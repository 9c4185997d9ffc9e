//! The pairs of the topology, the rulings about edges, and suggestions follow a call to its port and to its end.

use serde_json::{Value, json};
use weft_mesh::call::CallView;
use weft_mesh::{Mesh, Scope, Written, review};
use weft_model::catalog::Node;
use weft_model::config_entry::Kind;
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::registration::ServiceDefinition;
use weft_model::{Command, Timestamp};
use weft_policy::explain::{Question, answer};
use weft_policy::suggest;
use weft_policy::topology::{self, Verdict};
use weft_state::{State, StateView};

use crate::explain::{after, entry};

#[test]
fn a_named_http_port_decides_about_its_callers() {
    let ports = json!([{"Name": "main", "Port": 1, "Default": true}, {"Name": "rest", "Port": 2}]);
    let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]);
    let state = state(
        &[
            json!({"Name": "api", "Ports": ports, "Connect": {"SidecarService": {}}}),
            caller("web", &json!({"DestinationName": "api", "DestinationPort": "rest"})),
            caller("cron", &json!({"DestinationName": "api"})),
        ],
        &[
            json!({"Kind": "service-defaults", "Name": "api", "PortProtocols": {"rest": "http"}}),
            json!({"Kind": "service-intentions", "Name": "api", "Sources": [{"Name": "*", "Permissions": permissions}]}),
        ],
    );
    assert_eq!(pairs(&state), ["cron api Upstream Some(Deny) * → api", "web api Upstream None * → api"]);
    let view = StateView::new(&state);
    let calls = CallView::of(&mesh(), &view, None);
    let actions = ["web", "cron", "unknown"].map(|from| calls.ruling(&from.into(), &"api".into()).action);
    assert_eq!(actions, [None, Some(Action::Deny), None]);
    let notices =
        review(&mesh(), &view, &Written::Entry { kind: Kind::ServiceIntentions, name: "api".to_owned() }, &|_| true);
    assert!(notices.len() == 1 && notices[0].reason.contains("applies to the HTTP ports"), "{notices:?}");
}

#[test]
fn a_failover_target_decides_while_it_gets_the_calls() {
    let mut services = vec![caller("web", &json!({"DestinationName": "store"})), native("backup")];
    let entries = [
        json!({"Kind": "service-resolver", "Name": "store", "Failover": {"*": {"Service": "backup"}}}),
        json!({"Kind": "service-intentions", "Name": "store", "Sources": [
            {"Name": "web", "Action": "allow"}, {"Name": "cron", "Action": "allow"}]}),
        json!({"Kind": "service-intentions", "Name": "backup", "Sources": [{"Name": "*", "Action": "deny"}]}),
    ];
    let expected = [
        "cron store Intention Some(Deny) * → backup",
        "web backup Failover Some(Deny) * → backup",
        "web store Upstream Some(Deny) * → backup",
    ];
    assert_eq!(pairs(&state(&services, &entries)), expected);
    services.push(native("store"));
    let expected = [
        "cron store Intention Some(Allow) cron → store",
        "web backup Standby Some(Deny) * → backup",
        "web store Upstream Some(Allow) web → store",
    ];
    assert_eq!(pairs(&state(&services, &entries)), expected);
}

#[test]
fn a_refused_handshake_may_lead_to_the_failover_target() {
    let state = state(
        &[caller("web", &json!({"DestinationName": "store"})), native("backup"), native("store")],
        &[
            json!({"Kind": "service-resolver", "Name": "store", "Failover": {"*": {"Service": "backup"}}}),
            json!({"Kind": "service-intentions", "Name": "backup", "Sources": [{"Name": "web", "Action": "allow"}]}),
        ],
    );
    assert_eq!(pairs(&state), ["web backup Failover Some(Allow) web → backup", "web store Upstream None web → backup"]);
    let found = answer(&mesh(), &StateView::new(&state), Question::new(&"web".into(), &"store".into()));
    assert!(found.decision.is_none() && found.obstacle.is_some_and(|it| !it.is_certain && it.text.contains("eject")));
}

#[test]
fn only_the_routes_that_a_caller_can_take_count() {
    let services = [
        caller("web", &json!({"DestinationName": "api"})),
        caller("cron", &json!({"DestinationName": "api"})),
        caller("raw", &json!({"DestinationName": "api", "Config": {"protocol": "tcp"}})),
    ];
    let entries = [
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
        json!({"Kind": "service-router", "Name": "api", "Routes": [
            {"Match": {"HTTP": {"PathPrefix": "/b", "Callers": ["web", "raw"]}}, "Destination": {"Service": "bills"}}]}),
    ];
    let found = Vec::from_iter(
        pairs(&state(&services, &entries))
            .into_iter()
            .map(|text| text.replace(" Upstream Some(Deny) default policy", "")),
    );
    assert_eq!(found, ["cron api", "raw api", "web api", "web bills"]);
}

#[test]
fn a_grant_ends_by_the_clock() {
    let grant =
        json!({"Kind": "grant", "Name": "api.one", "From": "web", "To": "api", "Until": "1970-01-01T01:00:00Z"});
    let state = state(&[], &[grant]);
    let view = StateView::new(&state);
    let action = |now| CallView::of(&mesh(), &view, now).ruling(&"web".into(), &"api".into()).action.unwrap();
    let times = [None, Some(Timestamp(0)), Some(Timestamp(3_600_000_000_000))];
    assert_eq!(times.map(action), [Action::Allow, Action::Allow, Action::Deny]);
}

#[test]
fn no_suggestion_overrules_a_stored_rule() {
    let intentions =
        |name: &str, sources: Value| json!({"Kind": "service-intentions", "Name": name, "Sources": sources});
    let mut pay = intentions("pay", json!([{"Name": "cart", "Action": "allow"}]));
    pay["JWT"] = json!({"Providers": [{"Name": "okta"}]});
    let entries = [
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
        json!({"Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": {"Remote": {"URI": "https://okta.test/keys"}}}),
        intentions(
            "api",
            json!([
                {"Name": "cart", "Action": "allow"},
                {"Name": "cron", "Permissions": [{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}]},
                {"Name": "old", "Action": "deny", "Audit": true},
                {"Name": "web", "Peer": "east", "Action": "allow"},
            ]),
        ),
        intentions("db", json!([{"Name": "*", "Action": "deny"}])),
        pay,
        intentions("*", json!([{"Name": "guest", "Action": "deny"}])),
        json!({"Kind": "grant", "Name": "api.one", "From": "debug", "To": "api", "Until": "1970-01-01T01:00:00Z"}),
    ];
    let state = state(&[], &entries);
    let view = StateView::new(&state);
    let calls = CallView::of(&mesh(), &view, None);
    for (from, to, expected) in [
        ("web", "api", "Intention"),
        ("web", "new", "Intention"),
        ("web", "*", "wildcard"),
        ("cart", "api", "Nothing"),
        ("cron", "api", "permissions"),
        ("old", "api", "audit"),
        ("debug", "api", "grant"),
        ("guest", "api", "denies"),
        ("shop/web", "db", "denies"),
        ("web", "pay", "JWT"),
    ] {
        let need = suggest::need(&calls, &from.into(), &to.into());
        assert!(format!("{need:?}").contains(expected), "{from} {to}: {need:?}");
    }
}

fn pairs(state: &State) -> Vec<String> {
    let view = StateView::new(state);
    let pairs = topology::pairs(&mesh(), &CallView::of(&mesh(), &view, None));
    let shown = pairs.into_iter().map(|(pair, calls)| {
        let Verdict::Ruled(ruling) = calls.verdict else { panic!("{calls:?}") };
        format!("{} {} {:?} {:?} {ruling}", pair.from, pair.to, calls.reason, ruling.action)
    });
    shown.collect()
}

fn mesh() -> Mesh {
    let datacenter = "dc1".into();
    let default_policy = DefaultPolicy::Deny;
    Mesh::new(Scope { datacenter, default_policy, unsealer: None, dns_domains: Vec::new() })
}

fn caller(name: &str, upstream: &Value) -> Value {
    let mut upstream = upstream.clone();
    upstream["LocalBindPort"] = 9000.into();
    json!({"Name": name, "Port": 80, "Connect": {"SidecarService": {"Proxy": {"Upstreams": [upstream]}}}})
}

fn native(name: &str) -> Value {
    json!({"Name": name, "Port": 1, "Connect": {"Native": true}})
}

fn state(services: &[Value], entries: &[Value]) -> State {
    let node = Node { name: "n1".into(), address: "10.0.0.1".into(), datacenter: "dc1".into(), ..Node::default() };
    let registrations = services.iter().map(|service| {
        let definition: ServiceDefinition = serde_json::from_value(service.clone()).unwrap();
        Command::Register(Box::new(definition.into_registration(&node, (21000, 21255), true).unwrap()))
    });
    let commands = [Command::register_node(node.clone())].into_iter().chain(registrations);
    commands.chain(entries.iter().cloned().map(entry)).fold(State::default(), after)
}
