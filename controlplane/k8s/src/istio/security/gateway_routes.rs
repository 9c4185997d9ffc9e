//! Enforces a gateway's rules for hosts, paths and methods in its converted routes.
//!
//! Each rule of a route is split until only the client's address is left to decide, which a TrafficPolicy of the rule tests.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::condition::{Caller, Calls, Condition};
use super::decisions::{Decisions, Pattern, Test};
use super::gateway::{closed, ranges_or_closed};
use super::policy::Applied;
use super::route_match::{Overlap, is_for_all, may_share_paths, overlap};
use crate::gateway_api::hostnames::{covers, intersection, specificity};
use crate::istio::input::items;
use crate::istio::output::Output;
use crate::istio::traffic::{Gateway, ITEMS_MAX, PART, any_path};
use crate::kubernetes::Key;
use crate::kubernetes::resource::{HTTP_ROUTE, TCP_ROUTE, TLS_ROUTE, TRAFFIC_POLICY};
use crate::names::digest;

const UNTESTABLE: &str = "routes can test only hosts, paths, methods and addresses";
const NOT_SPLIT: &str = "a route's match or rewrite cannot be combined with the rule's path or host";

/// A rule of an HTTPRoute, and the `sourceRanges` that its clients must pass.
struct Guarded {
    rule: Value,
    ranges: Option<Value>,
}

/// `report` gets the reasons why the routes refuse more than the policies.
pub(super) fn restrict(gateway: &Gateway, applied: &Applied<'_>, report: &dyn Fn(&str), output: &mut Output) {
    let decide = |is_http| applied.decide(Calls { caller: Caller::Unknown, port: None, is_http });
    let requests = decide(true).unwrap_or_else(|_| {
        report("the rules are too long");
        Decisions::always(false)
    });
    let mut leaves = applied.0.iter().flat_map(|policy| policy.leaves());
    if leaves.any(|leaf| matches!(leaf, Condition::Caller(_) | Condition::Port(_) | Condition::Unknown)) {
        report(UNTESTABLE);
    }

    let routes = output.take_routes(&HTTP_ROUTE, &gateway.key);
    for (key, spec) in &routes {
        let is_other = |(other, theirs): &&(Key, Value)| {
            theirs["parentRefs"] == spec["parentRefs"] && !are_parts_of_one_route(key, other)
        };
        let others: Vec<_> = routes.iter().filter(is_other).map(|(_, spec)| spec).collect();
        restrict_route(key, spec, &others, &requests, report, output);
    }

    let connections = decide(false).ok().and_then(|decisions| decisions.constant());
    if connections != Some(true) && gateway.has_connections() {
        output.take_routes(&TCP_ROUTE, &gateway.key);
        output.take_routes(&TLS_ROUTE, &gateway.key);
        if connections.is_none() {
            report("its TCP and TLS routes are left out, because they cannot test addresses");
        }
    }
}

fn are_parts_of_one_route(key: &Key, other: &Key) -> bool {
    key.namespace == other.namespace && without_part(&key.name) == without_part(&other.name)
}

fn without_part(name: &str) -> &str {
    match name.rsplit_once(PART) {
        Some((first, number)) if number.len() == 3 && number.parse::<u16>().is_ok() => first,
        Some(_) | None => name,
    }
}

/// `others` are the other routes of the same listener.
fn restrict_route(
    key: &Key,
    spec: &Value,
    others: &[&Value],
    decisions: &Decisions<'_>,
    report: &dyn Fn(&str),
    output: &mut Output,
) {
    let own = own_hostnames(spec);
    let sharing = others.iter().filter(|other| !own_hostnames(other).is_disjoint(&own));
    let neighbours: Vec<_> = sharing.flat_map(|other| items(&other["rules"])).collect();

    let mut groups = Vec::<(Vec<String>, Vec<Value>)>::new();
    for host in hostnames(spec, decisions) {
        let of_owners = rules_of_owners(&host, &own, others);
        if of_owners.iter().any(|rule| is_for_all(rule)) {
            continue;
        }

        let guarded = if of_owners.is_empty() {
            guard_all(spec, &for_host(decisions, &host, report), &neighbours, report)
        } else {
            // The requests that the owners do not match must not reach this route under its wider name.
            vec![Guarded { rule: json!({"matches": [{"path": any_path()}]}), ranges: Some(closed()) }]
        };
        let rules: Vec<_> = guarded.into_iter().map(|part| part.finish(&key.namespace, output)).collect();

        match groups
            .iter_mut()
            .find(|(hosts, known)| *known == rules && hosts.len() < ITEMS_MAX && !hosts[0].is_empty())
        {
            Some((hosts, _)) if !host.is_empty() => hosts.push(host),
            Some(_) | None => groups.push((vec![host], rules)),
        }
    }

    // The names sort in the order of the rules.
    for (group, (mut hosts, rules)) in groups.into_iter().enumerate() {
        hosts.retain(|host| !host.is_empty());
        for (part, rules) in rules.chunks(ITEMS_MAX).enumerate() {
            let name = if group + part == 0 { key.name.clone() } else { format!("{}-{group}-{part:03}", key.name) };
            let spec = json!({"parentRefs": spec["parentRefs"], "hostnames": hosts, "rules": rules});
            output.add(&HTTP_ROUTE, &Key::new(&key.namespace, &name), spec);
        }
    }
}

/// The rules of the routes that name a host more specifically than a route with the names `own`. Istio gives them all its requests.
fn rules_of_owners<'a>(host: &str, own: &BTreeSet<String>, others: &[&'a Value]) -> Vec<&'a Value> {
    let rank =
        |names: &BTreeSet<String>| names.iter().filter(|name| covers(name, host)).map(|name| specificity(name)).min();
    let Some(own_rank) = rank(own) else { return Vec::new() };

    let mut rules = Vec::new();
    for other in others {
        if rank(&own_hostnames(other)).is_some_and(|theirs| theirs < own_rank) {
            rules.extend(items(&other["rules"]));
        }
    }
    rules
}

fn own_hostnames(spec: &Value) -> BTreeSet<String> {
    let names: BTreeSet<String> = crate::lenient::decode(&spec["hostnames"]);
    if names.is_empty() { BTreeSet::from([String::new()]) } else { names }
}

/// A route's host names, and the narrower ones within them that the policies name. The empty name stands for all hosts.
fn hostnames(spec: &Value, decisions: &Decisions<'_>) -> BTreeSet<String> {
    let own = own_hostnames(spec);
    let mut all = own.clone();
    for test in decisions.0.iter().flat_map(|decision| &decision.tests) {
        if let Test::Host(pattern) = test
            && let Some(name) = hostname(*pattern)
        {
            all.extend(own.iter().filter_map(|wide| intersection(wide, &name)).map(str::to_owned));
        }
    }
    all
}

/// The host name for the same hosts as a pattern, whatever their ports.
fn hostname(pattern: Pattern<'_>) -> Option<String> {
    let name = match pattern {
        Pattern::Exact(text) => without_port(text).to_owned(),
        Pattern::Prefix(text) if text.contains(':') => without_port(text).to_owned(),
        Pattern::Suffix(text) if text.starts_with('.') => format!("*{}", without_port(text)),
        Pattern::Prefix(_) | Pattern::Suffix(_) => return None,
    };
    let name = name.to_lowercase();
    let is_label =
        |part: &str| !part.is_empty() && part.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
    let is_name = name.trim_start_matches("*.").split('.').all(is_label) && name.parse::<std::net::IpAddr>().is_err();
    is_name.then_some(name)
}

fn without_port(host: &str) -> &str {
    host.split(':').next().unwrap_or(host)
}

/// The decisions for the requests that a route gets under one host name. Narrower names have routes of their own.
fn for_host<'a>(decisions: &Decisions<'a>, host: &str, report: &dyn Fn(&str)) -> Decisions<'a> {
    let mut rest = decisions.clone();
    for test in decisions.0.iter().flat_map(|decision| &decision.tests) {
        let holds = if let Test::Host(pattern) = test {
            host_matches(*pattern, host)
        } else if test.needs_token() {
            // Without a RequestAuthentication, no request has a token.
            Some(false)
        } else {
            continue;
        };
        if holds.is_none() && !is_second_spelling(test, decisions) {
            report(NOT_SPLIT);
        }
        rest = rest.assuming(test, holds);
    }
    rest
}

/// `None` if the result depends on the request.
fn host_matches(pattern: Pattern<'_>, host: &str) -> Option<bool> {
    let is_exact = !host.is_empty() && !host.starts_with('*');
    let matches = match (hostname(pattern), pattern) {
        (Some(name), _) => intersection(&name, host) == Some(host),
        (None, Pattern::Prefix(text)) if is_exact => host.starts_with(&text.to_lowercase()),
        (None, Pattern::Suffix(text)) if is_exact => host.ends_with(&without_port(text).to_lowercase()),
        (None, Pattern::Exact(text)) if is_exact => host == without_port(text),
        (None, _) => return None,
    };
    if matches && has_port(pattern) { None } else { Some(matches) }
}

fn has_port(pattern: Pattern<'_>) -> bool {
    let (Pattern::Exact(text) | Pattern::Prefix(text) | Pattern::Suffix(text)) = pattern;
    text.contains(':')
}

/// Istio compares the port too, so policies list a host both with and without one.
fn is_second_spelling(test: &Test<'_>, decisions: &Decisions<'_>) -> bool {
    let Test::Host(pattern) = test else { return false };
    let is_first = |other: &Test<'_>| matches!(other, Test::Host(other) if !has_port(*other) && hostname(*other) == hostname(*pattern));
    has_port(*pattern) && decisions.0.iter().flat_map(|decision| &decision.tests).any(is_first)
}

/// The rules that replace those of a route. `neighbours` are the rules of other routes for the same hosts.
fn guard_all(spec: &Value, decisions: &Decisions<'_>, neighbours: &[&Value], report: &dyn Fn(&str)) -> Vec<Guarded> {
    let mut guarded = Vec::new();
    for rule in items(&spec["rules"]) {
        let parts = guard(rule, decisions, report);
        if is_for_all(rule) && parts.iter().any(|part| part.may_overtake(neighbours)) {
            report("a part of a rule for all paths may get another VirtualService's requests, so merge the two");
        }
        guarded.extend(parts);
    }
    guarded
}

/// The rules that replace one rule, in their order.
fn guard(rule: &Value, decisions: &Decisions<'_>, report: &dyn Fn(&str)) -> Vec<Guarded> {
    // An error, or a redirect to the same URL with HTTPS, tells a client nothing.
    let reveals = |filter: &Value| ["path", "hostname"].iter().any(|name| !filter["requestRedirect"][name].is_null());
    if rule["backendRefs"].is_null() && !items(&rule["filters"]).iter().any(reveals) {
        return vec![Guarded { rule: rule.clone(), ranges: None }];
    }

    let mut tests = decisions.0.iter().flat_map(|decision| &decision.tests);
    let Some(test) = tests.find(|test| !matches!(test, Test::Address(..))) else {
        return vec![Guarded { rule: rule.clone(), ranges: ranges(decisions, report) }];
    };

    let mut rules = Vec::new();
    let holds_for_rest = match overlap(rule, test) {
        Overlap::All => Some(true),
        Overlap::None => Some(false),
        Overlap::Some(narrower) => {
            let inside = decisions.assuming(test, Some(true));
            rules.extend(narrower.iter().flat_map(|rule| guard(rule, &inside, report)));
            Some(false)
        }
        Overlap::WithoutRewrite(rule) => {
            if decisions.assuming(test, Some(true)).constant() != Some(false) {
                report(NOT_SPLIT);
            }
            rules.push(Guarded { rule, ranges: Some(closed()) });
            Some(false)
        }
        Overlap::Unknown => {
            report(if matches!(test, Test::Header(..)) { UNTESTABLE } else { NOT_SPLIT });
            None
        }
    };

    let rest = guard(rule, &decisions.assuming(test, holds_for_rest), report);
    if let [only] = &rest[..]
        && rules.iter().all(|narrower| narrower.ranges == only.ranges)
    {
        return rest;
    }
    rules.extend(rest);
    rules
}

fn ranges(decisions: &Decisions<'_>, report: &dyn Fn(&str)) -> Option<Value> {
    if decisions.constant() == Some(true) {
        return None;
    }
    Some(ranges_or_closed(Some(decisions), report))
}

impl Guarded {
    /// Only a rule for all requests waits for the rules of other routes, so its parts can come before them.
    fn may_overtake(&self, neighbours: &[&Value]) -> bool {
        let is_reachable = !is_for_all(&self.rule) && self.ranges != Some(closed());
        is_reachable && neighbours.iter().any(|other| !is_for_all(other) && may_share_paths(&self.rule, other))
    }

    /// The rule with a filter for its TrafficPolicy, which is added.
    fn finish(self, namespace: &str, output: &mut Output) -> Value {
        let Self { mut rule, ranges } = self;
        let Some(ranges) = ranges else { return rule };

        let suffix = if ranges == closed() { "nobody".to_owned() } else { digest(&ranges.to_string(), 8) };
        let key = Key::new(namespace, &format!("istio-clients-{suffix}"));
        let name = output.add(&TRAFFIC_POLICY, &key, json!({"sourceRanges": ranges}));

        let reference = json!({"group": TRAFFIC_POLICY.group, "kind": TRAFFIC_POLICY.kind, "name": name});
        let mut filters = rule["filters"].as_array().cloned().unwrap_or_default();
        filters.push(json!({"type": "ExtensionRef", "extensionRef": reference}));
        rule["filters"] = filters.into();
        rule
    }
}
