//! Drops the rows of departed services from the tables that make proxies close connections.
//!
//! Their indexes are part of the names of filter chains, so a service that exists keeps its rows, and no floor applies to it.
//! A proxy may have missed a row while its service was not registered. An unknown service therefore starts with the highest
//! dropped index, which makes such a proxy close its connections when it returns.

use std::collections::BTreeSet;

use weft_model::config_entry::Kind;
use weft_model::names::{ALL, WILDCARD};
use weft_model::{ServiceName, Topic, is_default};

use super::remove_where;
use crate::{Changes, State, StateView};

impl State {
    pub(super) fn prune_cuts(&mut self) {
        let before = self.clone();
        let services = before.touched.keys().filter_map(service_of).filter(|name| before.knows_service(name));
        let namespaces: BTreeSet<String> = services.map(|name| name.namespace().to_owned()).collect();

        let is_gone = |name: &ServiceName| {
            if name.is_wildcard() {
                *name != WILDCARD && *name != ALL && !namespaces.contains(name.namespace())
            } else {
                !before.knows_service(name)
            }
        };
        let is_due = |name: &ServiceName, index: &u64| *index <= before.retained_since() && is_gone(name);
        // Each write to a wildcard can renew these rows, so their age does not count.
        let is_unused = |name: &ServiceName, _: &u64| is_gone(name) && !before.has_rules(name);

        let dropped = &mut self.retention.dropped;
        raise(&mut dropped.cuts, remove_where(&mut self.cuts, is_due));
        raise(&mut dropped.revoked_callers, remove_where(&mut self.revoked_callers, is_due));
        raise(&mut dropped.revocations, remove_where(&mut self.revocations, is_unused));
    }

    /// Gives the highest dropped indexes to the services that a log entry has added.
    pub(in crate::apply) fn inherit_dropped_cuts(&mut self, before: &Self, changed: &Changes) {
        let dropped = self.retention.dropped;
        if is_default(&dropped) {
            return;
        }

        let mut names: BTreeSet<ServiceName> = changed.0.iter().filter_map(service_of).collect();
        if changed.0.contains(&Topic::Everything) {
            names.extend(self.touched.keys().filter_map(service_of));
        }
        names.retain(|name| !name.is_wildcard() && !before.knows_service(name) && self.knows_service(name));

        let view = StateView::untracked(before);
        for name in names {
            if view.last_cut(&name) < dropped.cuts {
                self.cuts.insert(name.clone(), dropped.cuts);
            }
            if self.revoked_callers.get(&name).copied().unwrap_or(0) < dropped.revoked_callers {
                self.revoked_callers.insert(name.clone(), dropped.revoked_callers);
            }
            if view.last_revocation(&name) < Some(dropped.revocations) {
                self.revocations.insert(name, dropped.revocations);
            }
        }
    }
}

/// The service that a change of this topic can add or remove.
fn service_of(topic: &Topic) -> Option<ServiceName> {
    if let Topic::Service(name) | Topic::Connect(name) = topic {
        Some(name.clone())
    } else if let Topic::ConfigEntry(Kind::ServiceDefaults, name) = topic {
        Some(name.into())
    } else {
        None
    }
}

fn raise(highest: &mut u64, indexes: Vec<u64>) {
    *highest = indexes.into_iter().fold(*highest, u64::max);
}
