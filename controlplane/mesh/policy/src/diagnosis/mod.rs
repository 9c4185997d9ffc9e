//! Finds the cause of a failing call, and its fix. Without IO: `v1/troubleshoot.rs` collects what proxies have reported.
//!
//! ```text
//! caller ─> routes ─> instances ─> intentions ─> filters ─> traffic ─> Diagnosis
//! └────────── from the state and the xDS streams ───────┘   └ from the reports of both sidecars
//! ```
//!
//! The state can show that a call fails. Only reported calls show that it works.

mod application;
mod caller;
mod evidence;
mod filters;
mod fix;
mod instances;
mod intentions;
mod kubernetes;
mod limits;
mod plain;
mod protocols;
pub mod proxy;
pub mod report;
mod routes;
mod traffic;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use serde_json::Value;
use weft_mesh::call::{CallView, Caller, Guard};
use weft_mesh::{Mesh, ProxyId, endpoints};
use weft_model::acl::{AccessLevel, Permission, permission};
use weft_model::catalog::{Indexed, ServiceKind};
use weft_model::config_entry::ConfigEntry;
use weft_model::config_entry::Kind;
use weft_model::decode::spelling_hint;
use weft_model::discovery_chain::Target;
use weft_model::{ServiceName, Timestamp};
use weft_state::{Instance, StateView};

use crate::diagnosis::report::{Diagnosis, Outcome, Step, Verdict};
use crate::explain::{Explanation, Leg, Question};
use crate::observed::proxies::{ProxyResources, ProxyRow, SyncState};
use crate::observed::{PlainCaller, ProxyOutcomes, Refusal};

pub use caller::called_name;
pub use evidence::{may_change, refusals_due};
pub use fix::quoted;
pub use plain::PLAIN_MAX;

/// The largest number of targets that are followed.
const TARGETS_MAX: usize = 32;

/// How long a proxy may take to acknowledge its configuration.
pub const ACKNOWLEDGE_MAX: Duration = Duration::from_secs(3);

/// A call, and all that is known about it.
#[derive(Clone, Copy)]
pub struct Case<'a> {
    pub mesh: &'a Mesh,
    pub view: &'a StateView<'a>,
    pub question: Question<'a>,
    pub explanation: &'a Explanation,
    /// The only proxy of the caller that counts.
    pub proxy: Option<&'a ProxyId>,
    /// The only target that counts, for a caller in another datacenter.
    pub end: Option<&'a Target>,
    pub seen: &'a Observations,
    /// The permissions of the reader.
    pub allows: &'a dyn Fn(&Permission) -> bool,
    /// A config entry as the API returns it, because fixes name its fields.
    pub shown: fn(Indexed<ConfigEntry>) -> Value,
    /// Whether the routes contain something that the reader may not read.
    pub hides_routes: bool,
}

const REFUSAL_RECENT: Duration = Duration::from_secs(60);

/// What the servers know beside the state.
#[derive(Default)]
pub struct Observations {
    pub now: Timestamp,
    /// The time since the question.
    pub waited: Duration,
    pub proxies: Vec<ProxyRow>,
    /// The resources of one connected proxy of the caller.
    pub resources: Option<ProxyResources>,
    pub outcomes: Vec<ProxyOutcomes>,
    /// The refused calls of the caller, newest first.
    pub refusals: Vec<Refusal>,
    /// The refused connections without an identity, and the admitted ones.
    pub refused_strangers: Vec<Refusal>,
    pub plain_callers: Vec<PlainCaller>,
    /// What other datacenters have found at their targets.
    pub remote: Vec<(Target, Result<Diagnosis, String>)>,
    /// The servers that have not answered.
    pub unreported: BTreeSet<String>,
}

/// Returns the diagnosis, and whether it rests on reported calls.
pub fn diagnose(case: &Case<'_>) -> (Diagnosis, bool) {
    if case.view.is_direct_destination(case.question.to) && case.reads(case.question.to) {
        return (to_outside(case), false);
    }
    let reads_called = case.reads(case.question.to) && case.reads_entry(Kind::ServiceIntentions, case.question.to);
    let mut steps = match case.end {
        _ if !reads_called => of_caller_alone(case),
        Some(target) => instances::check(case, target),
        None => configuration(case),
    };
    let needs_calls = reads_called && !has(&steps, Outcome::Failed);
    if needs_calls {
        steps.extend(traffic::check(case).into_iter().chain(plain::check(case)));
    }
    steps.extend(intentions::last_refusal(case));
    steps.extend(case.seen.unreported.iter().map(|server| {
        Step::unknown(format!("The server {server} has not answered"), "What its proxies have reported is missing.")
    }));
    let mut known = BTreeSet::new();
    steps.retain(|step| known.insert(step.message.clone()));
    let verdict = match [Outcome::Failed, Outcome::Unknown].map(|outcome| has(&steps, outcome)) {
        [true, _] => Verdict::Fails,
        [false, true] => Verdict::Unknown,
        [false, false] => Verdict::Works,
    };
    (Diagnosis { verdict, steps }, needs_calls)
}

/// The steps for the team of the caller, which may not read the called service.
fn of_caller_alone(case: &Case<'_>) -> Vec<Step> {
    let Question { from, to, .. } = case.question;
    let mut steps = caller::check(case);
    let state = case.view.state();
    let changed = state.revision(state.touched_at(&weft_model::Topic::Intentions(to.clone()))).map(|it| it.at);
    let is_asked = |one: &Refusal| {
        case.question.request.zip(one.request.as_ref()).is_none_or(|(asked, line)| asked.bare_path() == line.path)
    };
    let recent = |one: &&Refusal| {
        one.pair.to == *to
            && case.seen.now.since(one.time) < REFUSAL_RECENT
            && changed < Some(one.time)
            && is_asked(one)
    };
    steps.extend(case.seen.refusals.iter().find(recent).map(|last| {
        let message = format!("{to} has refused a call of {from} in the last minute, by the rule {}", last.pair.rule);
        Step::failed(
            "intention",
            message,
            format!("If {from} should make this call, ask the team of {to} for an intention."),
        )
    }));
    steps.push(hidden_side(case, to));
    steps
}

fn hidden_side(case: &Case<'_>, service: &ServiceName) -> Step {
    let Question { from, to, .. } = case.question;
    let advice = format!("Its team sees that side with \"weft troubleshoot {from} {to}\".");
    Step::unknown(format!("The token may not read {service}"), advice)
}

fn configuration(case: &Case<'_>) -> Vec<Step> {
    let mut steps = caller::check(case);
    steps.extend(routes::check(case));
    let mut legs = case.legs();
    if legs.len() == TARGETS_MAX {
        steps.push(Step::unknown(format!("Only {TARGETS_MAX} targets are followed"), "Name a request with --path."));
    }
    legs.retain(|leg| case.shows(&leg.call.target));
    if case.hides_routes || legs.len() < case.legs().len() {
        let advice = "Ask with a token that may read all services and gateways on the way.";
        steps.push(Step::unknown("The token may not read a part of the route".to_owned(), advice));
    }
    for leg in legs {
        let of_instances = instances::of_leg(case, leg);
        // An intention for a misspelt name would be no fix.
        let exists = of_instances.iter().all(|step| !matches!(step.code.as_str(), "not-registered" | "unknown-port"));
        steps.extend(of_instances);
        if exists {
            steps.extend(intentions::of_leg(case, leg).into_iter().chain(filters::check(case, leg)));
        }
    }
    // Each cause so far leaves the proxy without some resource, too.
    if !has(&steps, Outcome::Failed) {
        steps.extend(caller::resources(case));
    }
    steps
}

fn has(steps: &[Step], outcome: Outcome) -> bool {
    steps.iter().any(|step| step.outcome == outcome)
}

impl<'a> Case<'a> {
    fn caller(&self) -> Caller {
        Caller { peer: self.question.peer.to_owned(), service: self.question.from.clone() }
    }

    fn guard(&self, service: &ServiceName) -> Rc<Guard> {
        CallView::of(self.mesh, self.view, self.question.now).guard(service)
    }

    /// One leg for each target that gets calls.
    fn legs(&self) -> Vec<&'a Leg> {
        let mut known = BTreeSet::new();
        routes::legs(self.explanation).filter(|leg| known.insert(&leg.call.target)).take(TARGETS_MAX).collect()
    }

    /// The targets that get calls, and that the reader may see.
    pub fn targets(&self) -> Vec<&'a Target> {
        let of_legs = || self.legs().into_iter().map(|leg| &leg.call.target).filter(|to| self.shows(to)).collect();
        self.end.map_or_else(of_legs, |target| vec![target])
    }

    /// The sidecars of the caller, or its instances if it is a gateway.
    pub fn callers(&self) -> Vec<Instance> {
        let from = self.question.from;
        if self.end.is_some() || !self.question.peer.is_empty() || !self.reads(from) {
            return Vec::new();
        }
        let mut all = [self.view.connect_instances(from), self.view.instances(from)].concat();
        all.retain(|one| {
            one.service.value.proxy_identity() == Some(from) && self.proxy.is_none_or(|only| *only == id(one))
        });
        all
    }

    /// The sidecars of a target in this datacenter that get calls.
    pub fn sidecars(&self, target: &Target) -> Vec<Instance> {
        let all = self.is_local(target).then(|| endpoints::instances(self.view, None, target)).into_iter().flatten();
        let called = all.filter_map(|(instance, weight)| weight.map(|_| instance));
        called.filter(|one| one.service.value.kind == ServiceKind::ConnectProxy && self.sees(one)).collect()
    }

    pub fn is_local(&self, target: &Target) -> bool {
        target.peer.is_empty() && target.datacenter == self.mesh.scope().datacenter
    }

    fn shows(&self, target: &Target) -> bool {
        !self.hides_routes && (!target.peer.is_empty() || self.reads(&target.service))
    }

    fn reads(&self, service: &ServiceName) -> bool {
        (self.allows)(&permission::service(service, AccessLevel::Read))
    }

    fn sees(&self, instance: &Instance) -> bool {
        (self.allows)(&permission::node(&instance.node.value.name, AccessLevel::Read))
    }

    fn stream(&self, proxy: &Instance) -> Option<&'a ProxyRow> {
        self.seen.proxies.iter().find(|row| row.id == proxy.service.value.id && row.node == proxy.node.value.name)
    }

    fn is_away(&self, proxy: &Instance) -> bool {
        self.seen.unreported.is_empty() && self.stream(proxy).is_some_and(|row| row.state.is(SyncState::Away))
    }

    /// The service in the mesh of which an unknown name is a misspelling.
    fn meant(&self, name: &str) -> Option<String> {
        let name = Some(ServiceName::from(name)).filter(|name| self.is_unknown(name))?;
        let all = self.view.registered_services().filter_map(|service| service.proxy_identity());
        let names: BTreeSet<_> = all.collect();
        let readable = names.into_iter().filter(|known| self.reads(known));
        let near = readable.filter(|known| known.namespace() == name.namespace()).map(ServiceName::local);
        let hint = spelling_hint(name.local(), near)?;
        Some(ServiceName::new(name.namespace(), hint).to_string())
    }

    fn is_unknown(&self, name: &ServiceName) -> bool {
        self.view.instances(name).is_empty() && self.view.connect_instances(name).is_empty()
    }

    /// `subset v2 of api in dc2`.
    fn name(&self, target: &Target) -> String {
        let Target { service, subset, datacenter, peer, .. } = target;
        let place = if self.is_local(target) { String::new() } else { format!(" in {datacenter}") };
        match (peer.as_str(), subset.as_str()) {
            ("", "") => format!("{service}{place}"),
            ("", _) => format!("subset {subset} of {service}{place}"),
            _ => format!("{service} at peer {peer}"),
        }
    }
}

pub fn id(instance: &Instance) -> ProxyId {
    ProxyId { node: instance.node.value.name.clone(), id: instance.service.value.id.clone() }
}

/// `api-1 on n1`.
fn placed(instance: &Instance) -> String {
    format!("{} on {}", instance.service.value.id, instance.node.value.name)
}

/// The diagnosis for a direct destination, whose connections no proxy judges by their result.
fn to_outside(case: &Case<'_>) -> Diagnosis {
    let Question { from, to, .. } = case.question;
    let listing = format!("\"weft edges --outside --from {from}\" lists the connections and the refusals.");
    if weft_mesh::authz::check(case.view, from, to, case.mesh.default_policy(case.view)) {
        let step = Step::unknown(
            format!("{from} may call the direct destination {to}, whose answers no proxy counts"),
            listing,
        );
        return Diagnosis { verdict: Verdict::Unknown, steps: vec![step] };
    }
    let advice = format!("\"weft explain {from} {to}\" names the rule. {listing}");
    let step = Step::failed("intention", format!("{from} may not call the direct destination {to}"), advice);
    Diagnosis { verdict: Verdict::Fails, steps: vec![step] }
}
