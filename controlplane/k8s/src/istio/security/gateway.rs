//! Converts the policies of a gateway into what a Gateway can enforce: lists of client addresses, a JWT for all requests,
//! external authorization, and rules in its routes.

use serde_json::{Value, json};

use super::authorizer::Location;
use super::condition::{Caller, Calls, Condition};
use super::decisions::{Decision, Decisions, Peer, Test};
use super::gateway_routes;
use super::policy::{Applied, Policy};
use crate::istio::input::Input;
use crate::istio::output::Output;
use crate::istio::traffic::{Gateway, suggests_gateway};
use crate::kubernetes::resource::{GATEWAY, SERVICE};

const TOO_FINE: &str = "with a JWT, or with routes that are not converted, it can only test addresses and require the JWT for all \
     requests, so select the workloads behind it";
/// The most rules in the `extAuthz` of one TrafficPolicy.
const CHECK_RULES_MAX: usize = 8;
/// The labels that name an application, which a gateway does not share with one.
pub(super) const NAME_LABELS: [&str; 2] = ["app", "app.kubernetes.io/name"];

pub(super) fn convert(input: &Input<'_>, gateway: &Gateway, policies: &[Policy<'_>], output: &mut Output) {
    let doubtful = Applied(policies.iter().filter(|policy| is_doubtful(input, policy, gateway, policies)).collect());
    if !doubtful.0.is_empty() {
        doubtful.report(&format!(
            "the Gateway {} refuses all clients, because the policy may be for it: add its Deployment to the input",
            gateway.key
        ));
        return gateway.restrict("clients", json!({"sourceRanges": closed()}), output);
    }

    add_checks(gateway, &Applied(policies.iter().filter(|policy| policy.applies_to(gateway)).collect()), output);

    let mut required = None;
    let mut seen = Vec::new();
    for pods in &gateway.deployment.pods {
        let mut applied = Applied::to(pods, policies);
        applied.0.extend(policies.iter().filter(|policy| policy.gateways.contains(&gateway.key)));
        let names: Vec<_> =
            applied.0.iter().map(|policy| (&policy.spec.source.kind, &policy.spec.source.key)).collect();
        if seen.contains(&names) {
            continue;
        }
        seen.push(names);

        let report = |why: &str| {
            let causes = Applied(
                applied.0.iter().copied().filter(|policy| policy.has_conditions() && policy.check.is_none()).collect(),
            );
            causes.report(&format!("the Gateway {} serves fewer requests than in Istio: {why}", gateway.key));
        };

        let has_tokens = !applied.providers().is_empty();
        let (of_addresses, of_requests) = split(&applied, has_tokens || !gateway.is_of_gateway_api());
        let mut ranges = addresses(&of_addresses, &report);
        if !of_requests.0.is_empty() && !has_tokens {
            gateway_routes::restrict(gateway, &of_requests, &report, output);
            for policy in of_requests.0.iter().filter(|policy| policy.has_conditions()) {
                policy.spec.note(&format!(
                    "the converted routes of {} enforce the rules; routes that you add do not",
                    gateway.key
                ));
            }
        } else if has_tokens {
            let providers = accepted_tokens(&of_requests, &report);
            if let Some(header) = forgeable_header(&of_requests, &providers) {
                report(&format!(
                    "clients could forge the header {header}, so let all jwtRules output the same headers"
                ));
                ranges = Some(closed());
            }
            if providers.is_empty() || *required.get_or_insert_with(|| providers.clone()) != providers {
                report(TOO_FINE);
                ranges = Some(closed());
            }
        }
        if let Some(ranges) = ranges {
            gateway.restrict("clients", json!({"sourceRanges": ranges}), output);
        }
    }
    if let Some(providers) = required {
        gateway.restrict("tokens", json!({"jwt": {"providers": providers}}), output);
    }
}

/// Adds the TrafficPolicies for external authorization.
fn add_checks(gateway: &Gateway, applied: &Applied<'_>, output: &mut Output) {
    let checking = Applied(applied.0.iter().copied().filter(|policy| policy.check.is_some()).collect());
    let checks = checking.checks();
    let Some(authorizer) = checks.first().map(|check| &check.authorizer) else { return };

    // A request that two policies match would be checked by only one of them.
    let settings = if checks.iter().any(|check| check.authorizer != *authorizer) {
        Err("a gateway can have only one extension provider".to_owned())
    } else if authorizer.is_grpc && gateway.has_connections() {
        Err("it cannot check the connections of its TCP and TLS listeners".to_owned())
    } else {
        authorizer.for_gateways()
    };
    let settings = match settings {
        Ok(settings) => settings,
        Err(why) => {
            checking.report(&format!("the Gateway {} refuses all clients: {why}", gateway.key));
            return gateway.restrict("unchecked", json!({"sourceRanges": closed()}), output);
        }
    };

    if applied.providers().iter().flat_map(|provider| &provider.token_headers).any(|name| authorizer.may_set(name)) {
        checking.report(&format!("the Gateway {} requires its JWT before the authorizer can add one", gateway.key));
    }
    if let Location::Service(service) = &authorizer.location {
        output.grant(&GATEWAY, &gateway.key.namespace, &SERVICE, service);
    }

    let rules = checks.iter().map(|check| check.rules.clone()).collect::<Option<Vec<_>>>();
    let Some(rules) = rules.map(|lists| lists.concat()) else {
        return gateway.restrict("authorization", json!({"extAuthz": settings}), output);
    };
    for rules in rules.chunks(CHECK_RULES_MAX) {
        let mut spec = json!({"extAuthz": settings});
        spec["extAuthz"]["rules"] = json!(rules);
        gateway.restrict("authorization", spec, output);
    }
}

/// Whether a gateway could allow too much, because the policy depends on a namespace or labels that were guessed.
fn is_doubtful(input: &Input<'_>, policy: &Policy<'_>, gateway: &Gateway, all: &[Policy<'_>]) -> bool {
    let Some(guess) = &gateway.deployment.guess else { return false };
    let is_for_others =
        policy.selector.iter().any(|(key, value)| guess.labels.get(key).is_some_and(|own| own != value));
    if !policy.restricts() || !policy.gateways.is_empty() || is_for_others {
        return false;
    }

    let pods = &gateway.deployment.pods[0];
    let is_in_reach = policy.reaches(&pods.account.namespace);
    if gateway.is_of_gateway_api() && (policy.selects(pods) || !is_in_reach) {
        return false;
    }
    let mut names = policy.selector.values().map(String::as_str).chain([policy.spec.namespace()]);
    let is_near_gateways = is_in_reach || names.any(suggests_gateway);
    if guess.has_namespace && !is_near_gateways {
        return false;
    }

    if policy.selects(pods) && (policy.is_in_root || guess.has_namespace) {
        // Applying a policy by mistake is safe, unless it adds to what others allow.
        let needs_guess = |policy: &Policy<'_>| policy.selector.keys().any(|key| !guess.labels.contains_key(key));
        let mut certain = all.iter().filter(|other| other.selects(pods) && !needs_guess(other));
        let adds_tokens = !policy.providers.is_empty();
        return needs_guess(policy)
            && certain.any(|other| {
                (policy.allows.is_some() && other.allows.is_some()) || (adds_tokens && other.restricts())
            });
    }

    let names_application = NAME_LABELS.iter().any(|label| policy.selector.contains_key(*label));
    if input.workloads.iter().any(|workload| policy.selects(workload)) {
        return !names_application || pods.has_labels(&policy.selector);
    }
    !names_application || is_near_gateways
}

/// The policies for the address lists, and the others. A client must pass both, so all that allow stay together.
fn split<'a>(applied: &Applied<'a>, can_test_requests: bool) -> (Applied<'a>, Applied<'a>) {
    let allows_by_address = applied.0.iter().all(|policy| policy.allows.is_none() || tests_only_addresses(policy));
    let (of_addresses, of_requests) = applied.0.iter().copied().partition(|policy| {
        !can_test_requests || (tests_only_addresses(policy) && (policy.allows.is_none() || allows_by_address))
    });
    (Applied(of_addresses), Applied(of_requests))
}

fn tests_only_addresses(policy: &Policy<'_>) -> bool {
    policy.providers.is_empty() && policy.leaves().iter().all(|leaf| matches!(leaf, Condition::Test(Test::Address(..))))
}

/// The `sourceRanges`; `None` if all clients pass.
fn addresses(applied: &Applied<'_>, report: &dyn Fn(&str)) -> Option<Value> {
    let decisions = applied.decide(Calls { caller: Caller::Unknown, port: None, is_http: false }).ok();
    if decisions.as_ref().and_then(Decisions::constant) == Some(true) {
        return None;
    }
    if !applied.0.iter().all(|policy| tests_only_addresses(policy)) {
        report(TOO_FINE);
    }

    Some(ranges_or_closed(decisions.as_ref(), report))
}

pub(super) fn ranges_or_closed(decisions: Option<&Decisions<'_>>, report: &dyn Fn(&str)) -> Value {
    decisions.and_then(source_ranges).unwrap_or_else(|| {
        report("the rules do not fit into one list of denied and one of allowed addresses");
        closed()
    })
}

/// The providers, each with claims, whose tokens Istio accepts for every request.
fn accepted_tokens(applied: &Applied<'_>, report: &dyn Fn(&str)) -> Vec<Value> {
    let Ok(allowed) = applied.decide(Calls { caller: Caller::Unknown, port: None, is_http: true }) else {
        return Vec::new();
    };
    let mut leaves = applied.0.iter().flat_map(|policy| policy.leaves());
    let mut is_exact =
        leaves.all(|leaf| matches!(leaf, Condition::Test(Test::Token | Test::Issuer(_) | Test::Claim(..))));

    let mut accepted = Vec::new();
    for decision in allowed.0.iter().filter(|decision| decision.result) {
        is_exact &= !decision.tests.is_empty();
        for provider in applied.providers() {
            if decision.tests.iter().any(|test| matches!(test, Test::Issuer(issuer) if *issuer != provider.issuer)) {
                continue;
            }

            let mut tests = vec![Test::Issuer(provider.issuer)];
            let mut claims = Vec::new();
            for test in &decision.tests {
                if let Test::Claim(path, value) = test {
                    tests.push(test.clone());
                    claims.push(json!({"path": path, "value": value}));
                }
            }

            let with_token =
                Decisions(vec![Decision { tests, result: true }, Decision { tests: Vec::new(), result: false }]);
            let item = json!({"name": provider.name, "verifyClaims": claims});
            if !with_token.is_within(&allowed).unwrap_or(false) {
                is_exact = false;
            } else if !accepted.contains(&item) {
                accepted.push(item);
            }
        }
    }

    if !is_exact {
        report(TOO_FINE);
    }
    for policy in applied.0.iter().filter(|policy| !policy.providers.is_empty() && !accepted.is_empty()) {
        policy.spec.note("a Gateway answers a request without a token with status 401");
    }
    accepted
}

/// A header that one provider sets and an accepted one does not. A gateway may remove only the headers of the provider
/// that has verified the token, so the client's own value would reach the application.
fn forgeable_header(applied: &Applied<'_>, accepted: &[Value]) -> Option<String> {
    let all = applied.providers();
    let mut used = all.iter().filter(|provider| accepted.iter().any(|item| item["name"] == provider.name));
    used.find_map(|provider| all.iter().find_map(|other| other.headers.difference(&provider.headers).next().cloned()))
}

pub(super) fn closed() -> Value {
    json!({"denyDirect": ["0.0.0.0/0", "::/0"]})
}

/// `None` unless the decisions deny some addresses, and then allow all others or those of one kind of list.
fn source_ranges(decisions: &Decisions<'_>) -> Option<Value> {
    let (last, listed) = decisions.0.split_last()?;
    let mut ranges = Value::Null;
    let mut allowed = None::<Peer>;
    for decision in listed {
        let [Test::Address(peer, networks)] = &decision.tests[..] else { return None };
        if allowed.is_some_and(|earlier| !decision.result || earlier != *peer) {
            return None;
        }
        if decision.result {
            allowed = Some(*peer);
        }

        let field = match (decision.result, peer) {
            (true, Peer::Direct) => "allowDirect",
            (true, Peer::Remote) => "allow",
            (false, Peer::Direct) => "denyDirect",
            (false, Peer::Remote) => "deny",
        };
        let mut list = ranges[field].as_array().cloned().unwrap_or_default();
        list.extend(networks.iter().map(|network| json!(network)));
        ranges[field] = list.into();
    }
    Some(if last.result || allowed.is_some() { ranges } else { closed() })
}
