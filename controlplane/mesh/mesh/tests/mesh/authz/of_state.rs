//! What the rest of the state adds to the intentions of a service: trust domains, peers, audit rules and trials.

use std::collections::BTreeMap;

use serde_json::json;
use weft_mesh::authz::{Authorization, Terms, authz, check, evaluate, jwt_providers, may_call};
use weft_mesh::call::{Basis, Caller, Guard};
use weft_model::intention::{Action, DefaultPolicy, Rule};
use weft_model::retirement::Stage;
use weft_model::trial::{Trial, TrialService};
use weft_model::{Command, Timestamp};
use weft_names::spiffe::service_id;
use weft_state::{State, StateView};

use super::support::*;
use crate::peers::run;
use crate::support::{change_domain, cluster, export_of_api, intentions_of_api, okta, with};

#[test]
fn intentions_apply_to_the_previous_trust_domain_while_it_drains() {
    let mut state = cluster([intentions_of_api(json!([{"Name": "web", "Action": "allow"}]))]);
    change_domain(&mut state, "old.consul", Stage::Draining);

    let rules = rules(&state, HTTP_DENY);
    assert_eq!([OWN, "old.consul", "other.consul"].map(|domain| allowed(&rules, domain)), ["web", "web", ""]);
}

#[test]
fn the_default_policy_does_not_allow_the_requests_of_a_distrusted_domain() {
    let mut state = cluster([]);
    change_domain(&mut state, "old.consul", Stage::Distrusting);

    assert_eq!([OWN, "old.consul"].map(|domain| allowed(&rules(&state, HTTP_ALLOW), domain)), ["web job", ""]);
    for terms in [HTTP_DENY, TCP_DENY, TCP_ALLOW] {
        assert_eq!(rules(&state, terms).refused_domain, None, "the default policy or the handshake refuses: {terms:?}");
    }
}

#[test]
fn a_previous_trust_domain_that_belongs_to_a_peer_is_not_refused() {
    let mut state = cluster([export_of_api()]);
    change_domain(&mut state, "east.consul", Stage::Distrusting);
    assert_eq!(allowed(&rules(&state, HTTP_ALLOW), "east.consul"), "web job");
}

#[test]
fn a_wildcard_that_restricts_local_callers_denies_peers_and_other_namespaces() {
    let open = intentions_of_api(json!([{"Name": "*", "Action": "allow"}]));
    assert_eq!(allowed(&rules(&cluster([export_of_api(), open.clone()]), HTTP_ALLOW), "east.consul"), "web job");

    let with_permissions = intentions_of_api(json!([{"Name": "*", "Permissions": [on_prefix("allow", "/")]}]));
    for entry in [with(open, "JWT", jwt("okta")), with_permissions] {
        let namespaced =
            json!({"Kind": "service-intentions", "Name": "team/web", "Sources": [{"Name": "job", "Action": "allow"}]});
        let state = cluster([namespaced, export_of_api(), entry]);
        let rules = rules(&state, HTTP_ALLOW);
        assert_eq!([OWN, "east.consul"].map(|domain| allowed(&rules, domain)), ["web job", ""]);
        assert_eq!(evaluate(&rules, &id("team/web"), Some(&get_with_token("/"))), Action::Deny);

        let name = format!("east/*~api@{}", state.index());
        assert_eq!(rules.rule_that_denies("east.consul", &"web".into()), Some(name.as_str()));
        assert_eq!(rules.rule_that_denies(OWN, &"web".into()), None);

        let guard =
            Guard::of(&StateView::new(&state), DefaultPolicy::Allow, (&"api".into(), Basis::Entries), &|_| true);
        let applying = guard.applying(&Caller { peer: "east".into(), service: "web".into() });
        let found = Vec::from_iter(applying.iter().map(|intention| (&intention.rule, intention.jwt.is_some())));
        assert_eq!(found, [(&Rule::Action(Action::Deny), false)]);
    }
}

#[test]
fn underscores_are_refused_if_headers_decide_and_none_of_them_has_one() {
    let matching = |peer: &str, name: &str| {
        let permission = on_header("allow", json!({"Name": name, "Present": true}));
        intentions_of_api(json!([{"Name": "web", "Peer": peer, "Permissions": [permission]}]))
    };
    let authorizer = |name: &str| json!({"Kind": "service-defaults", "Name": "api", "ExtAuthz": {"Service": "auth", "Headers": [name]}});
    let forwarding = || with(okta(), "Forwarding", json!({"HeaderName": "x-jwt"}));
    let with_token = with(intentions_of_api(json!([{"Name": "web", "Action": "allow"}])), "JWT", jwt("okta"));

    for (entries, expected) in [
        (vec![matching("", "x-role")], true),
        (vec![matching("", "x_role")], false),
        (vec![matching("east", "x-role")], false),
        (vec![matching("east", "x-role"), export_of_api()], true),
        (vec![authorizer("x-user")], true),
        (vec![authorizer("x_user")], false),
        (vec![authorizer("x-user"), matching("", "x-role")], true),
        (vec![authorizer("x-user"), matching("", "x_role")], false),
        (vec![forwarding()], false),
        (vec![forwarding(), with_token], true),
    ] {
        assert_eq!(rules(&cluster(entries.clone()), HTTP_DENY).refuse_underscores, expected, "{entries:?}");
    }
}

#[test]
fn only_enforced_permissions_need_their_jwt_providers() {
    let needing = |provider| with(on_prefix("allow", "/"), "JWT", jwt(provider));
    let intentions = [needing_token(of_web(json!([needing("dex"), audited(needing("next"))])))];
    assert_eq!(Vec::from_iter(jwt_providers(&intentions)), ["dex", "okta"]);
}

#[test]
fn permissions_at_the_tcp_port_of_an_http_service_get_only_advice() {
    let state = cluster([intentions_of_api(json!([{"Name": "web", "Permissions": [on_prefix("allow", "/")]}]))]);
    assert_eq!(rules(&state, HTTP_DENY).notices, []);

    let rules = rules(&state, TCP_DENY);
    assert_notice(&rules, "intention web => api", "applies to the HTTP ports");
    assert!(rules.notices[0].is_advisory);
}

#[test]
fn an_intention_in_audit_mode_is_only_counted_and_only_for_http() {
    let state = cluster([intentions_of_api(json!([{"Name": "web", "Action": "deny", "Audit": true}]))]);

    let http = rules(&state, HTTP_ALLOW);
    assert_eq!(allowed(&http, OWN), "web job");
    assert_eq!(allowed(&http.audit.unwrap(), OWN), "job");

    let tcp = rules(&state, TCP_ALLOW);
    assert_eq!(tcp.audit, None);
    assert_notice(&tcp, "intentions of api", "Audit counts no calls");
}

#[test]
fn a_trial_counts_with_its_own_intentions_and_default_policy() {
    for (keeps_intentions, default_policy, expected) in
        [(false, None, "job"), (true, None, "web"), (true, Some(DefaultPolicy::Allow), "web job")]
    {
        let mut state = cluster([intentions_of_api(json!([{"Name": "web", "Action": "allow"}]))]);
        let intentions = intentions(json!([{"Name": "job", "Action": "allow"}]));
        let service =
            TrialService { intentions, keeps_intentions, is_http: true, becomes_strict: false, networks: None };
        let trial = Trial {
            services: [("api".into(), service)].into(),
            default_policy,
            outside: BTreeMap::new(),
            remembered: None,
            based_on: state.index(),
            since: Timestamp(0),
            until: Timestamp(1),
        };
        run(&mut state, Command::TrialStart(trial.into())).unwrap();

        let http = rules(&state, HTTP_DENY);
        assert_eq!(http.trial, Some(state.index()));
        assert_eq!(allowed(&http, OWN), "web");
        assert_eq!(allowed(&http.audit.unwrap(), OWN), expected);
        assert_eq!(rules(&state, TCP_DENY).trial, None);
    }
}

#[test]
fn permissions_allow_some_calls_but_fail_the_check_of_an_intention() {
    let state = cluster([intentions_of_api(json!([
        {"Name": "web", "Action": "allow"},
        {"Name": "job", "Action": "deny"},
        {"Name": "shop", "Permissions": [on_prefix("allow", "/")]},
    ]))]);
    let view = StateView::new(&state);
    let api = "api".into();
    let sources = ["web", "job", "shop", "other"];

    for (default, others) in [(DefaultPolicy::Allow, true), (DefaultPolicy::Deny, false)] {
        assert_eq!(sources.map(|source| may_call(&view, default, &source.into(), &api)), [true, false, true, others]);
        assert_eq!(sources.map(|source| check(&view, &source.into(), &api, default)), [true, false, false, others]);
    }
}

fn rules(state: &State, terms: Terms) -> Authorization {
    authz(&StateView::new(state), &"api".into(), terms, OWN)
}

/// Which of `web` and `job` in a trust domain may send a request with a valid JWT.
fn allowed(rules: &Authorization, domain: &str) -> String {
    let request = get_with_token("/");
    let is_allowed = |name: &&str| evaluate(rules, &service_id(name, "dc1", domain), Some(&request)) == Action::Allow;
    Vec::from_iter(["web", "job"].into_iter().filter(is_allowed)).join(" ")
}
