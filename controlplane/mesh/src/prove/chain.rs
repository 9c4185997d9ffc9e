//! Chains of allowed calls. A chain is an upper bound: a service in between may pass nothing on.

use std::collections::{BTreeSet, VecDeque};

use weft_model::ServiceName;
use weft_model::config_entry::{Calls, Kind};
use weft_model::intention::{Action, Rule};
use weft_model::names::WILDCARD;

use super::destination::Destination;
use super::{Caller, Counterexample, Prover};
use crate::authz::space::Unknown;
use crate::openings;

impl Prover<'_> {
    /// The shortest chain from `caller` to a service that may make one of the assertion's calls, by a breadth-first
    /// search from the destination backwards.
    pub(super) fn chain(&mut self, caller: &Caller) -> Result<Option<Counterexample>, Unknown> {
        let view = self.state.view;
        // An open service matters as a link even if no intention names it.
        let with_entry = view.config_entries(Kind::ServiceDefaults).into_iter().map(|entry| entry.value.name().into());
        let open: Vec<_> = with_entry.filter(|name| !openings::of(view, name, self.state.basis).is_empty()).collect();
        let intentions = view.intentions().into_iter().filter(|intention| intention.source_peer.is_empty());
        let names = intentions.flat_map(|intention| [intention.source, intention.destination]).chain([WILDCARD.into()]);
        let is_link = |name: &ServiceName| *name != caller.service && !self.assertion.calls.except.contains(name);
        let mut unreached: BTreeSet<ServiceName> = names.chain(open).filter(is_link).collect();
        let mut queue = VecDeque::new();
        for link in candidates(&self.destination, &unreached, true) {
            if let Some(found) = self.at_sidecars(&Caller::own(&link))? {
                unreached.remove(&link);
                queue.push_back(Counterexample { caller: caller.clone(), via: vec![link], ..found });
            }
        }
        while let Some(found) = queue.pop_front() {
            let next = self.state.destination(&found.via[0]);
            self.links.insert(found.via[0].clone());
            if self.may_call(&caller.service, &next)? {
                return Ok(Some(found));
            }
            let admits_others = self.may_call(&WILDCARD.into(), &next)?;
            for link in candidates(&next, &unreached, admits_others) {
                if self.may_call(&link, &next)? {
                    unreached.remove(&link);
                    queue.push_back(Counterexample { via: [&[link], found.via.as_slice()].concat(), ..found.clone() });
                }
            }
        }
        Ok(None)
    }

    /// Whether a destination allows any call of a service.
    fn may_call(&mut self, service: &ServiceName, destination: &Destination) -> Result<bool, Unknown> {
        let caller = Caller::own(service);
        // A plain `allow` needs no search, so a large mesh of plain intentions does not use up the budget.
        let is_allowed = match destination.intention(&caller).map(|intention| (&intention.rule, &intention.jwt)) {
            Some((Rule::Action(Action::Allow), None)) => true,
            _ => destination.find_allowed(&caller, &Calls::default(), &mut self.budget)?.is_some(),
        };
        if !is_allowed {
            self.rests_on.extend(destination.deciders(&caller));
        }
        Ok(is_allowed)
    }
}

/// Those of the unreached services that a destination may allow: the ones that its intentions name, then the others.
fn candidates(destination: &Destination, unreached: &BTreeSet<ServiceName>, with_others: bool) -> Vec<ServiceName> {
    let named = destination.callers().filter(|caller| caller.peer.is_empty()).map(|caller| caller.service);
    let named: BTreeSet<_> = named.filter(|name| *name != WILDCARD && unreached.contains(name)).collect();
    let others = with_others.then(|| unreached.difference(&named)).into_iter().flatten();
    named.iter().chain(others).cloned().collect()
}
