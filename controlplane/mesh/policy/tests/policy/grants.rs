//! Grants only allow, and hide nothing from proofs and plans.

use proptest::prelude::*;
use serde_json::{Value, json};
use weft_generators as draw;
use weft_generators::{DESTINATION, DOMAIN, SOURCES};
use weft_mesh::authz::space::{self, Budget, Policy};
use weft_mesh::authz::{check, compile, decide, evaluate};
use weft_model::acl::{self, AccessLevel, Authorizer, Fallback, Rules};
use weft_model::config_entry::{Calls, ConfigEntry, Grant, Kind};
use weft_model::intention::DefaultPolicy::Deny;
use weft_model::intention::{Action, Rule};
use weft_model::{Command, GoDuration, feature};
use weft_names::spiffe::service_id;
use weft_policy::prove::{access_changes, exceptions};
use weft_state::StateView;

use super::prove::{after, applied, breaks, entry, intentions, invariant, proven, shop};

proptest! {
    #[test]
    fn a_grant_only_allows_and_all_evaluations_agree(
        case in draw::case(draw::any_protocol()),
        other in draw::case(draw::any_protocol()),
        requests in prop::collection::vec(draw::request(), 1..4),
    ) {
        let grants = other.intentions.iter().take(2).map(|one| {
            let mut permissions = if let Rule::Permissions(all) = &one.rule { all.clone() } else { Vec::new() };
            permissions.retain(|one| one.action == Some(Action::Allow) && !one.has_additions());
            Grant { from: one.source.clone(), to: DESTINATION.into(), permissions, ..Grant::default() }.intention(1, 1)
        });
        let all = Vec::from_iter(grants.chain(case.intentions.clone()));
        let terms = case.terms;
        let compiled = compile(&all, terms, DOMAIN);
        for (name, request) in SOURCES.iter().zip(requests.iter().cycle()) {
            let source = &(*name).into();
            let request = terms.protocol.is_http().then_some(request);
            let action = decide(&all, terms, source, request);
            prop_assert_eq!(evaluate(&compiled, &service_id(name, "dc1", DOMAIN), request), action);
            if action == Action::Deny {
                prop_assert_eq!(decide(&case.intentions, terms, source, request), action);
            } else {
                let policy = Policy { intentions: &all, terms, source };
                prop_assert_ne!(space::find(policy, action, &Calls::default(), &mut Budget::default()), Ok(None));
            }
        }
    }
}

#[test]
fn a_grant_counts_for_never_and_not_for_always() {
    let state = after(&shop(), grant(&json!({})));
    let calls = json!([{"From": "web", "To": "payments"}]);
    assert!(check(&StateView::new(&state), &"web".into(), &"payments".into(), Deny));
    assert!(proven(&state, Deny, json!({"Never": calls})).ends_with("allowed by grant payments.inc"));
    assert!(proven(&state, Deny, json!({"Always": calls})).ends_with("refused by intention * => payments"));

    let reads = json!([{"Action": "allow", "HTTP": {"Methods": ["GET"]}}]);
    let state = after(&shop(), grant(&json!({"Permissions": reads})));
    let never =
        |method| proven(&state, Deny, json!({"Never": [{"From": "web", "To": "payments", "Methods": [method]}]}));
    assert!(never("POST").starts_with("holds") && never("GET").ends_with("grant payments.inc"));

    let chain = after(&shop(), invariant(json!({"Never": [{"From": "cron", "To": "payments"}], "Through": true})));
    assert!(breaks(&chain, grant(&json!({"From": "cron", "To": "cart", "Permissions": reads}))));
    assert!(!breaks(&chain, grant(&json!({"From": "cron", "To": "db"}))));
}

#[test]
fn a_grant_excuses_no_later_write() {
    let for_good = || intentions("payments", &json!([{"Name": "web", "Action": "allow"}]));
    for excepts in [false, true] {
        let guarded =
            after(&shop(), invariant(json!({"Never": [{"From": "web", "To": "payments"}], "ExceptGrants": excepts})));
        let with_reason = || grant(&json!({"Reason": "INC-1"}));
        assert!(breaks(&guarded, grant(&json!({}))));
        assert_eq!(breaks(&guarded, with_reason()), !excepts);
        let open = after(&guarded, with_reason());
        assert_eq!(exceptions(&guarded, &open, Deny).len(), usize::from(excepts));
        assert!(breaks(&open, for_good()));
        assert!(breaks(&open, grant(&json!({"Name": "second"}))));
        assert!(breaks(&open, grant(&json!({"Until": "1970-01-09T00:00:00Z"}))));
        assert!(!breaks(&open, intentions("payments", &json!([{"Name": "cart", "Action": "allow"}]))));
        let plan = access_changes(&open, &after(&open, for_good()), Deny, |_| true, 10);
        assert!(plan.iter().any(|change| change.from.service == "web" && change.was == "nothing"));
    }
}

#[test]
fn a_grant_does_not_replace_the_jwt_of_its_destination() {
    let keys = json!({"Remote": {"URI": "https://127.0.0.1/keys"}});
    let state = after(&shop(), entry(json!({"Kind": "jwt-provider", "Name": "sso", "JSONWebKeySet": keys})));
    let jwt = json!({"Providers": [{"Name": "sso"}]});
    let sources = json!([{"Name": "cart", "Action": "allow"}]);
    let state =
        after(&state, entry(json!({"Kind": "service-intentions", "Name": "payments", "JWT": jwt, "Sources": sources})));
    let state = after(&state, grant(&json!({})));
    assert!(!check(&StateView::new(&state), &"web".into(), &"payments".into(), Deny));
    assert!(proven(&state, Deny, json!({"Never": [{"From": "web", "To": "payments"}]})).contains("sso"));
}

#[test]
fn grants_have_bounds() {
    for (fields, expected) in [
        (json!({"Name": "a.b"}), "Name"),
        (json!({"To": "*"}), "To"),
        (json!({"Until": "2h"}), "Until"),
        (json!({"Reason": "a\nb"}), "Reason"),
        (json!({"Permissions": [{"Action": "deny", "HTTP": {"PathPrefix": "/"}}]}), "denies nothing"),
    ] {
        let faults = ConfigEntry::decode(document(&fields)).unwrap().validate().unwrap_err().to_string();
        assert!(faults.contains(expected), "{faults}");
    }
    let full = (0..Grant::COUNT_MAX)
        .fold(shop(), |state, id| after(&state, grant(&json!({"Name": "a", "To": format!("s{id}")}))));
    for (state, until, expected) in
        [(shop(), "01-01", "has ended"), (shop(), "02-01", "30 days"), (full, "01-02", "1000 grants")]
    {
        let refusal =
            applied(&state, grant(&json!({"Until": format!("1970-{until}T00:00:00Z")})), None).reply.unwrap_err();
        assert!(refusal.to_string().contains(expected), "{refusal}");
    }
    for command in [grant(&json!({})), Command::ConfigDelete { kind: Kind::Grant, name: "a.b".into(), cas: None }] {
        assert!(feature::missing(&command, feature::GRANTS - 1).is_some());
    }
}

#[test]
fn the_acl_rule_allows_short_grants_and_nothing_else() {
    let rules = Rules::parse(
        r#"grant "pay" { policy = "write" max = "1h" }
        namespace "a" { grant_prefix "" { policy = "write" } }
        service_prefix "db" { policy = "read" intentions = "write" }
        grant "db2" { policy = "deny" }"#,
    )
    .unwrap();
    assert_eq!(Rules::parse(&rules.to_string()).unwrap(), rules);
    let token = Authorizer::new(rules, Fallback::Deny);
    for (to, seconds, expected) in [
        ("pay", 3600, true),
        ("pay", 3601, false),
        ("b/pay", 1, false),
        ("a/x", 9999, true),
        ("db", 9999, true),
        ("db2", 1, false),
    ] {
        let need = acl::Permission::Grant(to.into(), AccessLevel::Write, GoDuration::from_secs(seconds).0);
        assert_eq!(token.allows(&need), expected, "{need}");
    }
    assert!(!token.allows(&acl::Permission::Intention("pay".into(), AccessLevel::Read)));
}

fn document(fields: &Value) -> Value {
    let mut all =
        json!({"Kind": "grant", "Name": "inc", "From": "web", "To": "payments", "Until": "1970-01-02T00:00:00Z"});
    all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    all
}

fn grant(fields: &Value) -> Command {
    entry(document(fields))
}
