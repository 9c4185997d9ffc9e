//! Finds the discovery chains that a change of a config entry can affect, so that a change that breaks one is refused.

use std::collections::BTreeSet;

use weft_ordered::{CollectOrdered as _, btree_set};

use crate::config_entry::{Chains, ConfigEntry, Kind};

/// The services whose discovery chains depend on this config entry: the service of the entry, and those whose chains
/// lead to it. `all` must contain all routers, splitters and resolvers.
pub fn affected<'a>(kind: Kind, name: &str, all: impl Iterator<Item = &'a ConfigEntry>) -> BTreeSet<String> {
    match kind.chains() {
        Chains::All => return all.map(|entry| entry.name().to_owned()).collect_ordered(),
        Chains::OfService => {}
        Chains::None => return BTreeSet::new(),
    }
    leading_to(btree_set([name.to_owned()]), all)
}

/// These services, and those whose discovery chains lead to one of them. `all` is as in [`affected`].
pub fn leading_to<'a>(services: BTreeSet<String>, all: impl Iterator<Item = &'a ConfigEntry>) -> BTreeSet<String> {
    let links: BTreeSet<(&str, &str)> =
        all.flat_map(|entry| leads_to(entry).map(move |to| (to, entry.name()))).collect_ordered();
    let (mut ahead, mut found) = (Vec::from_iter(services.iter().cloned()), services);
    while let Some(to) = ahead.pop() {
        for (_, from) in links.range((to.as_str(), "")..).take_while(|(named, _)| *named == to) {
            if found.insert((*from).to_owned()) {
                ahead.push((*from).to_owned());
            }
        }
    }
    found
}

/// The other services that a config entry refers to.
fn leads_to(entry: &ConfigEntry) -> impl Iterator<Item = &str> {
    entry.destinations().into_iter().filter(|to| !to.is_empty() && *to != entry.name())
}
