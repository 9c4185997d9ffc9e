//! Which changes count as having opened a service, or ended a route.

use serde_json::{Value, json};
use weft_model::intention::DefaultPolicy::{Allow, Deny};
use weft_model::{Command, Timestamp, feature};
use weft_policy::prove::aftereffects;
use weft_state::State;

use super::prove::{after, entry, intentions};
use super::routes::{register, service};

/// The widenings after `api` has had these lists of sources, of which the first is older than its instance.
fn opened(versions: &[Value]) -> Vec<String> {
    let rest = versions[1..].iter().map(|sources| intentions("api", sources));
    listed(&rest.fold(running(&versions[0]), |state, command| after(&state, command)))
}

fn running(sources: &Value) -> State {
    let commands = [
        Command::Level(feature::LEVEL),
        entry(json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"})),
        intentions("api", sources),
    ];
    let state = commands.into_iter().fold(State::default(), |state, command| after(&state, command));
    register(&state, service("api", 80, json!({})))
}

fn listed(state: &State) -> Vec<String> {
    let found = aftereffects(state, Deny, Timestamp(-1)).into_iter();
    found.map(|it| format!("{} > {}: {:?}", it.from.service, it.to, it.effect)).collect()
}

fn source(name: &str, action: &str) -> Value {
    json!({"Name": name, "Action": action})
}

fn web(permissions: &[(&str, &str, &str)]) -> Value {
    let permission = |(action, field, path): &(&str, &str, &str)| json!({"Action": action, "HTTP": {*field: path}});
    json!([{"Name": "web", "Permissions": Value::from_iter(permissions.iter().map(permission))}])
}

#[test]
fn a_change_that_allows_more_than_it_names_is_a_widening() {
    let [only_web, all] = [json!([source("web", "allow")]), json!([source("*", "allow")])];
    assert_eq!(opened(&[only_web.clone(), all.clone()]), ["* > api: Opened"]);
    assert_eq!(opened(&[json!([source("web", "deny"), source("*", "allow")]), all]), ["web > api: Opened"]);

    let rest = ("allow", "PathPrefix", "/");
    let narrowed =
        opened(&[web(&[("deny", "PathPrefix", "/admin"), rest]), web(&[("deny", "PathExact", "/admin"), rest])]);
    assert!(narrowed.len() == 1 && narrowed[0].starts_with("web > api: Widened(\"GET /admin"), "{narrowed:?}");
    assert_eq!(opened(&[web(&[("allow", "PathPrefix", "/public")]), only_web.clone()]), ["web > api: Opened"]);

    let open_by_default = after(&running(&only_web), Command::DefaultPolicySet { policy: Allow, cas: None });
    assert_eq!(listed(&open_by_default), ["* > *: Opened"]);
}

#[test]
fn named_access_a_new_service_and_a_rollback_are_no_widenings() {
    let [only_web, all] = [json!([source("web", "allow")]), json!([source("*", "allow")])];
    let public = ("allow", "PathPrefix", "/public");
    for versions in [
        vec![all.clone()],
        vec![only_web.clone(), json!([source("web", "allow"), source("cart", "allow")])],
        vec![json!([source("web", "deny")]), only_web.clone()],
        vec![web(&[public]), web(&[public, ("allow", "PathPrefix", "/more")])],
        vec![only_web.clone(), all, only_web],
    ] {
        assert_eq!(opened(&versions), [""; 0], "{versions:?}");
    }
}

#[test]
fn a_rewrite_that_drops_a_requirement_or_a_route_is_found() {
    let with = |state: &State, document| after(state, entry(document));
    let state = running(&json!([source("web", "allow"), source("edge", "allow")]));

    let mut defaults = json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"});
    let plain = defaults.clone();
    defaults["ExtAuthz"] = json!({"Service": "guard"});
    assert_eq!(listed(&with(&with(&state, defaults), plain)), ["* > api: LostAuthorization"]);

    let listeners = [json!({"Name": "http", "Port": 80, "Protocol": "http"})];
    let edge = with(&state, json!({"Kind": "api-gateway", "Name": "edge", "Listeners": listeners}));
    let route = |authorizer: Value| {
        let rule = json!({"Services": [{"Name": "api"}], "ExtAuthz": authorizer});
        json!({"Kind": "http-route", "Name": "api", "Parents": [{"Name": "edge"}], "Rules": [rule]})
    };
    let guarded = with(&edge, route(json!({"Service": "api"})));
    assert_eq!(listed(&with(&guarded, route(Value::Null))), ["edge > api: LostAuthorization"]);

    let gateway = |host| {
        let listener = json!({"Port": 80, "Protocol": "http", "Services": [{"Name": "api", "Hosts": [host]}]});
        json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]})
    };
    let served = with(&state, gateway("shop.test"));
    assert_eq!(listed(&served), [""; 0]);
    assert_eq!(listed(&with(&served, gateway("shop.tset"))), ["edge > api: LostRoute"]);
}
