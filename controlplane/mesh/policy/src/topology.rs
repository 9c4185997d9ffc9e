//! The pairs of services between which upstreams, gateways and intentions provide for calls, each with its decision.

use std::collections::{BTreeMap, BTreeSet};

use weft_mesh::call::{self, Call, CallView, Caller, Disposition, End, Lookup, Ruling, TargetStates};
use weft_mesh::mesh_gateways::GatewayMode;
use weft_mesh::plan::hidden_from;
use weft_mesh::{Mesh, endpoints, peers};
use weft_model::config_entry::{Grant, ServiceIntentions, ServiceResolver};
use weft_model::discovery_chain::Target;
use weft_model::intention::Action;
use weft_model::peering::RoutedTarget;
use weft_model::{Datacenter, ServiceName};
use weft_state::StateView;

use crate::explain::Outage;

/// A caller, and a service that gets its calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pair {
    pub from: ServiceName,
    pub to: ServiceName,
    /// The datacenter of `to`; empty for this one, and for a service of a peer.
    pub datacenter: Datacenter,
    pub peer: String,
}

/// Why a pair is listed. If several reasons apply, the last one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// An intention or a grant names both services.
    Intention,
    /// The service is a failover target that gets no calls now.
    Standby,
    /// The calls for another target fail over to the service now.
    Failover,
    /// An upstream or a gateway's route leads there.
    Upstream,
}

/// The calls of a pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Calls {
    pub reason: Reason,
    pub verdict: Verdict,
    /// The services of this mesh whose intentions give the verdict. They differ from the called one after a failover, and
    /// for an intention whose destination is routed elsewhere.
    pub decided_at: BTreeSet<ServiceName>,
    /// The services because of whose refusal the calls fail over.
    pub refused_at: BTreeSet<ServiceName>,
}

/// Who decides about the calls of a pair, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Ruled(Ruling),
    /// The intentions of a peer decide.
    AtPeer,
    /// The endpoints have no sidecars, so all calls pass.
    Unguarded,
}

impl Verdict {
    /// The action for all calls; `None` if it varies or is not known.
    #[must_use]
    pub const fn action(&self) -> Option<Action> {
        match self {
            Self::Ruled(ruling) => ruling.action,
            Self::AtPeer => None,
            Self::Unguarded => Some(Action::Allow),
        }
    }
}

impl Calls {
    /// Adds calls that take another way. Those with the stronger reason give the verdict, and an intention counts only
    /// alone.
    fn add(&mut self, other: Self) {
        if other.reason > self.reason && self.reason <= Reason::Standby {
            *self = other;
        } else if other.reason == self.reason || other.reason > Reason::Standby {
            self.reason = self.reason.max(other.reason);
            self.decided_at.extend(other.decided_at);
            self.refused_at.extend(other.refused_at);
            if self.verdict.action() != other.verdict.action() {
                let intention = [&self.verdict, &other.verdict].into_iter().find_map(|verdict| match verdict {
                    Verdict::Ruled(ruling) => ruling.intention.clone(),
                    Verdict::AtPeer | Verdict::Unguarded => None,
                });
                self.verdict = Verdict::Ruled(Ruling { action: None, intention });
            }
        }
    }
}

/// All pairs. An upstream counts for each service to which its routes, splits, redirects, mirrors and failover lead.
#[must_use]
pub fn pairs(mesh: &Mesh, calls: &CallView<'_>) -> BTreeMap<Pair, Calls> {
    let view = calls.router.view;
    let mut topology = Topology { mesh, calls, pairs: BTreeMap::new() };

    for call in &calls.router.declared() {
        topology.add_upstream(call);
    }
    for entry in view.documents::<ServiceIntentions>() {
        for source in entry.sources.iter().filter(|source| source.peer.is_empty()) {
            topology.add_intention(&source.name, &entry.name);
        }
    }
    for grant in view.documents::<Grant>() {
        topology.add_intention(&grant.from, &grant.to);
    }
    topology.pairs
}

/// The calls that intentions allow to cluster peers, at least in part: the caller, and the exported service.
#[must_use]
pub fn of_peers(mesh: &Mesh, calls: &CallView<'_>) -> BTreeSet<(Caller, ServiceName)> {
    let view = calls.router.view;
    let mut allowed_calls = BTreeSet::new();
    for peer in view.peers().into_keys() {
        for RoutedTarget { service, .. } in peers::served_targets(view, &mesh.scope().datacenter, &peer) {
            let guard = calls.guard(&service);
            let callers = guard.callers().filter(|caller| caller.peer == peer);
            let allowed =
                callers.filter(|caller| calls.ruling_at_any_port(caller, &service).action != Some(Action::Deny));
            allowed_calls.extend(allowed.map(|caller| (caller, service.clone())));
        }
    }
    allowed_calls
}

/// Whether the calls that proxies report for a name go to backends without sidecars, where no intention decides.
#[must_use]
pub fn is_unguarded(view: &StateView<'_>, to: &ServiceName) -> bool {
    view.document(to.as_str()).is_some_and(ServiceResolver::has_backends) && !view.is_in_mesh(to)
}

struct Topology<'a> {
    mesh: &'a Mesh,
    calls: &'a CallView<'a>,
    pairs: BTreeMap<Pair, Calls>,
}

impl Topology<'_> {
    /// Adds a topology edge from the caller to each target of an upstream or gateway route, including failover targets
    /// and mirrors. `self.at` gives the verdict of the intentions for an edge.
    fn add_upstream(&mut self, call: &Call) {
        let Some(ends) = self.follow(call) else {
            // The service has no routes, or they do not compile: use the service that the upstream names.
            let target = named_target(call);
            return self.add(&call.from, &target, self.at(&call.from, &target, Reason::Upstream));
        };

        for end in &ends {
            let Disposition::Target { target, forward, leg } = end.outcome() else { continue };
            // The targets that get calls now, in failover order. Any other failover target is on standby.
            let taken = self.taken(call, end);
            if *target == leg.target {
                // The first target is listed with the verdict of whichever targets really get its calls.
                for receiver in &taken {
                    self.add(&call.from, target, self.at(&call.from, receiver, Reason::Upstream));
                }
            } else {
                // A failover target gets calls only after those before it have refused them.
                let place = taken.iter().position(|receiver| *receiver == target);
                let refused_at = taken[..place.unwrap_or(0)].iter().map(|refusing| refusing.service.clone()).collect();
                let reason = if place.is_some() { Reason::Failover } else { Reason::Standby };
                self.add(&call.from, target, Calls { refused_at, ..self.at(&call.from, target, reason) });
            }

            for mirror in &forward.mirrors {
                self.add(&call.from, &mirror.target, self.at(&call.from, &mirror.target, Reason::Upstream));
            }
        }
    }

    /// Adds the calls that a transparent proxy would make to all ports of `to`, unless an upstream leads there.
    fn add_intention(&mut self, from: &ServiceName, to: &ServiceName) {
        let pair = Pair { from: from.clone(), to: to.clone(), datacenter: Datacenter::default(), peer: String::new() };
        if from.is_wildcard() || to.is_wildcard() || self.pairs.contains_key(&pair) {
            return;
        }

        let caller = Caller::own(from);
        for port in self.calls.guard(to).ports.names() {
            let call = caller.calling(to, port);
            let named = named_target(&call);
            let ends = self.follow(&call).unwrap_or_default();
            let mut taken: Vec<_> = ends.iter().flat_map(|end| self.taken(&call, end)).collect();
            if taken.is_empty() {
                taken.push(&named);
            }
            for target in taken {
                self.add(&caller, &named, self.at(&caller, target, Reason::Intention));
            }
        }
    }

    /// The ends of a call; `None` if it ends at the [service that it names](named_target). Most services have no routes,
    /// so their chains are not compiled.
    fn follow(&self, call: &Call) -> Option<Vec<End>> {
        if self.calls.router.may_reroute(call) { self.calls.follow(call).ok() } else { None }
    }

    /// The targets that can get the calls of an end's leg now.
    fn taken<'e>(&self, call: &Call, end: &'e End) -> Vec<&'e Target> {
        let Disposition::Target { leg, .. } = end.outcome() else { return Vec::new() };
        let view = self.calls.router.view;
        let local = &self.mesh.scope().datacenter;
        let is_up = |target: &Target| {
            let mode = GatewayMode::of(view, local, target, self.calls.gateway_mode(call));
            endpoints::count(view, local, target).takes_calls()
                && Outage::on_way(self.mesh, view, target, mode).is_none()
        };
        let is_last_resort = |target: &Target| {
            let mode = GatewayMode::of(view, local, target, self.calls.gateway_mode(call));
            self.mesh.endpoints_through(view, target, mode).value.is_last_resort
        };
        let refuses = |target: &Target| self.calls.guard(&target.service).refuses_handshake(&end.from, &target.port);
        let hidden = hidden_from(self.mesh, view, &end.from);

        let mut taken = Vec::from_iter(end.table.targets_of(leg));
        if taken.len() > 1 {
            let states =
                TargetStates { is_up: &is_up, is_last_resort: &is_last_resort, refuses: &refuses, hidden: &hidden };
            taken = call::taken(&taken, states).targets;
        }
        if taken.is_empty() { vec![&leg.target] } else { taken }
    }

    /// The calls that a target gets.
    fn at(&self, from: &Caller, target: &Target, reason: Reason) -> Calls {
        let verdict = if !target.peer.is_empty() {
            Verdict::AtPeer
        } else if target.is_plain() {
            Verdict::Unguarded
        } else {
            Verdict::Ruled(self.calls.guard(&target.service).ruling(from, &[&target.port]))
        };
        let decided_at = (verdict != Verdict::AtPeer).then(|| target.service.clone()).into_iter().collect();
        Calls { reason, verdict, decided_at, refused_at: BTreeSet::new() }
    }

    fn add(&mut self, from: &Caller, Target { service, datacenter, peer, .. }: &Target, calls: Calls) {
        let is_other = peer.is_empty() && *datacenter != self.mesh.scope().datacenter;
        let datacenter = if is_other { datacenter.clone() } else { Datacenter::default() };
        let pair = Pair { from: from.service.clone(), to: service.clone(), datacenter, peer: peer.clone() };
        match self.pairs.get_mut(&pair) {
            Some(known) => known.add(calls),
            None => drop(self.pairs.insert(pair, calls)),
        }
    }
}

fn named_target(call: &Call) -> Target {
    let target = Target { service: call.to.clone(), port: call.port.clone(), ..Target::default() };
    match call.upstream.as_ref().map(|upstream| upstream.lookup.clone()) {
        Some(Lookup::Chain(datacenter)) => Target { datacenter, ..target },
        Some(Lookup::Peer(peer)) => Target { peer, ..target },
        Some(Lookup::Query(_)) | None => target,
    }
}
