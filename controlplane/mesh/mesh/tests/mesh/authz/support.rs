//! Builds intentions for the destination `api`, and requests to it.

use serde_json::{Value, json};
use weft_mesh::authz::{Authorization, Terms, compile, decide, evaluate};
use weft_mesh::request::Request;
use weft_model::config_entry::{ConfigEntry, Grant, Protocol, ServiceIntentions};
use weft_model::intention::{Action, DefaultPolicy, Intention};
use weft_names::spiffe::service_id;

use crate::support::{intentions_of_api, with};

pub(super) const OWN: &str = "own.consul";

pub(super) const HTTP_DENY: Terms = Terms { default: DefaultPolicy::Deny, protocol: Protocol::Http, guard_paths: true };
pub(super) const HTTP_ALLOW: Terms = Terms { default: DefaultPolicy::Allow, ..HTTP_DENY };
pub(super) const TCP_DENY: Terms = Terms { protocol: Protocol::Tcp, ..HTTP_DENY };
pub(super) const TCP_ALLOW: Terms = Terms { protocol: Protocol::Tcp, ..HTTP_ALLOW };

pub(super) fn entry(sources: Value) -> ServiceIntentions {
    let mut entry =
        ConfigEntry::decode(intentions_of_api(sources)).unwrap().document::<ServiceIntentions>().unwrap().clone();
    entry.normalize();
    entry
}

pub(super) fn intentions(sources: Value) -> Vec<Intention> {
    entry(sources).intentions(1, 7).collect()
}

/// An intention for `web` with an action or a list of permissions.
pub(super) fn of_web(rule: Value) -> Intention {
    let field = if rule.is_string() { "Action" } else { "Permissions" };
    intentions(json!([{"Name": "web", field: rule}])).remove(0)
}

pub(super) fn grant(from: &str, permissions: Value) -> Intention {
    let grant = Grant {
        name: "api.1".into(),
        from: from.into(),
        to: "api".into(),
        permissions: serde_json::from_value(permissions).unwrap(),
        until: "2030-01-31T14:00:00Z".into(),
        ..Grant::default()
    };
    grant.intention(1, 1)
}

pub(super) fn on_prefix(action: &str, prefix: &str) -> Value {
    json!({"Action": action, "HTTP": {"PathPrefix": prefix}})
}

pub(super) fn on_header(action: &str, header: Value) -> Value {
    json!({"Action": action, "HTTP": {"Header": [header]}})
}

pub(super) fn audited(rule: Value) -> Value {
    with(rule, "Audit", json!(true))
}

pub(super) fn jwt(provider: &str) -> Value {
    json!({"Providers": [{"Name": provider}]})
}

pub(super) fn needing_token(intention: Intention) -> Intention {
    Intention { jwt: Some(serde_json::from_value(jwt("okta")).unwrap()), ..intention }
}

pub(super) fn get(path: &str) -> Request {
    Request { method: "GET".into(), path: path.into(), ..Request::default() }
}

pub(super) fn get_with_token(path: &str) -> Request {
    Request { tokens: [("okta".to_owned(), json!({}))].into(), ..get(path) }
}

pub(super) fn id(service: &str) -> String {
    service_id(service, "dc1", OWN)
}

/// Whether a call is allowed. The compiled rules have to agree with the reference implementation.
pub(super) fn allows(intentions: &[Intention], terms: Terms, source: &str, request: Option<&Request>) -> bool {
    let action = decide(intentions, terms, &source.into(), request);
    assert_eq!(evaluate(&compile(intentions, terms, OWN), &id(source), request), action, "{request:?} {intentions:?}");
    action == Action::Allow
}

#[track_caller]
pub(super) fn assert_notice(compiled: &Authorization, about: &str, reason: &str) {
    let [notice] = compiled.notices.as_slice() else { panic!("expected one notice, found {:?}", compiled.notices) };
    assert_eq!(notice.about, about);
    assert!(notice.reason.contains(reason), "{notice:?}");
}
