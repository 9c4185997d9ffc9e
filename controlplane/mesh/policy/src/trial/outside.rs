//! The part of a trial about hosts outside the mesh. The proxies report all these connections anyway, so the servers judge them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use weft_mesh::outside::{self, Destinations};
use weft_model::intention::DefaultPolicy;
use weft_model::trial::Trial;
use weft_model::{ServiceName, Timestamp};
use weft_names::outside::{Called, Rules};
use weft_state::{State, StateView};

use super::PLAIN_REPORT_DELAY;
use crate::observed::{JudgedRequests, OutsideCall, OutsideCalls, TrialPair};
use crate::remembered::has_joined;

/// The transparent callers that have other rules in `after` than in `before`, with these rules.
#[must_use]
pub fn outside_callers(before: &State, after: &State, default: DefaultPolicy) -> BTreeMap<ServiceName, String> {
    let sides = [before, after].map(StateView::new).map(|view| (Destinations::of(&view), view));
    let changed = outside::callers(&sides[0].1, true).into_iter().filter_map(|caller| {
        let [was, is] = sides
            .each_ref()
            .map(|(destinations, view)| destinations.rules(view, view.default_policy().unwrap_or(default), &caller));
        (was != is && !(was.allows_all() && is.allows_all())).then(|| (caller, is.to_string()))
    });
    changed.collect()
}

/// Whether all connections of a row would pass.
fn passes(rules: &Rules, call: &OutsideCall) -> bool {
    let name = call.name.as_deref();
    let port = call.port;
    let passes = |address| match name {
        Some(_) => rules.allows(Called { name, address: Some(address), port }),
        None => rules.allows_address(address, port),
    };
    call.addresses.iter().copied().all(passes)
}

/// Judges the reported egress connections by the current rules and by those that the trial proposes. `answers` are the
/// servers' reports. Returns the counts for each caller, host and port, and the reasons why connections may be missing.
pub(super) fn judge(
    view: &StateView<'_>,
    trial: &Trial,
    default: DefaultPolicy,
    answers: &[OutsideCalls],
    now: Timestamp,
) -> (BTreeMap<TrialPair, JudgedRequests>, Vec<String>) {
    let mut pairs = BTreeMap::new();
    let mut gaps = Vec::new();
    let destinations = Destinations::of(view);
    let calls = OutsideCall::merge(answers);

    for (from, tried) in &trial.outside {
        let current = destinations.rules(view, default, from);
        let tried = Rules::parse(tried).unwrap_or_default();
        if OutsideCalls::lacks_proxy(answers, view, from) {
            gaps.push(format!("not all proxies of {from} report their connections to hosts outside the mesh"));
        }

        for call in calls.iter().filter(|call| call.from == *from) {
            let Some(host) = call.host() else {
                gaps.push(format!("{from} has called more hosts outside the mesh than a server keeps"));
                continue;
            };
            if call.last < trial.since && has_joined(view, call.addresses.iter().copied(), call.port) {
                continue;
            }
            // Skip an address that was last called before the trial, and is now reported by its name.
            if may_have_name(&current, call) && call.last < trial.since && has_named_row(&calls, call) {
                continue;
            }

            // Without a rule for the host name, address rules decide, but the list of addresses may be truncated.
            let by_name = tried.deciding(Called { name: call.name.as_deref(), address: None, port: call.port });
            let has_networks = tried.at(call.port).any(|rule| !rule.pattern.is_name());
            if by_name.is_none() && has_networks && call.addresses.len() >= OutsideCall::ADDRESSES_MAX {
                gaps.push(format!("{host} has more addresses than a server keeps, and no destination has its name"));
            }

            let to = match host.parse() {
                Ok(ip) => SocketAddr::new(ip, call.port).to_string(),
                Err(_) => format!("{host}:{}", call.port),
            };
            let pair = TrialPair { to: to.into(), from: Some(from.clone()), peer: None };
            pairs.insert(pair, compare(&current, &tried, call));
        }
    }

    gaps.extend(general_gaps(view, trial, answers, now));
    (pairs, gaps)
}

/// Whether a row without a name may belong to a named destination. A proxy reports an address by its name only once a
/// destination has that name.
fn may_have_name(rules: &Rules, call: &OutsideCall) -> bool {
    call.name.is_none() && rules.at(call.port).any(|rule| rule.pattern.is_name())
}

/// Whether a row with a host name covers the caller, port and addresses of `call`.
fn has_named_row(calls: &[OutsideCall], call: &OutsideCall) -> bool {
    calls.iter().any(|other| {
        other.from == call.from
            && other.port == call.port
            && other.name.is_some()
            && other.addresses.is_superset(&call.addresses)
    })
}

/// Counts the connections of a row that the tried rules would newly refuse or newly allow.
fn compare(current: &Rules, tried: &Rules, call: &OutsideCall) -> JudgedRequests {
    let passes_now = passes(current, call);
    let would_pass = passes(tried, call);
    let may_pass_now = passes_now || may_have_name(current, call);

    let refused = if may_pass_now && !would_pass { call.connections } else { 0 };
    let allowed = if would_pass && !passes_now { call.refused } else { 0 };
    JudgedRequests { requests: call.connections + call.refused, refused, allowed, examples: Vec::new() }
}

/// The reasons why connections of any caller may be missing.
fn general_gaps(view: &StateView<'_>, trial: &Trial, answers: &[OutsideCalls], now: Timestamp) -> Vec<String> {
    let mut gaps = Vec::new();
    if answers.iter().any(|answer| answer.since > trial.since) {
        gaps.push("a server has restarted".to_owned());
    }
    if now.since(trial.since) < PLAIN_REPORT_DELAY
        && answers.iter().any(|answer| now.since(answer.since) < PLAIN_REPORT_DELAY)
    {
        gaps.push(format!("it takes {PLAIN_REPORT_DELAY:?} to see all open connections to hosts outside the mesh"));
    }

    let has_joined = |name: &ServiceName| {
        view.connect_instances(name).iter().all(|proxy| proxy.service.create_index > trial.based_on)
    };
    if outside::callers(view, true).iter().any(|name| !trial.outside.contains_key(name) && has_joined(name)) {
        gaps.push("a transparent service has joined the mesh during the trial".to_owned());
    }
    gaps
}
