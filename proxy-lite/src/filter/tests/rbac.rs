//! The principals, permissions and ends of RBAC policies.

use std::borrow::Cow;

use serde_json::{Value, json};
use weft_proto::envoy::matcher::metadata_matcher::PathSegment;
use weft_proto::envoy::matcher::metadata_matcher::path_segment::Segment;
use weft_proto::envoy::matcher::value_matcher::MatchPattern;
use weft_proto::envoy::matcher::{ListMatcher, MetadataMatcher, OrMatcher, PathMatcher, ValueMatcher, list_matcher};
use weft_proto::envoy::rbac::permission::{self, Rule};
use weft_proto::envoy::rbac::principal::{self, Authenticated, Identifier};
use weft_proto::envoy::rbac::rbac::Action::{self, Allow, Deny};
use weft_proto::envoy::rbac::{Permission, Policy, Principal, SourcedMetadata};
use weft_proto::envoy::route::HeaderMatcher;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier::{self, PresentMatch, RangeMatch, StringMatch};
use weft_proto::message;

use super::support::{ANY_REQUEST, Headers, changed, ending_in, exact, id, network, path, rbac};
use crate::filter::{ClientAddresses, Rules, Verdict};
use crate::matcher::RequestAttributes;

const TO_A: Headers<'_> = Headers(&[(":path", "/a")]);
const TO_B: Headers<'_> = Headers(&[(":path", "/b")]);

/// A request with these claims by provider.
struct Claims(Value);

impl RequestAttributes for Claims {
    fn path(&self) -> &[u8] {
        b"/"
    }

    fn header(&self, _: &str) -> Option<Cow<'_, [u8]>> {
        None
    }

    fn claim(&self, path: &[String]) -> Option<&Value> {
        path.iter().try_fold(&self.0, |claims, name| claims.get(name))
    }
}

fn rules(action: Action, policies: &[(&str, Identifier, Rule)]) -> Rules {
    Rules::read(&rbac(action, policies)).unwrap()
}

fn ids(parts: [Identifier; 2]) -> principal::Set {
    message!(principal::Set { ids: parts.map(|part| message!(Principal { identifier: Some(part) })).into() })
}

fn not(identifier: Identifier) -> Identifier {
    Identifier::NotId(Box::new(message!(Principal { identifier: Some(identifier) })))
}

fn header(name: &str, header_match_specifier: Option<HeaderMatchSpecifier>) -> Rule {
    Rule::Header(message!(HeaderMatcher { name: name.to_owned(), header_match_specifier }))
}

fn groups(pattern: MatchPattern) -> MetadataMatcher {
    message!(MetadataMatcher {
        filter: "envoy.filters.http.jwt_authn".to_owned(),
        path: ["okta", "groups"]
            .map(|name| message!(PathSegment { segment: Some(Segment::Key(name.to_owned())) }))
            .into(),
        value: Some(message!(ValueMatcher { match_pattern: Some(pattern) })),
        invert: false,
    })
}

fn claim(matcher: MetadataMatcher) -> Rule {
    Rule::SourcedMetadata(message!(SourcedMetadata { metadata_matcher: Some(matcher), metadata_source: 0 }))
}

fn client(address: &str) -> Option<ClientAddresses> {
    let address = address.parse().unwrap();
    Some(ClientAddresses { direct: address, connection: address, forwarded: None })
}

fn office() -> Identifier {
    Identifier::RemoteIp(network("10.0.1.0", 24))
}

/// Whether a permission matches a request. The two actions have to decide in opposite ways.
fn matches(rule: &Rule, request: &dyn RequestAttributes) -> bool {
    let allows = |action| {
        let rules = rules(action, &[("p", id("web"), rule.clone())]);
        rules.allows_request(&rules.of("web"), request)
    };
    assert_ne!(allows(Allow), allows(Deny));
    allows(Allow)
}

#[test]
fn principals_select_callers() {
    for (principal, selected) in [
        (Identifier::Any(true), [true; 3]),
        (Identifier::Any(false), [false; 3]),
        (Identifier::Authenticated(Authenticated::default()), [true; 3]),
        (id("web"), [true, false, false]),
        (not(id("web")), [false, true, true]),
        (Identifier::OrIds(ids([id("web"), id("api")])), [true, true, false]),
        (Identifier::AndIds(ids([not(id("web")), not(id("api"))])), [false, false, true]),
    ] {
        for action in [Allow, Deny] {
            let rules = rules(action, &[("p", principal.clone(), ANY_REQUEST)]);
            assert!(!rules.has_addresses());

            for (caller, is_selected) in ["web", "api", "db"].into_iter().zip(selected) {
                let is_allowed = is_selected == (action == Allow);
                let verdict = if is_allowed { Verdict::Allowed } else { Verdict::Denied };
                assert_eq!(rules.of(caller), verdict, "{action:?} {principal:?} {caller}");
                assert_eq!(rules.allows_connection(caller), is_allowed, "{action:?} {principal:?} {caller}");
            }
        }
    }
}

#[test]
fn permissions_select_requests() {
    let permission = |rule| message!(Permission { rule: Some(rule) });
    let both = || message!(permission::Set { rules: vec![permission(path("/a")), permission(header("x-user", None))] });
    let requests = [
        Headers(&[(":path", "/a"), ("x-user", "ann")]),
        Headers(&[(":path", "/b"), ("x-user", "")]),
        Headers(&[(":path", "/b"), (":authority", "api")]),
    ];

    for (rule, selected) in [
        (ANY_REQUEST, [true; 3]),
        (Rule::Any(false), [false; 3]),
        (path("/a"), [true, false, false]),
        (Rule::NotRule(Box::new(permission(path("/a")))), [false, true, true]),
        (Rule::AndRules(both()), [true, false, false]),
        (Rule::OrRules(both()), [true, true, false]),
        (header("X-User", Some(StringMatch(exact("ann")))), [true, false, false]),
        (header("x-user", Some(StringMatch(exact("")))), [false, true, false]),
        (header("x-user", Some(PresentMatch(true))), [true, true, false]),
        (header("x-user", Some(PresentMatch(false))), [false, false, true]),
        (header("Host", Some(StringMatch(exact("api")))), [false, false, true]),
    ] {
        assert_eq!(requests.each_ref().map(|request| matches(&rule, request)), selected, "{rule:?}");
    }
}

#[test]
fn a_claim_matches_as_a_string_or_within_a_list() {
    let value = |pattern: &MatchPattern| message!(ValueMatcher { match_pattern: Some(pattern.clone()) });
    let text = MatchPattern::StringMatch(exact("ops"));
    let one_of = list_matcher::MatchPattern::OneOf(Box::new(value(&text)));
    let list = MatchPattern::ListMatch(Box::new(message!(ListMatcher { match_pattern: Some(one_of) })));
    let either = MatchPattern::OrMatch(message!(OrMatcher { value_matchers: vec![value(&text), value(&list)] }));
    let values = [json!("ops"), json!(["dev", "ops"]), json!("dev"), json!(["dev"]), json!(1)];

    for (pattern, selected) in [
        (text, [true, false, false, false, false]),
        (list, [false, true, false, false, false]),
        (either, [true, true, false, false, false]),
    ] {
        let rule = claim(groups(pattern));
        let found = values.each_ref().map(|value| matches(&rule, &Claims(json!({"okta": {"groups": value}}))));
        assert_eq!(found, selected, "{rule:?}");
    }

    let present = claim(groups(MatchPattern::PresentMatch(true)));
    assert!(matches(&present, &Claims(json!({"okta": {"groups": "dev"}}))));
    assert!(!matches(&present, &Claims(json!({"other": {"groups": "dev"}}))));
}

#[test]
fn each_address_principal_reads_its_own_address() {
    let addresses = ClientAddresses {
        direct: [10, 0, 0, 1].into(),
        connection: [10, 0, 0, 2].into(),
        forwarded: Some([10, 0, 0, 3].into()),
    };
    let not_forwarded = ClientAddresses { forwarded: None, ..addresses };
    #[allow(deprecated)]
    let source_ip: fn(_) -> _ = Identifier::SourceIp;

    for (principal, addresses, own) in [
        (source_ip, addresses, "10.0.0.2"),
        (Identifier::DirectRemoteIp, addresses, "10.0.0.1"),
        (Identifier::RemoteIp, addresses, "10.0.0.3"),
        (Identifier::RemoteIp, not_forwarded, "10.0.0.2"),
    ] {
        for listed in ["10.0.0.1", "10.0.0.2", "10.0.0.3"] {
            let rules = rules(Allow, &[("p", principal(network(listed, 32)), ANY_REQUEST)]);
            assert_eq!(rules.allows_client(Some(addresses), None), listed == own, "{rules:?}");
        }
    }
}

#[test]
fn a_network_covers_its_addresses_even_if_they_are_mapped_to_ipv6() {
    for (address, is_inside) in [
        ("10.0.0.255", false),
        ("10.0.1.0", true),
        ("10.0.1.255", true),
        ("10.0.2.0", false),
        ("::ffff:10.0.1.1", true),
    ] {
        let allows = |action| rules(action, &[("p", office(), ANY_REQUEST)]).allows_client(client(address), None);
        assert_eq!([Allow, Deny].map(allows), [is_inside, !is_inside], "{address}");
    }
}

#[test]
fn an_address_policy_for_some_requests_denies_tcp_connections() {
    for (action, expected) in [(Allow, [true, false, false]), (Deny, [false, true, false])] {
        let rules = rules(action, &[("p", office(), path("/a"))]);
        let requests: [Option<&dyn RequestAttributes>; 3] = [Some(&TO_A), Some(&TO_B), None];

        assert_eq!(requests.map(|request| rules.allows_client(client("10.0.1.1"), request)), expected);
        assert_eq!(requests.map(|request| rules.allows_client(client("10.0.2.1"), request)), [action == Deny; 3]);
    }
}

#[test]
fn rules_with_addresses_deny_a_client_whose_address_is_unknown() {
    let both = || ids([id("web"), office()]);
    for principal in [office(), not(office()), Identifier::OrIds(both()), Identifier::AndIds(both())] {
        for action in [Allow, Deny] {
            let rules = rules(action, &[("a", id("db"), ANY_REQUEST), ("b", principal.clone(), ANY_REQUEST)]);
            assert!(rules.has_addresses());
            assert_eq!(rules.of("web"), Verdict::Denied);
            assert!(!rules.allows_connection("web"));
            assert!(!rules.allows_client(None, None));
        }
    }
}

#[test]
fn a_temporary_policy_matches_until_its_end() {
    for (seconds, is_in_force) in [(3600, true), (0, false)] {
        let rules = rules(Allow, &[(&ending_in(seconds), Identifier::Any(true), ANY_REQUEST)]);
        // A connection keeps its verdict, so that must not be final.
        let kept = Verdict::ByRequest(vec![0]);

        assert_eq!(rules.allows_request(&kept, &TO_A), is_in_force);
        assert_eq!(rules.of("web"), if is_in_force { kept } else { Verdict::Denied });
        assert_eq!(rules.allows_connection("web"), is_in_force);
        assert_eq!(rules.allows_client(client("10.0.0.1"), None), is_in_force);
    }
}

#[test]
fn the_next_end_is_the_earliest_of_the_callers_current_policies() {
    let rules = rules(
        Allow,
        &[
            (&ending_in(0), id("web"), ANY_REQUEST),
            (&ending_in(1000), id("api"), ANY_REQUEST),
            (&ending_in(2000), id("web"), ANY_REQUEST),
            (&ending_in(3000), id("web"), ANY_REQUEST),
            ("always", Identifier::Any(true), ANY_REQUEST),
        ],
    );

    assert!((1900..=2000).contains(&rules.next_end("web").unwrap().as_secs()));
    assert_eq!(rules.next_end("db"), None);
}

#[test]
fn the_first_matching_policy_is_found_in_the_order_of_names() {
    let rules =
        rules(Deny, &[("c", id("web"), ANY_REQUEST), ("b", id("web"), path("/a")), ("a", id("api"), path("/a"))]);

    assert_eq!(rules.first_match("web", &TO_A), Some("b"));
    assert_eq!(rules.first_match("web", &TO_B), Some("c"));
    assert_eq!(rules.first_match("api", &TO_B), None);
}

#[test]
fn rules_that_cannot_be_enforced_are_rejected() {
    let of_caller = |principal| rbac(Allow, &[("p", principal, ANY_REQUEST)]);
    let of_request = |rule| rbac(Allow, &[("p", id("web"), rule)]);
    let of_claim = |matcher| of_request(claim(matcher));
    let with =
        |change: fn(&mut Policy)| changed(of_caller(id("web")), |wire| wire.policies.values_mut().for_each(change));
    let present = || groups(MatchPattern::PresentMatch(true));
    assert!(Rules::read(&of_claim(present())).is_ok());

    for (wire, reason) in [
        (rbac(Action::Log, &[]), "action LOG"),
        (rbac(Allow, &[("weft:until:soon:a", id("web"), ANY_REQUEST)]), "no valid end"),
        (with(|policy| policy.condition = Some(Default::default())), "CEL conditions"),
        (with(|policy| policy.checked_condition = Some(Default::default())), "CEL conditions"),
        (of_caller(not(Identifier::UrlPath(PathMatcher::default()))), "type of RBAC principal"),
        (of_caller(Identifier::RemoteIp(network("10.0.0.0", 33))), "invalid network"),
        (of_request(Rule::UrlPath(PathMatcher::default())), "has no path"),
        (of_request(header("a", Some(RangeMatch(Default::default())))), "type of header matcher"),
        (of_request(Rule::Header(message!(HeaderMatcher { invert_match: true }))), "inverted"),
        (of_request(Rule::Header(message!(HeaderMatcher { treat_missing_header_as_empty: true }))), "inverted"),
        (of_claim(message!(MetadataMatcher { filter: "lua".to_owned(), ..present() })), "metadata of jwt_authn"),
        (of_claim(message!(MetadataMatcher { invert: true, ..present() })), "metadata of jwt_authn"),
        (of_claim(message!(MetadataMatcher { value: None, ..present() })), "has no value"),
        (of_claim(groups(MatchPattern::PresentMatch(false))), "type of value matcher"),
        (of_claim(groups(MatchPattern::ListMatch(Box::default()))), "has no pattern"),
    ] {
        let fault = Rules::read(&wire).unwrap_err();
        assert!(fault.contains(reason), "expected {reason:?} in {fault:?}");
    }
}
