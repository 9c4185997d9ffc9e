//! `weft explain` names the rule, the route and the instances that a call gets.

use serde_json::{Value, json};
use weft_mesh::authz::{ListedRule, RuleId, Terms, Verdict, verdict};
use weft_mesh::request::Request;
use weft_mesh::{Mesh, Scope};
use weft_model::catalog::Node;
use weft_model::config_entry::{ConfigEntry, Protocol};
use weft_model::intention::{self, DefaultPolicy};
use weft_model::registration::ServiceDefinition;
use weft_model::{Command, Envelope, RequestId, Timestamp};
use weft_policy::explain::{Action, Explanation, Leg, Question, answer};
use weft_state::{State, StateView, apply};

#[test]
fn a_request_is_explained_by_the_rule_the_skipped_routes_and_the_leg() {
    let state = shop();
    let get = request("GET", "/");
    let beta = Request { headers: vec![("x-beta".into(), b"yes".to_vec())], ..get.clone() };
    let both = &["path /old*", "header x-beta: yes"][..];
    for (request, rule, skipped, leg) in [
        (get, "allow GET /*", both, "payments v1 1/2 /"),
        (beta, "allow GET /*", &both[..1], "payments v2 1/1 /"),
        (request("POST", "/admin/x"), "deny POST /admin/*", both, "payments v1 1/2 /admin/x"),
        // The route removes the prefix before the intentions apply.
        (request("POST", "/old/admin/x?y"), "deny POST /admin/*", &both[..0], "payments v1 1/2 /admin/x?y"),
        (request("PUT", "/"), "deny requests that no permission matches", both, "payments v1 1/2 /"),
    ] {
        let found = explained(&state, "web", "payments", Some(&request));
        assert_eq!(text(&found), Some(rule), "{request:?}");
        let routes = found.routes.as_ref().unwrap();
        let unmet: Vec<_> = routes.iter().filter_map(|route| route.action.as_ref().err()).collect();
        assert_eq!(unmet, skipped, "{request:?}");
        assert_eq!(legs(&found), [leg], "{request:?}");
        assert!(found.rules.is_empty(), "{request:?}");
    }
}

#[test]
fn a_route_to_another_service_is_decided_by_its_intentions() {
    let router = json!({"Kind": "service-router", "Name": "payments", "Routes": [
        {"Match": {"HTTP": {"PathPrefix": "/bills"}}, "Destination": {"Service": "billing"}},
        {"Match": {"HTTP": {"PathPrefix": "/gone"}}, "Respond": {"Status": 410}},
    ]});
    let state = after(shop(), entry(router));
    let decided = |path: &str| {
        let found = explained(&state, "web", "payments", Some(&request("GET", path)));
        found.decision.map(|decision| (decision.service.to_string(), decision.rule.verdict.action))
    };
    assert_eq!(decided("/bills"), Some(("billing".to_owned(), intention::Action::Deny)));
    assert_eq!(decided("/other"), Some(("payments".to_owned(), intention::Action::Allow)));
    assert_eq!(decided("/gone"), None, "the caller's proxy answers");
    let all = explained(&state, "web", "payments", None);
    assert_eq!(all.decision, None);
}

#[test]
fn without_a_request_all_rules_and_routes_are_listed() {
    let state = shop();
    let found = explained(&state, "web", "payments", None);
    let rules: Vec<_> = found.rules.iter().map(|rule| rule.text.as_str()).collect();
    assert_eq!(rules, ["deny POST /admin/*", "allow GET /*", "deny requests that no permission matches"]);
    let routes = found.routes.as_ref().unwrap();
    let names: Vec<_> = routes.iter().map(|route| (route.position, route.name.as_str())).collect();
    assert_eq!(names, [(0, "payments[0]"), (1, "beta"), (2, "payments[default]")]);
    assert_eq!(found.decision, None, "it depends on the request");
    for (from, to, rule) in [
        ("other", "payments", "deny: only web may pay"),
        ("web", "billing", "deny calls that no intention matches"),
        ("web", "db", "deny all calls: permissions need an HTTP protocol, but the service uses tcp"),
    ] {
        assert_eq!(text(&explained(&state, from, to, None)), Some(rule), "{from} => {to}");
    }
}

#[test]
fn sidecars_with_the_upstream_are_counted() {
    let state = shop();
    for (from, to, wanted) in [("web", "payments", (1, 1)), ("web", "billing", (1, 0)), ("payments", "web", (0, 0))] {
        let found = explained(&state, from, to, None).upstream;
        assert_eq!((found.sidecars, found.configured), wanted, "{from} => {to}");
    }
}

#[test]
fn a_verdict_names_the_first_permission_that_matches() {
    let state = shop();
    let intentions = weft_mesh::call::Guard::stored(&StateView::new(&state), &"payments".into());
    let by = |source: &str, permission: Option<usize>| {
        Some(RuleId { source: source.into(), destination: "payments".into(), permission, grant: None })
    };
    let allow = intention::Action::Allow;
    let deny = intention::Action::Deny;
    for (protocol, source, request, wanted) in [
        (Protocol::Http, "web", Some(request("POST", "/admin/x")), Verdict { action: deny, by: by("web", Some(0)) }),
        (Protocol::Http, "web", Some(request("GET", "/admin/x")), Verdict { action: allow, by: by("web", Some(1)) }),
        (Protocol::Http, "web", Some(request("PUT", "/")), Verdict { action: deny, by: None }),
        (Protocol::Http, "web", None, Verdict { action: deny, by: by("web", None) }),
        (Protocol::Tcp, "web", Some(request("GET", "/")), Verdict { action: deny, by: by("web", None) }),
        (Protocol::Http, "other", Some(request("GET", "/")), Verdict { action: deny, by: by("*", None) }),
    ] {
        let terms = Terms { default: DefaultPolicy::Deny, protocol, guard_paths: true };
        assert_eq!(verdict(&intentions, terms, &source.into(), request.as_ref()), wanted, "{source} {request:?}");
    }
}

fn request(method: &str, path: &str) -> Request {
    Request { method: method.into(), path: path.into(), ..Request::default() }
}

fn explained(state: &State, from: &str, to: &str, request: Option<&Request>) -> Explanation {
    let mesh = Mesh::new(Scope {
        datacenter: "dc1".into(),
        default_policy: DefaultPolicy::Deny,
        unsealer: None,
        dns_domains: Vec::new(),
    });
    answer(&mesh, &StateView::new(state), Question { request, ..Question::new(&from.into(), &to.into()) })
}

/// The text of the rule that decides.
fn text(explanation: &Explanation) -> Option<&str> {
    let rule: Option<&ListedRule> = explanation.decision.as_ref().map(|decision| &decision.rule);
    rule.map(|rule| rule.text.as_str())
}

/// The legs of the routes that are taken: service, subset, healthy instances and path.
fn legs(explanation: &Explanation) -> Vec<String> {
    let shown = |leg: &Leg| {
        let (target, count) = &leg.targets[0];
        let path = leg.call.request.clone().unwrap_or_default().path;
        format!("{} {} {}/{} {path}", target.service, target.subset, count.healthy, count.all)
    };
    let mut found = Vec::new();
    for route in explanation.routes.as_ref().unwrap() {
        if let Ok(Action::Forward { legs, .. }) = &route.action {
            found.extend(legs.iter().map(shown));
        }
    }
    found
}

/// The service `web` with its sidecar, the services that it calls, and their config entries.
fn shop() -> State {
    let native = |id: &str, name: &str, version: &str, status: &str| {
        json!({"ID": id, "Name": name, "Port": 1, "Meta": {"version": version}, "Connect": {"Native": true},
               "Check": {"TTL": "1h", "Status": status}})
    };
    let upstreams = json!([{"DestinationName": "payments", "LocalBindPort": 9000}]);
    let services = [
        json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Proxy": {"Upstreams": upstreams}}}}),
        native("p1", "payments", "1", "passing"),
        native("p2", "payments", "1", "critical"),
        native("p3", "payments", "2", "passing"),
        native("b1", "billing", "1", "passing"),
    ];
    let node = Node { name: "n1".into(), address: "10.0.0.1".into(), datacenter: "dc1".into(), ..Node::default() };
    let mut state = after(State::default(), Command::register_node(node.clone()));
    for service in services {
        let definition: ServiceDefinition = serde_json::from_value(service).unwrap();
        let registration = definition.into_registration(&node, (21000, 21255), true).unwrap();
        state = after(state, Command::Register(Box::new(registration)));
    }
    let permissions = json!([
        {"Action": "deny", "HTTP": {"PathPrefix": "/admin/", "Methods": ["POST"]}},
        {"Action": "allow", "HTTP": {"PathPrefix": "/", "Methods": ["GET"]}},
    ]);
    for document in [
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
        json!({"Kind": "service-defaults", "Name": "db", "Protocol": "tcp"}),
        json!({"Kind": "service-resolver", "Name": "payments", "DefaultSubset": "v1", "Subsets": {
            "v1": {"Filter": "Service.Meta.version == 1"}, "v2": {"Filter": "Service.Meta.version == 2"}}}),
        json!({"Kind": "service-router", "Name": "payments", "Routes": [
            {"Match": {"HTTP": {"PathPrefix": "/old"}}, "Destination": {"PrefixRewrite": "/"}},
            {"Name": "beta", "Match": {"HTTP": {"Header": [{"Name": "x-beta", "Exact": "yes"}]}},
             "Destination": {"ServiceSubset": "v2"}},
        ]}),
        json!({"Kind": "service-intentions", "Name": "payments", "Sources": [
            {"Name": "web", "Permissions": permissions},
            {"Name": "*", "Action": "deny", "Description": "only web may pay"}]}),
        json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Permissions": permissions}]}),
    ] {
        state = after(state, entry(document));
    }
    state
}

pub(crate) fn entry(document: Value) -> Command {
    let entry = ConfigEntry::decode(document).unwrap();
    entry.validate().unwrap();
    Command::ConfigUpsert { entry: Box::new(entry), cas: None }
}

pub(crate) fn after(state: State, command: Command) -> State {
    let index = state.index() + 1;
    let id = RequestId { origin: 1, sequence: index };
    apply(&state, index, &Envelope::new(id, index, Timestamp(0), command)).state
}
