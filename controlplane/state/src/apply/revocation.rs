//! Records the writes after which a caller may no longer connect to a service. Envoy cannot authorize open TCP connections
//! again, so it has to close them after these writes, and only after these. The row `*` is for all services without a row.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::ServiceName;
use weft_model::config_entry::Kind;
use weft_model::feature::REVOCATIONS;
use weft_model::intention::{Action, DefaultPolicy, Rule};
use weft_model::names::WILDCARD;

use crate::StateView;
use crate::diff::differences;
use crate::state::State;

impl State {
    /// Compares the tables, so that no kind of command can be missed.
    pub(super) fn record_revocations(&mut self, before: &Self) {
        let has_other_default = self.default_policy != before.default_policy;
        if self.level < REVOCATIONS || (self.config.ptr_eq(&before.config) && !has_other_default) {
            return;
        }
        let destination =
            |(kind, name): &(Kind, String)| (*kind == Kind::ServiceIntentions).then(|| ServiceName::from(name));
        let mut names: BTreeSet<_> =
            differences(&before.config, &self.config).filter_map(|(key, ..)| destination(key)).collect();
        let all = ServiceName::from(WILDCARD);
        if has_other_default || names.contains(&all) {
            names.extend(self.config.keys().filter_map(destination).chain(self.revocations.keys().cloned()));
            names.insert(all.clone());
        }
        let (revoked, kept): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| revokes(before, self, name));
        if revoked.contains(&all) {
            let former = self.revocations.get(&all).copied().unwrap_or(0);
            for name in kept {
                self.revocations.entry(name).or_insert(former);
            }
        }
        for name in revoked {
            self.revocations.insert(name, self.index);
        }
    }
}

/// Whether a caller that may have been allowed to connect may be denied now.
fn revokes(before: &State, after: &State, destination: &ServiceName) -> bool {
    let (old, new) = (Callers::of(before, destination), Callers::of(after, destination));
    let loses = |was: Option<bool>, is: Option<bool>| was != is && was != Some(false) && is != Some(true);
    loses(old.others, new.others)
        || old.named.keys().chain(new.named.keys()).any(|name| loses(old.admits(name), new.admits(name)))
}

/// Whether the services of this mesh may open TCP connections to one destination.
struct Callers {
    named: BTreeMap<ServiceName, bool>,
    /// `None`: the configuration of each server decides.
    others: Option<bool>,
}

impl Callers {
    fn of(state: &State, destination: &ServiceName) -> Self {
        let (view, mut named) = (StateView::new(state), BTreeMap::new());
        for intention in view.enforced_intentions_to(destination) {
            let allows = intention.rule == Rule::Action(Action::Allow) && intention.jwt.is_none();
            if intention.source == WILDCARD {
                return Self { named, others: Some(allows) };
            }
            named.entry(intention.source).or_insert(allows);
        }
        Self { named, others: view.default_policy().map(|policy| policy == DefaultPolicy::Allow) }
    }

    fn admits(&self, caller: &ServiceName) -> Option<bool> {
        self.named.get(caller).copied().or(self.others)
    }
}
