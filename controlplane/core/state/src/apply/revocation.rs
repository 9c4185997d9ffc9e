//! Records the writes after which a caller may no longer connect to a service. Envoy cannot authorize open TCP connections
//! again, so it has to close them after these writes, and only after these. The row of a wildcard is for its services without a row.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::ServiceName;
use weft_model::config_entry::Kind;
use weft_model::feature::REVOCATIONS;
use weft_model::intention::{Action, DefaultPolicy, Rule};
use weft_model::names::{ALL, WILDCARD};

use crate::StateView;
use crate::diff::differences;
use crate::state::State;

impl State {
    /// Stores the current log index for each destination service that may now deny a caller that it allowed before.
    /// This concerns intentions, not revoked certificates. Compares the states before and after the command, so that no
    /// kind of command can be missed.
    pub(super) fn record_revocations(&mut self, before: &Self) {
        let default_changed = self.default_policy != before.default_policy;
        if self.level < REVOCATIONS || (self.config.ptr_eq(&before.config) && !default_changed) {
            return;
        }

        let destination = |(kind, name): &(Kind, String)| kind.destination(name);
        let mut affected: BTreeSet<_> =
            differences(&before.config, &self.config).filter_map(|(key, ..)| destination(key)).collect();
        let any_caller = StateView::untracked(before).any_caller();
        if default_changed || affected.iter().any(ServiceName::is_wildcard) {
            // Such a change can affect every destination.
            affected.extend(self.config.keys().filter_map(destination));
            affected.extend(self.revocations.keys().cloned());
            affected.extend([WILDCARD.into(), any_caller.clone()]);
        }

        let (revoked, kept): (Vec<_>, Vec<_>) =
            affected.into_iter().partition(|name| revokes(before, self, &any_caller, name));
        if revoked.iter().any(ServiceName::is_wildcard) {
            // A destination without a row inherits the wildcard's index, so pin those that have lost no caller.
            for name in kept {
                let former = StateView::untracked(before).last_revocation(&name);
                self.revocations.entry(name).or_insert(former.unwrap_or(0));
            }
        }
        for name in revoked {
            self.revocations.insert(name, self.index);
        }
    }
}

/// Whether a caller that may have been allowed to connect may be denied now.
fn revokes(before: &State, after: &State, any: &ServiceName, destination: &ServiceName) -> bool {
    let old = Callers::of(before, destination);
    let new = Callers::of(after, destination);
    let loses = |was: Option<bool>, is: Option<bool>| was != is && was != Some(false) && is != Some(true);
    let others = [WILDCARD.into(), any.clone()];
    let named = old.named.keys().chain(new.named.keys()).filter(|name| **name != ALL);
    named.chain(&others).any(|name| loses(old.admits(name), new.admits(name)))
}

/// Whether the services of this mesh may open TCP connections to one destination.
struct Callers {
    named: BTreeMap<ServiceName, bool>,
    has_wildcards: bool,
    /// `None`: the configuration of each server decides.
    others: Option<bool>,
}

impl Callers {
    fn of(state: &State, destination: &ServiceName) -> Self {
        let view = StateView::untracked(state);
        let mut callers = Self { named: BTreeMap::new(), has_wildcards: false, others: None };
        for intention in view.enforced_intentions_to(destination).into_iter().filter(|rule| !rule.is_partial_grant()) {
            let allows = intention.rule == Rule::Action(Action::Allow) && intention.jwt.is_none();
            if callers.admits(&intention.source).is_none() {
                callers.has_wildcards |= intention.source.is_wildcard();
                callers.named.insert(intention.source, allows);
            }
        }
        Self { others: view.default_policy().map(|policy| policy == DefaultPolicy::Allow), ..callers }
    }

    /// Whether a caller may connect, by its own rule, the narrowest wildcard, or the default policy.
    fn admits(&self, caller: &ServiceName) -> Option<bool> {
        if let Some(allows) = self.named.get(caller) {
            return Some(*allows);
        }

        if self.has_wildcards {
            for wildcard in caller.with_wildcards().skip(1) {
                if wildcard.covers(caller)
                    && let Some(allows) = self.named.get(&wildcard)
                {
                    return Some(*allows);
                }
            }
        }
        self.others
    }
}
