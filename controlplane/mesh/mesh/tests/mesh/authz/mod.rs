//! Compiled intentions allow and deny the same requests as the intentions themselves.

mod callers;
mod conditions;
mod grants;
mod long_lists;
mod of_state;
mod proxyless;
mod size;
mod space;
mod support;
mod texts;

use proptest::prelude::*;
use regex::Regex;
use weft_generators as draw;
use weft_generators::{DESTINATION, DOMAIN, SOURCES};
use weft_mesh::authz::{
    DEFAULT_RULE, Terms, check, compile, decide, evaluate, evaluate_denials, split_revision, verdict,
};
use weft_mesh::request::Request;
use weft_model::command::{IntentionForm, IntentionWrite};
use weft_model::config_entry::{Protocol, ServiceIntentions, Source};
use weft_model::intention::{Action, DefaultPolicy, HttpPermission, Intention, Permission, Rule};
use weft_model::{Command, Envelope, RequestId, Timestamp};
use weft_names::spiffe::service_id;
use weft_state::{State, StateView, apply};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    #[test]
    fn compiled_intentions_equal_the_reference_implementation(
        case in draw::case(draw::any_protocol()),
        requests in prop::collection::vec(draw::request(), 1..6),
    ) {
        let compiled = compile(&case.intentions, case.terms, DOMAIN);
        let http = case.terms.protocol.is_http();
        let callers: Vec<_> = compiled.callers(case.terms.protocol).iter().map(|p| Regex::new(p).unwrap()).collect();
        for source in SOURCES {
            let id = service_id(source, "dc 7", DOMAIN);
            for request in requests.iter().map(|request| http.then_some(request)) {
                let expected = decide(&case.intentions, case.terms, &source.into(), request);
                // Proxies authorize connections before requests. On TCP this is the only decision.
                let connects = callers.iter().any(|pattern| pattern.is_match(&id));
                prop_assert_eq!(connects, http || expected == Action::Allow, "{} {:#?}", source, compiled);
                prop_assert_eq!(evaluate(&compiled, &id, request), expected, "{} {:?} {:#?}", source, request, compiled);
            }
        }
    }

    #[test]
    fn proxies_name_the_rule_by_which_the_reference_implementation_denies(
        case in draw::case(draw::any_protocol()),
        requests in prop::collection::vec(draw::request(), 1..6),
    ) {
        let compiled = compile(&case.intentions, case.terms, DOMAIN);
        for source in SOURCES {
            let id = service_id(source, "dc1", DOMAIN);
            for request in &requests {
                let expected = verdict(&case.intentions, case.terms, &source.into(), Some(request));
                let named = evaluate_denials(&compiled, &id, request);
                let by = expected.by.filter(|_| expected.action == Action::Deny);
                prop_assert_eq!(
                    named.map(|name| (name.starts_with("*~"), split_revision(name).0.split_once('#').map(|it| it.1.parse().unwrap()))),
                    by.map(|by| (by.source == "*", by.permission)),
                    "{} {:?} {:#?}", source, request, compiled
                );
                if !case.terms.protocol.is_http() {
                    let rule = (expected.action == Action::Deny).then_some(named.unwrap_or(DEFAULT_RULE));
                    prop_assert_eq!(compiled.rule_that_denies(DOMAIN, &source.into()), rule);
                }
            }
        }
    }

    #[test]
    fn callers_outside_the_trust_domain_are_never_listed(case in draw::case(draw::any_protocol())) {
        let compiled = compile(&case.intentions, case.terms, DOMAIN);
        let by_default = if case.terms.default == DefaultPolicy::Allow { Action::Allow } else { Action::Deny };
        for id in ["", "spiffe://x/ns/default/dc/dc1/svc/web", &format!("spiffe://{DOMAIN}/agent/client/dc/dc1/id/web")] {
            prop_assert_eq!(evaluate(&compiled, id, Some(&Request::default())), by_default);
        }
    }
}

#[test]
fn exact_names_precede_wildcards_and_destinations_precede_sources() {
    let entries = [("api", "*", Action::Deny), ("*", "web", Action::Allow), ("api", "shop", Action::Allow)];
    let state = written(&entries);
    let view = StateView::new(&state);
    let may = |source: &str, default| check(&view, &source.into(), &"api".into(), default);
    for default in [DefaultPolicy::Allow, DefaultPolicy::Deny] {
        assert!(may("shop", default));
        assert!(!may("web", default), "an intention for the exact destination takes precedence");
        assert!(check(&view, &"web".into(), &"other".into(), default));
    }
    assert!(check(&view, &"shop".into(), &"other".into(), DefaultPolicy::Allow));
    assert!(!check(&view, &"shop".into(), &"other".into(), DefaultPolicy::Deny));
}

/// A single permission that denies must not allow requests that the default policy denies (CVE-2021-36213).
#[test]
fn a_single_permission_that_denies_allows_no_other_request() {
    for (default, other) in [(DefaultPolicy::Allow, Action::Allow), (DefaultPolicy::Deny, Action::Deny)] {
        let intentions = permissions(&[(Action::Deny, "/admin")]);
        for protocol in [Protocol::Http, Protocol::Tcp] {
            let terms = Terms { default, protocol, guard_paths: true };
            let compiled = compile(&intentions, terms, DOMAIN);
            let decide = |path: &str| {
                let request = Request { method: "GET".into(), path: path.into(), ..Request::default() };
                let request = protocol.is_http().then_some(&request);
                evaluate(&compiled, &service_id("web", "dc1", DOMAIN), request)
            };
            assert_eq!(decide("/admin"), Action::Deny);
            let elsewhere = if protocol.is_http() { other } else { Action::Deny };
            assert_eq!(decide("/public"), elsewhere, "{default:?} {protocol:?}");
        }
    }
}

#[test]
fn the_first_of_many_permissions_that_deny_is_named() {
    let paths: Vec<String> = (0..24).map(|length| format!("/{}", "a".repeat(24 - length))).collect();
    let intentions = permissions(&paths.iter().map(|path| (Action::Deny, path.as_str())).collect::<Vec<_>>());
    let terms = Terms { default: DefaultPolicy::Allow, protocol: Protocol::Http, guard_paths: true };
    let compiled = compile(&intentions, terms, DOMAIN);
    let web = service_id("web", "dc1", DOMAIN);
    for (position, path) in paths.iter().enumerate() {
        let request = Request { method: "GET".into(), path: path.clone(), ..Request::default() };
        let expected = format!("web~{DESTINATION}#{position}@1");
        assert_eq!(evaluate_denials(&compiled, &web, &request), Some(expected.as_str()));
    }
}

#[test]
fn the_denials_of_a_long_list_do_not_repeat_its_permissions_that_allow() {
    let paths: Vec<String> = (0..200).map(|number| format!("/{number}/")).collect();
    let action = |position| if position < 100 { Action::Allow } else { Action::Deny };
    let all: Vec<_> = paths.iter().enumerate().map(|(position, path)| (action(position), path.as_str())).collect();
    let terms = Terms { default: DefaultPolicy::Deny, protocol: Protocol::Http, guard_paths: true };
    let compiled = compile(&permissions(&all), terms, DOMAIN);
    assert!(!format!("{:?}", compiled.denials).contains("/7/"));
    let request = Request { method: "GET".into(), path: "/150/x".into(), ..Request::default() };
    let named = evaluate_denials(&compiled, &service_id("web", "dc1", DOMAIN), &request);
    assert_eq!(named, Some(format!("web~{DESTINATION}#150@1").as_str()));
}

#[test]
fn a_check_treats_permissions_as_denial() {
    let intentions = permissions(&[(Action::Allow, "/")]);
    let terms = Terms { default: DefaultPolicy::Allow, protocol: Protocol::Http, guard_paths: true };
    assert_eq!(decide(&intentions, terms, &"web".into(), None), Action::Deny);
}

#[test]
fn ambiguous_paths_are_denied_by_both_kinds_of_permission() {
    for action in [Action::Allow, Action::Deny] {
        let intentions = permissions(&[(action, "/a")]);
        let terms = Terms { default: DefaultPolicy::Deny, protocol: Protocol::Http, guard_paths: true };
        for path in ["/a;x", "/a%2f..%2fb", "/a//b", "/a%00", "/a\\b", "a", "*"] {
            let request = Request { path: path.into(), ..Request::default() };
            assert_eq!(decide(&intentions, terms, &"web".into(), Some(&request)), Action::Deny, "{path}");
        }
    }
}

fn permissions(list: &[(Action, &str)]) -> Vec<Intention> {
    let permission = |(action, prefix): &(Action, &str)| Permission {
        action: Some(*action),
        http: Some(HttpPermission { path_prefix: (*prefix).into(), ..HttpPermission::default() }),
        jwt: None,
        audit: false,
    };
    let source = Source { name: "web".into(), permissions: list.iter().map(permission).collect(), ..Source::default() };
    let mut entry =
        ServiceIntentions { name: DESTINATION.into(), sources: vec![source], ..ServiceIntentions::default() };
    entry.normalize();
    let intentions: Vec<_> = entry.intentions(1, 1).collect();
    assert!(matches!(intentions[0].rule, Rule::Permissions(_)));
    intentions
}

fn written(entries: &[(&str, &str, Action)]) -> State {
    let mut state = State::default();
    for (position, (destination, source, action)) in entries.iter().enumerate() {
        let write = IntentionWrite {
            source: (*source).into(),
            destination: (*destination).into(),
            action: Some(*action),
            permissions: vec![],
            description: String::new(),
            form: IntentionForm::Exact,
        };
        let id = RequestId { origin: 1, sequence: position as u64 };
        let envelope = Envelope::new(id, 0, Timestamp(0), Command::IntentionUpsert(Box::new(write)));
        state = apply(&state, position as u64 + 1, &envelope).state;
    }
    state
}
