//! Judges remembered edges by the rules before and after a change.

use std::collections::{BTreeMap, BTreeSet};

use weft_mesh::Mesh;
use weft_mesh::authz::space::{self, Budget};
use weft_mesh::call::{CallView, Caller, End};
use weft_mesh::outside::Destinations;
use weft_mesh::plan::is_permissive;
use weft_model::acl::AccessLevel::Read;
use weft_model::acl::Permission;
use weft_model::config_entry::{NetworkIntentions, NetworkRule, Protocol, ServiceDefaults};
use weft_model::intention::Action;
use weft_model::remembered::{Counterpart, EdgeKind, Loss, Losses, LostEdge, RememberedEdge};
use weft_model::{ServiceName, Timestamp};
use weft_names::Network;
use weft_names::outside::{Called, Rules};
use weft_state::{State, StateView};

use super::Remembered;
use crate::affected::Affected;
use crate::{openings, topology};

/// The number of lost edges that are listed.
const LISTED_MAX: usize = 1000;

/// The states before and after a change of policy.
pub struct Change<'a> {
    views: [StateView<'a>; 2],
    affected: Affected<'a>,
    has_destinations: bool,
}

impl<'a> Change<'a> {
    #[must_use]
    pub fn new(before: &'a State, after: &'a State) -> Self {
        let views = [before, after].map(StateView::untracked);
        let affected = Affected::by(before, after);

        let is_destination = |name: &ServiceName| {
            let mut entries = views.iter().filter_map(|view| view.document::<ServiceDefaults>(name.as_str()));
            entries.any(|defaults| defaults.destination.is_some())
        };
        let has_destinations = affected.services.iter().any(is_destination);
        Self { views, affected, has_destinations }
    }

    /// Whether the change can have an effect on an edge.
    #[must_use]
    pub fn reaches(&self, service: &ServiceName, counterpart: &Counterpart) -> bool {
        let is_affected = |name: &ServiceName| self.affected.is_general || self.affected.services.contains(name);
        match counterpart.kind() {
            EdgeKind::Service => counterpart.callee().is_none_or(is_affected),
            EdgeKind::Host => self.has_destinations || is_affected(service),
            EdgeKind::Plain => is_affected(service),
        }
    }
}

/// The edges that are allowed before a change and would be refused after it, the longest idle first. `allows` tells the
/// intentions that the reader may learn about.
#[must_use]
pub fn losses(
    mesh: &Mesh,
    change: &Change<'_>,
    remembered: Remembered,
    now: Timestamp,
    allows: &dyn Fn(&Permission) -> bool,
) -> Losses {
    let Remembered { mut period, mut edges, .. } = remembered;
    edges.retain(|edge| change.reaches(&edge.service, &edge.counterpart));
    let mut judge = Judge {
        sides: change.views.each_ref().map(|view| CallView::of(mesh, view, Some(now))),
        destinations: None,
        egress_rules: BTreeMap::new(),
        budget: Budget::default(),
        allows,
    };

    let reaches_any_service = change.affected.is_general || change.has_destinations;
    if reaches_any_service && !allows(&change.views[0].state().to_read_all_services()) {
        period.not_known.push("the token may not read all services".to_owned());
    }

    let [before, after] = &change.views;
    for NetworkIntentions { name, .. } in before.documents::<NetworkIntentions>() {
        if change.affected.services.contains(name)
            && judge.reads_intentions(name)
            && openings::closes_for_everybody(before, after, name)
        {
            period.not_known.push(format!("the calls to {name} from 0.0.0.0/0 and ::/0 are not reported"));
        }
    }

    // A trial stores this text and shows it to other tokens, so it names no service.
    if edges.iter().any(|edge| matches!(edge.counterpart, Counterpart::Further(_))) {
        period.not_known.push("a service has more edges than are remembered".to_owned());
    }

    let mut lost = Vec::new();
    // The edges of a service are next to each other.
    for of_service in edges.chunk_by(|one, next| one.service == next.service) {
        for edge in of_service {
            lost.extend(judge.loss(edge, of_service).map(|loss| LostEdge { edge: edge.clone(), loss }));
        }
    }

    lost.sort_by_key(|lost| (lost.edge.has_joined, lost.edge.seen.span.last));
    let omitted = lost.iter().skip(LISTED_MAX).filter(|lost| !lost.edge.has_joined).count();
    lost.truncate(LISTED_MAX);
    Losses { period, lost, omitted, is_binding: false }
}

struct Judge<'a> {
    sides: [CallView<'a>; 2],
    destinations: Option<[Destinations; 2]>,
    egress_rules: BTreeMap<ServiceName, [Rules; 2]>,
    /// For all comparisons of permissions together. Once it is spent, other permissions count as narrower.
    budget: Budget,
    allows: &'a dyn Fn(&Permission) -> bool,
}

impl Judge<'_> {
    fn loss(&mut self, edge: &RememberedEdge, of_service: &[RememberedEdge]) -> Option<Loss> {
        match edge.counterpart.kind() {
            EdgeKind::Service => {
                let to = edge.counterpart.callee().filter(|to| self.reads_intentions(to))?;
                self.of_call(edge, to)
            }
            EdgeKind::Host if edge.has_joined => None,
            EdgeKind::Host => self.of_host(edge, of_service),
            EdgeKind::Plain => self.of_plain_caller(edge),
        }
    }

    fn reads_intentions(&self, service: &ServiceName) -> bool {
        (self.allows)(&Permission::Intention(service.to_string(), Read))
    }

    fn of_call(&mut self, edge: &RememberedEdge, to: &ServiceName) -> Option<Loss> {
        let caller = Caller::own(&edge.service);
        let [was, will_be] = self.sides.each_ref().map(|calls| {
            if topology::is_unguarded(calls.router.view, to) {
                Some(Action::Allow)
            } else if edge.datacenter.is_none() {
                calls.ruling(&edge.service, to).action
            } else {
                calls.ruling_at_any_port(&caller, to).action
            }
        });

        if was == Some(Action::Deny) {
            return None;
        }
        if will_be == Some(Action::Deny) {
            return Some(Loss::All);
        }
        if will_be.is_none() && self.narrows(&caller, to) {
            return Some(Loss::Possible);
        }
        self.by_routes(&caller, to)
    }

    /// Whether a service would refuse a connection or a request that it allows now.
    fn narrows(&mut self, caller: &Caller, to: &ServiceName) -> bool {
        let [old, new] = self.sides.each_ref().map(|calls| calls.guard(to));
        if old == new {
            return false;
        }
        if new.ports.has_tcp() && old.allows_connections(caller) && !new.allows_connections(caller) {
            return true;
        }

        let [allowing, denying] = [&old, &new].map(|guard| guard.policy(caller, Protocol::Http));
        let is_same = old.default == new.default && allowing.contents() == denying.contents();
        !is_same && space::difference(allowing, denying, &mut self.budget) != Ok(None)
    }

    /// The loss if new routes send the calls for `to` to services that refuse them.
    fn by_routes(&self, caller: &Caller, to: &ServiceName) -> Option<Loss> {
        let [_, after] = &self.sides;
        if !after.router.has_chain(to) {
            return None;
        }

        let [old, new] = self.sides.each_ref().map(|calls| {
            let ends = calls.follow(&caller.calling(to, "")).unwrap_or_default();
            BTreeSet::from_iter(ends.iter().filter_map(End::service).cloned())
        });
        let added = new.difference(&old).filter(|target| self.reads_intentions(target));
        let actions = Vec::from_iter(added.map(|target| after.ruling_at_any_port(caller, target).action));

        if actions.iter().all(|action| *action == Some(Action::Allow)) {
            None
        } else if actions == vec![Some(Action::Deny); new.len()] {
            Some(Loss::All)
        } else {
            Some(Loss::Possible)
        }
    }

    fn of_host(&mut self, edge: &RememberedEdge, of_service: &[RememberedEdge]) -> Option<Loss> {
        let sides = &self.sides;
        let destinations = &*self
            .destinations
            .get_or_insert_with(|| sides.each_ref().map(|calls| Destinations::of(calls.router.view)));
        let both = [0, 1].map(|side| (&destinations[side], sides[side].router.view, sides[side].default_policy()));
        let [old_rules, new_rules] = &*self.egress_rules.entry(edge.service.clone()).or_insert_with(|| {
            both.map(|(destinations, view, default)| destinations.rules(view, default, &edge.service))
        });

        let Counterpart::Host { host, port } = &edge.counterpart else {
            // Which further hosts the service has called is not known.
            let is_narrower = (new_rules.denies_others && !old_rules.denies_others)
                || old_rules.list.iter().any(|rule| rule.is_allowed && !new_rules.list.contains(rule))
                || new_rules.list.iter().any(|rule| !rule.is_allowed && !old_rules.list.contains(rule));
            return is_narrower.then_some(Loss::Possible);
        };
        let address = edge.seen.called?;
        let name = Some(host.as_str()).filter(|host| *host != address.to_string());

        // A proxy reports an address by its name once a destination has that name.
        let is_same_by_name = |other: &RememberedEdge| {
            matches!(other.counterpart, Counterpart::Host { port: other_port, .. } if other_port == *port)
                && other.seen.called == edge.seen.called
                && other.seen.span.last > edge.seen.span.last
        };
        if name.is_none()
            && old_rules.at(*port).any(|rule| rule.pattern.is_name())
            && of_service.iter().any(is_same_by_name)
        {
            return None;
        }

        let called = Called { name, address: Some(address), port: *port };
        let [old, new] =
            both.map(|(destinations, view, default)| destinations.ruling(view, default, &edge.service, called));
        // A rule that denies a name also closes its port for connections without one.
        let lacks_name = name.is_none()
            && new.destination.is_none()
            && old_rules.allows_address(address, *port)
            && !new_rules.allows_address(address, *port);
        (old.is_allowed && (!new.is_allowed || lacks_name)).then_some(Loss::All)
    }

    /// Which addresses of a block have called is not known.
    fn of_block(&self, service: &ServiceName, block: NetworkRule) -> Option<Loss> {
        let [before, after] = self.sides.each_ref().map(|calls| calls.router.view);
        let kept = after.network_rules(service);
        if is_permissive(after, service) || kept.iter().any(|rule| rule.covers(block)) {
            return None;
        }

        let closed = openings::closed_networks(before, after, service);
        if !is_permissive(before, service) && !closed.iter().any(|rule| rule.overlaps(block)) {
            return None;
        }
        Some(if kept.iter().any(|rule| rule.overlaps(block)) { Loss::Possible } else { Loss::All })
    }

    fn of_plain_caller(&self, edge: &RememberedEdge) -> Option<Loss> {
        if let Counterpart::Block { address, bits, port } = edge.counterpart {
            return self.of_block(&edge.service, NetworkRule { network: Network::around(address, bits), port });
        }

        let is_admitted = self.sides.each_ref().map(|calls| {
            let view = calls.router.view;
            let has_network = if let Counterpart::Plain { address, port } = edge.counterpart {
                view.admitting_network(&edge.service, address, port).is_some()
            } else {
                // The further addresses of a service that is open to the public are taken for its visitors.
                view.network_rules(&edge.service).iter().any(|rule| rule.network.is_everybody())
            };
            has_network || is_permissive(view, &edge.service)
        });
        if is_admitted != [true, false] {
            return None;
        }
        Some(if edge.has_joined || edge.has_sidecar { Loss::Possible } else { Loss::All })
    }
}
