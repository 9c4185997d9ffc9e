//! Chains of allowed calls. A chain is an upper bound: a service in between may pass nothing on.
//!
//! Each write of policy repeats this search, which can cover the whole mesh. So it reads the stored entries in place, and
//! searches for requests only where an intention has conditions.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::{once, successors};

use weft_mesh::authz;
use weft_mesh::authz::space::Unknown;
use weft_mesh::call::{Basis, Caller};
use weft_model::ServiceName;
use weft_model::config_entry::{Calls, ServiceDefaults, ServiceIntentions, Source};
use weft_model::intention::{Action, DefaultPolicy, Rule};
use weft_model::names::{ALL, WILDCARD};

use super::{Counterexample, Prover, search};
use crate::openings;

/// The number of different conditions whose result a search remembers.
const CONDITIONS_MAX: usize = 64;

#[allow(clippy::disallowed_types)] // only for lookups, so its order has no effect
type ByName<T> = std::collections::HashMap<ServiceName, T>;

/// An intention in its config entry.
type Stored<'a> = (&'a ServiceIntentions, &'a Source);

/// The state of a breadth-first search from the destination backwards.
#[derive(Default)]
struct Search<'a> {
    entries: ByName<&'a ServiceIntentions>,
    /// The services that have been reached, or that cannot be links.
    closed: ByName<()>,
    /// The reached services, each with the position of the one that it calls; `None`: the destination.
    links: Vec<(ServiceName, Option<usize>)>,
    /// The known services that may not have been reached. They are listed once a service admits unnamed callers.
    others: Option<BTreeSet<ServiceName>>,
    /// Intentions with conditions, and whether these allow any call.
    conditions: Vec<(Stored<'a>, bool)>,
    /// Whether the default policy has refused a caller.
    rests_on_default: bool,
}

impl<'a> Prover<'a> {
    /// The shortest chain from `caller` to a service that may make one of the assertion's calls.
    pub(super) fn chain(&mut self, caller: &Caller) -> Result<Option<Counterexample>, Unknown> {
        let any = ServiceName::from(WILDCARD);
        let entries = self.state.view.documents::<ServiceIntentions>();
        let mut search = Search {
            entries: Vec::from_iter(entries).into_iter().map(|entry| (entry.name.clone(), entry)).collect(),
            closed: once(&caller.service).chain(&self.assertion.calls.except).map(|name| (name.clone(), ())).collect(),
            ..Search::default()
        };
        let mut names =
            search.entries.values().flat_map(|entry| entry.names()).chain([&caller.service, &self.assertion.calls.to]);
        let has_namespaces = !names.all(ServiceName::is_in_default);
        search.closed.reserve(search.entries.len());
        if has_namespaces || self.state.grants().next().is_some() {
            return self.across_namespaces(caller, search);
        }
        self.add_last_links(&mut search)?;
        let for_all = search.entries.get(&any).copied();
        let mut position = 0;
        let mut rules = Vec::<Stored<'a>>::new();
        self.links.clear();
        while let Some((to, _)) = search.links.get(position).cloned() {
            self.links.push(to.clone());
            rules.clear();
            for entry in search.entries.get(&to).copied().filter(|_| to != WILDCARD).into_iter().chain(for_all) {
                rules.extend(
                    entry.sources.iter().filter(|it| it.peer.is_empty() && it.is_enforced()).map(|it| (entry, it)),
                );
            }
            if self.may_call(&mut search, (&caller.service, &to), &rules)? {
                return self.example(caller, &search, position);
            }
            let admits_others = self.may_call(&mut search, (&any, &to), &rules)?;
            let named = rules.iter().map(|(_, source)| &source.name);
            for from in self.candidates(&mut search, named, admits_others) {
                if self.may_call(&mut search, (&from, &to), &rules)? {
                    search.reach(from, Some(position));
                }
            }
            position += 1;
        }
        Ok(None)
    }

    /// The same search where wildcards stand for several sets of services. Each wildcard is a link for those of its services
    /// that no intention names. Only this search considers grants.
    fn across_namespaces(
        &mut self,
        caller: &Caller,
        mut search: Search<'a>,
    ) -> Result<Option<Counterexample>, Unknown> {
        // The services of a wildcard can call one another.
        search.closed.retain(|name, ()| !name.is_wildcard());
        let mut open = BTreeMap::<String, BTreeSet<ServiceName>>::new();
        for name in self.known_services().into_iter().chain([ALL.into()]) {
            open.entry(name.namespace().to_owned()).or_default().insert(name);
        }
        self.links.clear();
        let mut to = self.assertion.calls.to.clone();
        let mut next = None::<usize>;
        loop {
            if let Some(position) = next
                && self.is_link(&caller.service, &to, false)?
            {
                return self.example(caller, &search, position);
            }
            let own = Vec::from_iter(
                self.state.calls.guard(&to).callers().filter(|it| it.peer.is_empty()).map(|it| it.service),
            );
            let mut candidates = BTreeSet::new();
            for name in own.into_iter().chain([ALL.into()]) {
                if !name.is_wildcard() {
                    candidates.insert(name);
                } else if self.is_link(&name, &to, next.is_none())? {
                    for (_, names) in
                        open.iter_mut().filter(|(namespace, _)| name == ALL || *namespace == name.namespace())
                    {
                        names.retain(|name| !search.closed.contains_key(name));
                        candidates.extend(names.iter().cloned());
                    }
                }
            }
            for from in candidates {
                if !search.closed.contains_key(&from) && self.is_link(&from, &to, next.is_none())? {
                    search.reach(from, next);
                }
            }
            let position = next.map_or(0, |position| position + 1);
            let Some((link, _)) = search.links.get(position) else { return Ok(None) };
            self.links.push(link.clone());
            (to, next) = (link.clone(), Some(position));
        }
    }

    /// Whether a service may make any call to another one, or as the last link one of the assertion's calls.
    fn is_link(&mut self, from: &ServiceName, to: &ServiceName, is_last: bool) -> Result<bool, Unknown> {
        let caller = Caller::own(from);
        let guard = self.state.calls.guard(to);
        let is_allowed = match guard.applying(&caller).first().map(|one| (&one.rule, &one.jwt)) {
            _ if is_last => self.at_sidecars(&caller)?.is_some(),
            None => guard.default == DefaultPolicy::Allow,
            Some((Rule::Action(action), None)) => *action == Action::Allow,
            Some(_) => search::allowed(&guard, &caller, &Calls::default(), &mut self.budget)?.is_some(),
        };
        if !is_allowed {
            self.rests_on.extend(search::deciders(&guard, &caller));
        }
        Ok(is_allowed)
    }

    /// Begins a search with the services that may make one of the assertion's calls.
    fn add_last_links(&mut self, search: &mut Search<'a>) -> Result<(), Unknown> {
        let own = self.guard.callers().filter(|caller| caller.peer.is_empty() && caller.service != WILDCARD);
        let named: BTreeSet<_> = own.map(|caller| caller.service).collect();
        let admits_others = self.at_sidecars(&Caller::own(&WILDCARD.into()))?.is_some();
        for link in self.candidates(search, named.iter(), admits_others) {
            if !named.contains(&link) || self.at_sidecars(&Caller::own(&link))?.is_some() {
                search.reach(link, None);
            }
        }
        Ok(())
    }

    /// The chain that begins with the link at this position.
    fn example(
        &mut self,
        caller: &Caller,
        search: &Search<'_>,
        first: usize,
    ) -> Result<Option<Counterexample>, Unknown> {
        let positions = successors(Some(first), |at| search.links[*at].1);
        let via: Vec<_> = positions.map(|at| search.links[at].0.clone()).collect();
        let found = self.at_sidecars(&Caller::own(&via[via.len() - 1]))?;
        Ok(found.map(|found| Counterexample { caller: caller.clone(), via, ..found }))
    }

    /// Those of the unreached services that a service may allow: the ones that its intentions name, then the others.
    fn candidates<'n>(
        &self,
        search: &mut Search<'_>,
        named: impl Iterator<Item = &'n ServiceName>,
        with_others: bool,
    ) -> Vec<ServiceName> {
        let mut found: Vec<_> =
            named.filter(|name| **name != WILDCARD && !search.closed.contains_key(*name)).cloned().collect();
        found.sort();
        found.dedup();
        if with_others {
            let others = search.others.get_or_insert_with(|| self.known_services());
            others.retain(|name| !search.closed.contains_key(name));
            found.extend(Vec::from_iter(others.iter().filter(|name| found.binary_search(name).is_err()).cloned()));
        }
        found
    }

    /// The services that intentions name, and `*` for all others. An open service matters as a link even without an intention.
    fn known_services(&self) -> BTreeSet<ServiceName> {
        let view = self.state.view;
        let may_be_open = self.may_be_open();
        let with_entry = view.documents::<ServiceDefaults>().filter(|own| may_be_open(&own.name));
        let open = with_entry.map(|own| (&own.name).into()).filter(|name| !self.state.openings(name).is_empty());
        let mut seen = ByName::new();
        let named = view.documents::<ServiceIntentions>().flat_map(|entry| {
            let mut sources = entry.sources.iter().filter(|source| source.peer.is_empty()).peekable();
            sources.peek().is_some().then_some(&entry.name).into_iter().chain(sources.map(|source| &source.name))
        });
        named
            .filter(|name| seen.insert((*name).clone(), ()).is_none())
            .cloned()
            .chain(open)
            .chain(self.state.grants().flat_map(|grant| [grant.from.clone(), grant.to.clone()]))
            .chain([WILDCARD.into()])
            .collect()
    }

    /// A cheap test that is true for each service with an opening.
    pub(super) fn may_be_open(&self) -> impl Fn(&str) -> bool + use<'a> {
        let view = self.state.view;
        let is_general = self.state.calls.basis == Basis::Registrations
            || !openings::of(view, &WILDCARD.into(), Basis::Entries).is_empty();
        let own: BTreeSet<_> = openings::with_own_settings(view).collect();
        move |service| is_general || own.contains(service)
    }

    /// Whether a service allows any call of another one. `rules` are its intentions, sorted by precedence.
    fn may_call(
        &mut self,
        search: &mut Search<'a>,
        (from, to): (&ServiceName, &ServiceName),
        rules: &[Stored<'a>],
    ) -> Result<bool, Unknown> {
        let deciding = rules.iter().find(|(_, source)| source.name == *from || source.name == WILDCARD);
        let is_allowed = match deciding {
            None => self.guard.default == DefaultPolicy::Allow,
            Some((_, source)) if source.action == Some(Action::Deny) => false,
            Some((entry, source)) if source.action.is_some() && entry.jwt.is_none() => true,
            Some(rule) => self.has_allowed_request(search, (from, to), *rule)?,
        };
        if !is_allowed {
            self.rests_on.extend(deciding.map(|(entry, source)| authz::about(&source.name, &entry.name)));
            if !search.rests_on_default && deciding.is_none_or(|(_, source)| source.action.is_none()) {
                search.rests_on_default = true;
                self.rests_on.insert(search::default_rule(&self.guard));
            }
        }
        Ok(is_allowed)
    }

    fn has_allowed_request(
        &mut self,
        search: &mut Search<'a>,
        (from, to): (&ServiceName, &ServiceName),
        rule: Stored<'a>,
    ) -> Result<bool, Unknown> {
        let conditions = |(entry, source): Stored<'a>| (&entry.jwt, source.action, &source.permissions);
        if let Some((_, is_allowed)) =
            search.conditions.iter().find(|(known, _)| conditions(*known) == conditions(rule))
        {
            return Ok(*is_allowed);
        }
        let found =
            search::allowed(&self.state.calls.guard(to), &Caller::own(from), &Calls::default(), &mut self.budget)?;
        if search.conditions.len() < CONDITIONS_MAX {
            search.conditions.push((rule, found.is_some()));
        }
        Ok(found.is_some())
    }
}

impl Search<'_> {
    fn reach(&mut self, link: ServiceName, next: Option<usize>) {
        self.closed.insert(link.clone(), ());
        self.links.push((link, next));
    }
}
