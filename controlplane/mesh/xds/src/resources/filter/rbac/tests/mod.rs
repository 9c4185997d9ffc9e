//! Which calls Envoy allows with the RBAC rules for intentions, grants and trust domains.

mod addresses;
mod envoy;
mod revoked;

use prost::Message;
use serde_json::{Value, json};
use weft_mesh::authz::{Terms, authz};
use weft_model::config_entry::{ConfigEntry, Protocol};
use weft_model::intention::DefaultPolicy::{self, Allow, Deny};
use weft_model::{Command, Envelope, RequestId, Timestamp, feature};
use weft_state::{State, StateView, apply};

use self::envoy::Call;
use super::*;

const OWN: &str = "own.consul";

#[test]
fn a_grant_adds_its_caller_and_changes_nothing_for_others() {
    let mixed = || intentions(json!([{"Name": "web", "Action": "deny"}, on_path("job", "deny")]));
    let only_job = || intentions(json!([{"Name": "*", "Action": "deny"}, {"Name": "job", "Action": "allow"}]));
    for (default, commands, expected) in [
        (Allow, vec![grant("web")], "web/a web/b job/a job/b db/a db/b"),
        (Allow, vec![mixed()], "job/b db/a db/b"),
        (Allow, vec![mixed(), grant("web")], "web/a web/b job/b db/a db/b"),
        (Allow, vec![mixed(), grant("job")], "job/a job/b db/a db/b"),
        (Allow, vec![only_job(), grant("web")], "web/a web/b job/a job/b"),
        (Deny, vec![], ""),
        (Deny, vec![intentions(json!([on_path("job", "allow")])), grant("web")], "web/a web/b job/a"),
    ] {
        let authorization = authorization(default, commands);
        for form in [ListenerForm::AsNeeded, ListenerForm::LATEST] {
            assert_eq!(allowed(&rules(&authorization, form, RevokedSearch::Rules)), expected, "{form:?}");
        }
    }
}

#[test]
fn a_certificate_with_names_in_two_trust_domains_is_refused() {
    let domains = [OWN, "a.consul", "b.consul", "c.consul", "d.consul"];
    for default in [Allow, Deny] {
        for count in 1..=domains.len() {
            let mut authorization = authorization(default, [intentions(json!([{"Name": "web", "Action": "allow"}]))]);
            authorization.peer_domains = domains[1..count].iter().map(ToString::to_string).collect();
            let rules = for_envoy(&authorization);

            for first in &domains[..count] {
                for second in &domains[..count] {
                    let expected = first == second && (default == Allow || *first == OWN);
                    assert_eq!(call("web", &[first, second], "/a").passes(&rules), expected, "{first} {second}");
                }
            }
        }
    }
}

#[test]
fn callers_of_the_previous_trust_domain_are_refused() {
    for commands in [vec![], vec![grant("web")]] {
        let rules =
            for_envoy(&Authorization { refused_domain: Some("old.consul".into()), ..authorization(Allow, commands) });
        assert_eq!([OWN, "old.consul"].map(|domain| call("web", &[domain], "/a").passes(&rules)), [true, false]);
    }
}

#[test]
fn audit_rules_and_trials_are_shadow_rules() {
    let sources = json!([on_path("web", "allow"), {"Name": "job", "Action": "allow", "Audit": true}]);
    for (trial, prefix) in [(None, ""), (Some(7), "trial_7_")] {
        let authorization = Authorization { trial, ..authorization(Deny, [intentions(sources.clone())]) };
        let filter = per_route(&http_rules(&authorization, ListenerForm::LATEST, RevokedSearch::Rules));

        assert_eq!(allowed(&filter.rules.unwrap()), "web/a");
        assert_eq!(allowed(&filter.shadow_rules.unwrap()), "web/a job/a job/b");
        assert_eq!(filter.shadow_rules_stat_prefix, prefix);
    }
}

#[test]
fn patterns_are_joined_into_expressions_of_at_most_4096_bytes() {
    let long = "a".repeat(4000);
    let [fits, exceeds] = [95, 96].map(|length| "b".repeat(length));
    let after_long = |next: &str| Vec::from_iter(joined(vec![long.clone(), next.to_owned(), "c".to_owned()]));

    assert_eq!(after_long(&fits), [authenticated(&format!("{long}|{fits}")), authenticated("c")]);
    assert_eq!(after_long(&exceeds), [authenticated(&long), authenticated(&format!("{exceeds}|c"))]);
}

fn upsert(entry: Value) -> Command {
    Command::ConfigUpsert { entry: ConfigEntry::decode(entry).unwrap().into(), cas: None }
}

fn intentions(sources: Value) -> Command {
    upsert(json!({"Kind": "service-intentions", "Name": "api", "Sources": sources}))
}

/// A source with a permission for the path `/a`.
fn on_path(name: &str, action: &str) -> Value {
    json!({"Name": name, "Permissions": [{"Action": action, "HTTP": {"PathExact": "/a"}}]})
}

fn grant(from: &str) -> Command {
    upsert(json!({"Kind": "grant", "Name": "api.1", "From": from, "To": "api", "Until": "1970-01-01T01:00:00Z"}))
}

/// The authorization of the HTTP service `api` after some commands.
fn authorization(default: DefaultPolicy, commands: impl IntoIterator<Item = Command>) -> Authorization {
    let http = upsert(json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
    let mut state = State::default();
    for (index, command) in (1..).zip([Command::Level(feature::LEVEL), http].into_iter().chain(commands)) {
        let id = RequestId { origin: 1, sequence: index };
        let applied = apply(&state, index, &Envelope::new(id, 0, Timestamp(0), command));
        applied.reply.unwrap();
        state = applied.state;
    }

    let terms = Terms { default, protocol: Protocol::Http, guard_paths: true };
    authz(&StateView::new(&state), &"api".into(), terms, OWN)
}

fn for_envoy(authorization: &Authorization) -> Rbac {
    rules(authorization, ListenerForm::LATEST, RevokedSearch::Rules)
}

fn per_route(config: &Any) -> http::rbac::Rbac {
    http::rbac::RbacPerRoute::decode(config.value.as_slice()).unwrap().rbac.unwrap()
}

fn call(service: &str, domains: &[&str], path: &'static str) -> Call {
    let names = domains.iter().map(|domain| spiffe::service_id(service, "dc1", domain)).collect();
    Call { names, path, ..Call::default() }
}

/// The allowed calls among those of three services to two paths.
fn allowed(rules: &Rbac) -> String {
    let mut allowed = Vec::new();
    for service in ["web", "job", "db"] {
        for path in ["/a", "/b"] {
            if call(service, &[OWN], path).passes(rules) {
                allowed.push(format!("{service}{path}"));
            }
        }
    }
    allowed.join(" ")
}
