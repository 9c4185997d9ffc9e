//! Intentions with namespaces: the compiled rules, revocations and proofs agree with the decision about each single call.

use std::collections::BTreeMap;

use proptest::prelude::*;
use regex::Regex;
use serde_json::{Value, json};
use weft_generators::DOMAIN;
use weft_mesh::authz::{Terms, authz, check, evaluate};
use weft_model::Command;
use weft_model::config_entry::{ConfigEntry, Protocol};
use weft_model::feature::NAMESPACES;
use weft_model::intention::Action;
use weft_model::intention::DefaultPolicy::{self, Allow, Deny};
use weft_names::namespace::covers;
use weft_names::spiffe::service_id;
use weft_state::{State, StateView};

use super::prove::{after, applied, intentions, proven};

const NAMED: [&str; 9] = ["web", "db", "a/web", "a/db", "b/db", "*", "a/*", "b/*", "*/*"];
const SERVICES: [&str; 9] = ["web", "db", "x", "a/web", "a/db", "a/x", "b/db", "b/x", "c/x"];

type Rules = BTreeMap<(&'static str, &'static str), bool>;

fn written(state: State, rules: &Rules) -> State {
    NAMED.iter().fold(state, |state, to| {
        let own = rules.iter().filter(|((_, destination), _)| destination == to);
        let sources =
            own.map(|((from, _), allows)| json!({"Name": from, "Action": if *allows { "allow" } else { "deny" }}));
        let sources: Value = sources.collect();
        if sources == json!([]) { state } else { after(&state, intentions(to, &sources)) }
    })
}

fn cluster(policy: DefaultPolicy, rules: &Rules) -> State {
    let state = after(&State::default(), Command::Level(NAMESPACES));
    written(after(&state, Command::DefaultPolicySet { policy, cas: None }), rules)
}

fn may_call(state: &State, from: &str, to: &str) -> bool {
    let view = StateView::new(state);
    check(&view, &from.into(), &to.into(), view.default_policy().unwrap())
}

#[test]
fn a_wildcard_of_default_opens_no_namespace_and_closes_all() {
    let calls = [("web", "db"), ("a/web", "db"), ("web", "a/db"), ("a/web", "a/db"), ("b/x", "a/db")];
    for (default, rules, expected) in [
        (Deny, &[(("*", "*"), true)][..], [1, 0, 0, 0, 0]),
        (Allow, &[(("*", "*"), false)], [0; 5]),
        (Allow, &[(("*", "db"), false)], [0, 0, 1, 1, 1]),
        (Allow, &[(("web", "*"), false)], [0, 1, 0, 1, 1]),
        (Allow, &[(("*", "*"), false), (("a/*", "a/*"), true)], [0, 0, 0, 1, 0]),
        (Deny, &[(("*", "db"), false), (("*/*", "db"), true)], [0, 1, 0, 0, 0]),
        (Deny, &[(("*/*", "a/db"), true), (("b/*", "a/db"), false), (("web", "a/*"), false)], [0, 0, 1, 1, 0]),
    ] {
        let state = cluster(default, &rules.iter().copied().collect());
        assert_eq!(calls.map(|(from, to)| u8::from(may_call(&state, from, to))), expected, "{rules:?}");
    }
}

#[test]
fn an_upgraded_cluster_keeps_its_rules_until_it_uses_a_namespace() {
    let old = written(after(&State::default(), Command::Level(6)), &[(("*", "db"), false)].into());
    let terms = Terms { default: Allow, protocol: Protocol::Http, guard_paths: true };
    let rules = |state: &State| authz(&StateView::new(state), &"db".into(), terms, DOMAIN);
    let upgraded = after(&old, Command::Level(NAMESPACES));
    assert_eq!(rules(&upgraded), rules(&old));
    assert!(rules(&old).callers(Protocol::Http)[0].contains("/ns/default/"));
    let used = written(upgraded, &[(("a/*", "a/*"), true)].into());
    assert_eq!(evaluate(&rules(&used), &service_id("a/web", "dc1", DOMAIN), None), Action::Deny);
}

fn rules(count: usize) -> impl Strategy<Value = Rules> {
    let name = || prop::sample::select(&NAMED[..]);
    prop::collection::btree_map((name(), name()), any::<bool>(), 1..count)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    #[test]
    fn all_answers_agree_with_the_decisions(
        (rules, changes) in (rules(24), rules(3)),
        default in prop::sample::select(&[Allow, Deny][..]),
        to in prop::sample::select(&SERVICES[..]),
    ) {
        let state = cluster(default, &rules);
        let terms = Terms { default, protocol: Protocol::Tcp, guard_paths: true };
        let compiled = authz(&StateView::new(&state), &to.into(), terms, DOMAIN);
        let handshake = Regex::new(&compiled.callers(Protocol::Tcp).join("|")).unwrap();
        let later = written(state.clone(), &rules.into_iter().chain(changes).collect());
        let [was, is] = [&state, &later].map(|state| StateView::new(state).last_revocation(&to.into()));
        let mut reaching = Vec::from_iter(SERVICES.into_iter().filter(|from| may_call(&state, from, to)));
        for from in SERVICES {
            let (id, allowed) = (service_id(from, "dc1", DOMAIN), reaching.contains(&from));
            prop_assert_eq!(evaluate(&compiled, &id, None) == Action::Allow, allowed, "{}", from);
            prop_assert_eq!(handshake.is_match(&id), allowed, "{}", from);
            prop_assert!(!allowed || may_call(&later, from, to) || was != is, "{} keeps its connections", from);
        }
        for is_through in [false, true] {
            for from in ["web", "a/web", "a/*", "b/*", "*/*"] {
                let proof = proven(&state, default, json!({"Never": [{"From": from, "To": to}], "Through": is_through}));
                prop_assert_eq!(proof.starts_with("holds"), !reaching.iter().any(|it| covers(from, it)), "{}: {}", from, proof);
            }
            while let Some(next) = SERVICES.iter().find(|it| !reaching.contains(it) && reaching.iter().any(|to| may_call(&state, it, to))) {
                reaching.push(next);
            }
        }
    }
}

#[test]
fn only_an_admitted_namespace_can_keep_a_subset_from_being_deleted() {
    let resolver = |mut fields: Value| {
        fields["Kind"] = json!("service-resolver");
        Command::ConfigUpsert { entry: ConfigEntry::decode(fields).unwrap().into(), cas: None }
    };
    for (from, to, allows, blocks) in [
        ("b/db", "a/db", true, true),
        ("*/*", "a/*", true, true),
        ("b/*", "a/db", false, false),
        ("a/*", "a/db", true, false),
    ] {
        let state = cluster(Deny, &[((from, to), allows)].into());
        let state = after(&state, resolver(json!({"Name": "a/db", "Subsets": {"v1": {}}})));
        let state =
            after(&state, resolver(json!({"Name": "b/x", "Redirect": {"Service": "a/db", "ServiceSubset": "v1"}})));
        let reply = applied(&state, resolver(json!({"Name": "a/db"})), Some(state.index())).reply;
        assert_eq!(reply.is_err(), blocks, "{from} to {to}");
    }
}
