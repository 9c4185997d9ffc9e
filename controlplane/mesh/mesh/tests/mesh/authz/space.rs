//! The search for requests agrees with the reference implementation and with the compiled intentions.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::TestRunner;
use weft_generators::{self as draw, DESTINATION, DOMAIN, SOURCES};
use weft_mesh::authz::space::{Budget, Example, Policy, Unknown, difference, find};
use weft_mesh::authz::{Terms, compile, evaluate, evaluate_denials, split_revision, verdict};
use weft_mesh::request::Request;
use weft_model::config_entry::{Calls, Protocol, ServiceIntentions, Source};
use weft_model::intention::{Action, DefaultPolicy, HeaderPermission, HttpPermission, Intention, Permission};
use weft_model::re2;
use weft_names::spiffe::service_id;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    #[test]
    fn the_search_misses_no_request_and_proxies_confirm_its_examples(
        case in draw::case(draw::any_protocol()),
        guard_paths in prop::bool::weighted(0.8),
        source in select(&SOURCES[..]),
        within in prop::option::weighted(0.8, draw::permission()),
        requests in prop::collection::vec(draw::request(), 12),
    ) {
        let (terms, calls) = (Terms { guard_paths, ..case.terms }, within.as_ref().map(calls).unwrap_or_default());
        let policy = Policy { intentions: &case.intentions, terms, source: &source.into() };
        let compiled = compile(&case.intentions, terms, DOMAIN);
        let id = service_id(policy.source.as_str(), "dc1", DOMAIN);
        for action in [Action::Allow, Action::Deny] {
            let Some(Example { request, rule }) = checked(policy, action, &calls, &requests)? else { continue };
            prop_assert_eq!(evaluate(&compiled, &id, request.as_ref()), action, "{:?}", request);
            let named = evaluate_denials(&compiled, &id, &request.unwrap_or_default()).map(|name| split_revision(name).0);
            let position = |name: &str| name.split_once('#').map(|(_, position)| position.parse().unwrap());
            let by = rule.verdict.by.filter(|_| action == Action::Deny);
            prop_assert_eq!(named.map(position), by.map(|by| by.permission));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn no_difference_between_two_policies_is_missed(
        cases in [draw::case(draw::any_protocol()), draw::case(draw::any_protocol())],
        requests in prop::collection::vec(draw::request(), 8),
    ) {
        let source = &"web".into();
        let [one, other] = cases.each_ref().map(|case| Policy { intentions: &case.intentions, terms: case.terms, source });
        let action = |policy: Policy<'_>, request| verdict(policy.intentions, policy.terms, source, Some(request)).action;
        let differs = |request| action(one, request) == Action::Allow && action(other, request) == Action::Deny;
        let found = difference(one, other, &mut Budget::default()).unwrap();
        prop_assert!(found.as_ref().map_or_else(|| !requests.iter().any(differs), differs), "{:?}", found);
        prop_assert_eq!(difference(one, one, &mut Budget::default()), Ok(None));
    }
}

#[test]
fn long_lists_of_permissions_have_a_result() {
    long_lists(40);
}

#[test]
#[ignore = "takes minutes: make soak"]
fn thousands_of_long_lists_of_permissions_have_a_result() {
    long_lists(3000);
}

/// Searches random lists of up to 60 permissions for all requests, and for those of some of their permissions: a set
/// that an earlier permission covers makes the search visit every rule.
fn long_lists(cases: u32) {
    let list = prop::collection::vec(prop_oneof![1 => draw::permission(), 3 => varied_permission()], 1..=60);
    let default = select(&[DefaultPolicy::Allow, DefaultPolicy::Deny][..]);
    let drawn = (list, default, any::<[Index; 2]>(), prop::collection::vec(draw::request(), 2));
    let config = ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() };
    let result = TestRunner::new(config).run(&drawn, |(permissions, default, picks, mut requests)| {
        let intentions = intentions(&permissions);
        let terms = http(default);
        let policy = Policy { intentions: &intentions, terms, source: &"web".into() };
        for calls in [Calls::default()].into_iter().chain(picks.map(|pick| calls(pick.get(&permissions)))) {
            for action in [Action::Allow, Action::Deny] {
                let found = checked(policy, action, &calls, &requests)?;
                requests.extend(found.and_then(|example| example.request));
            }
        }
        Ok(())
    });
    result.unwrap();
}

/// Searches, and checks the result: an example belongs to `calls` and gets the decision by the named rule; without an
/// example, none of `requests` is one. Only a search among no requests may lack a result.
fn checked(
    policy: Policy<'_>,
    action: Action,
    calls: &Calls,
    requests: &[Request],
) -> Result<Option<Example>, TestCaseError> {
    let Policy { intentions, terms, source } = policy;
    let belongs = |request: &Request| !terms.protocol.is_http() || contains(calls, action, terms, request);
    let found = match find(policy, action, calls, &mut Budget::default()) {
        Ok(found) => found,
        Err(unknown) => {
            prop_assert_eq!(unknown.to_string(), "no unambiguous request meets the conditions");
            prop_assert!(!requests.iter().any(belongs));
            return Ok(None);
        }
    };
    match &found {
        Some(Example { request, rule }) => {
            prop_assert_eq!(rule.verdict.action, action);
            prop_assert_eq!(&verdict(intentions, terms, source, request.as_ref()), &rule.verdict);
            prop_assert!(request.iter().all(belongs), "{:?} is not among {:?}", request, calls);
        }
        None => {
            let is_example =
                |one: &&Request| belongs(one) && verdict(intentions, terms, source, Some(one)).action == action;
            prop_assert_eq!(requests.iter().find(is_example), None, "{:?} among {:?}", action, calls);
        }
    }
    Ok(found)
}

/// Whether a search for `action` among `calls` has to consider the request, by the reference implementation.
fn contains(calls: &Calls, action: Action, terms: Terms, request: &Request) -> bool {
    let matches = |action, http, jwt| {
        let permission = Permission { action: Some(action), http: Some(http), jwt, audit: false };
        verdict(&intentions(&[permission]), terms, &"web".into(), Some(request)).by.is_some()
    };
    let any_path = HttpPermission { path_prefix: "/".into(), ..HttpPermission::default() };
    match action {
        Action::Allow => matches(Action::Deny, calls.http(), calls.jwt.clone()),
        Action::Deny => {
            matches(Action::Allow, calls.http(), calls.jwt.clone())
                && matches(Action::Allow, any_path, None)
                && request.method == request.method.to_ascii_uppercase()
        }
    }
}

#[test]
fn a_denial_for_each_of_many_tenants_is_no_exponential_work() {
    let tenant = |name: &str| HeaderPermission { name: "x-tenant".into(), exact: name.into(), ..Default::default() };
    let mut permissions: Vec<_> =
        (0..200).map(|number| with_headers(Action::Deny, [tenant(&format!("t{number}"))])).collect();
    let pattern = HeaderPermission { regex: "t[0-9]".into(), ..tenant("") };
    permissions.push(with_headers(Action::Allow, [pattern.clone()]));
    assert_eq!(allowed(&permissions), Ok(None));
    permissions.push(with_headers(Action::Allow, [HeaderPermission { regex: "t[0-9]{2}".into(), ..pattern }]));
    assert_eq!(allowed(&permissions).unwrap().unwrap().headers, [("x-tenant".to_owned(), b"t00".to_vec())]);
}

/// Denials can encode any Boolean formula. These say that each of 5 pigeons needs one of the holes for itself.
#[test]
fn denials_that_encode_a_formula_are_solved() {
    let sits = |pigeon, hole, invert| HeaderPermission {
        name: format!("p{pigeon}-{hole}"),
        present: true,
        invert,
        ..Default::default()
    };
    for (holes, is_possible) in [(4, false), (5, true)] {
        let mut permissions = Vec::new();
        for pigeon in 0..5 {
            permissions.push(with_headers(Action::Deny, (0..holes).map(|hole| sits(pigeon, hole, true))));
            let shared = (0..pigeon).flat_map(|other| (0..holes).map(move |hole| (other, hole)));
            permissions.extend(shared.map(|(other, hole)| {
                with_headers(Action::Deny, [sits(pigeon, hole, false), sits(other, hole, false)])
            }));
        }
        permissions.push(with_headers(Action::Allow, []));
        assert_eq!(allowed(&permissions).unwrap().is_some(), is_possible, "{holes} holes");
    }
}

#[test]
fn a_search_beyond_its_limits_has_no_result_and_names_the_permission() {
    let header =
        |name: &str, regex: &str| HeaderPermission { name: name.into(), regex: regex.into(), ..Default::default() };
    for (denied, wanted, reason) in [
        (header("x", "[ab]*a[ab]{24}"), header("x", "b?[ab]*a[ab]{24}"), "too complex"),
        (header("x", "y"), header(":path", "/a\\?b"), "header :path"),
    ] {
        let permissions = [with_headers(Action::Deny, [denied]), with_headers(Action::Allow, [wanted])];
        let unknown = allowed(&permissions).unwrap_err().to_string();
        assert!(unknown.starts_with("intention web => api, permission 1: ") && unknown.contains(reason), "{unknown}");
    }
}

/// A request that the permissions allow under the default policy `deny`.
fn allowed(permissions: &[Permission]) -> Result<Option<Request>, Unknown> {
    let policy =
        Policy { intentions: &intentions(permissions), terms: http(DefaultPolicy::Deny), source: &"web".into() };
    Ok(find(policy, Action::Allow, &Calls::default(), &mut Budget::default())?.and_then(|example| example.request))
}

fn with_headers(action: Action, headers: impl IntoIterator<Item = HeaderPermission>) -> Permission {
    let http = HttpPermission { header: headers.into_iter().collect(), ..HttpPermission::default() };
    Permission { action: Some(action), http: Some(http), ..Permission::default() }
}

fn http(default: DefaultPolicy) -> Terms {
    Terms { default, protocol: Protocol::Http, guard_paths: true }
}

fn intentions(permissions: &[Permission]) -> Vec<Intention> {
    let source = Source { name: "web".into(), permissions: permissions.to_vec(), ..Source::default() };
    let entry = ServiceIntentions { name: DESTINATION.into(), sources: vec![source], ..ServiceIntentions::default() };
    entry.intentions(1, 1).collect()
}

/// The requests of a permission, without the regular expressions that validation refuses in an assertion.
fn calls(permission: &Permission) -> Calls {
    let HttpPermission { path_exact, path_prefix, path_regex, mut header, methods } = permission.http.clone().unwrap();
    header.retain(|header| re2::translate(&header.regex).is_some());
    let path_regex = if re2::translate(&path_regex).is_some() { path_regex } else { String::new() };
    Calls { path_exact, path_prefix, path_regex, header, methods, jwt: permission.jwt.clone(), ..Calls::default() }
}

/// A permission over more paths, headers and values than those of [`draw`], so that few of a long list are shadowed.
fn varied_permission() -> impl Strategy<Value = Permission> {
    let path = (0..8, "/(a|b|api|admin|v[12])(/(a|b|users|x[0-9])){0,2}").prop_map(|(form, path)| {
        let none = HttpPermission::default();
        match form {
            0 => none,
            1 | 2 => HttpPermission { path_exact: path, ..none },
            3 | 4 => HttpPermission { path_prefix: path, ..none },
            5 => HttpPermission { path_regex: format!("{path}/[0-9]+(/.*)?"), ..none },
            6 => HttpPermission { path_regex: format!(".*{path}/.*"), ..none },
            _ => HttpPermission { path_regex: format!("/[^/]+{path}.*\\.(json|xml)"), ..none },
        }
    });
    let header = ("x-[a-j]", 0..6, "[tu][0-9]?", prop::bool::weighted(0.3)).prop_map(|(name, form, value, invert)| {
        let none = HeaderPermission { name, invert, ..HeaderPermission::default() };
        match form {
            0 => HeaderPermission { present: true, ..none },
            1 => HeaderPermission { exact: value, ..none },
            2 => HeaderPermission { prefix: value, ..none },
            3 => HeaderPermission { suffix: value, ignore_case: true, ..none },
            4 => HeaderPermission { contains: value, ..none },
            _ => HeaderPermission { regex: format!("{value}[a-z0-9]*"), ..none },
        }
    });
    let methods = prop::sample::subsequence(&["GET", "POST", "PUT", "DELETE"][..], 0..=2);
    let action = select(&[Action::Allow, Action::Deny][..]);
    (action, path, prop::collection::vec(header, 0..=3), methods).prop_map(|(action, path, header, methods)| {
        let http = HttpPermission { header, methods: methods.into_iter().map(str::to_owned).collect(), ..path };
        Permission { action: Some(action), http: Some(http), ..Permission::default() }
    })
}
