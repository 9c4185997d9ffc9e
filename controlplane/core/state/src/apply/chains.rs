//! Refuses changes to config entries that break a discovery chain which has compiled before.

use std::collections::BTreeSet;

use weft_model::command::ApplyError;
use weft_model::config_entry::{CHAIN_KINDS, Chains as Dependents, Kind, ServiceIntentions};
use weft_model::discovery_chain::{Overrides, Request, compile};
use weft_model::intention::Action;
use weft_model::names::{WILDCARD, namespace};

use crate::State;
use crate::references::leading_to;

/// The discovery chains before and after a change of one or more config entries.
pub(super) struct Chains<'a> {
    before: &'a State,
    after: &'a State,
    /// The services whose chains have been compiled for another entry of the change.
    checked: BTreeSet<String>,
}

impl<'a> Chains<'a> {
    pub(super) fn new(before: &'a State, after: &'a State) -> Self {
        Self { before, after, checked: BTreeSet::new() }
    }

    /// Compiles each discovery chain that depends on a changed config entry.
    ///
    /// # Errors
    /// A discovery chain no longer compiles; the text is Consul's reason.
    pub(super) fn validate(&mut self, kind: Kind, name: &str) -> Result<(), ApplyError> {
        // A canary changes the chains as its splitter would.
        let derives_splitter = |state: &State| state.derived_entry(Kind::ServiceSplitter, name).is_some();
        let acts_as_splitter = kind == Kind::Canary && (derives_splitter(self.before) || derives_splitter(self.after));
        let kind = if acts_as_splitter { Kind::ServiceSplitter } else { kind };

        // When a service was checked, so were all chains that lead to it.
        if kind != Kind::ProxyDefaults && self.checked.contains(name) {
            return Ok(());
        }

        // The changed entry's own chain comes first, because its error is the one that the writer expects.
        let mut dependents = self.dependents_of(kind, name);
        let changed_service = dependents.take(name);
        for service in changed_service.into_iter().chain(dependents) {
            if self.may_block(&service, name) && self.checked.insert(service.clone()) {
                self.check_still_compiles(service)?;
            }
        }
        Ok(())
    }

    /// The services whose discovery chains read a config entry.
    fn dependents_of(&self, kind: Kind, name: &str) -> BTreeSet<String> {
        match kind.chains() {
            Dependents::None => BTreeSet::new(),
            // The old links suffice: a chain that uses a new link is checked with the entry that adds it.
            Dependents::OfService => leading_to(BTreeSet::from([name.to_owned()]), &[self.before]),
            Dependents::All => {
                let former = CHAIN_KINDS.into_iter().flat_map(|kind| self.before.entries_in_effect(kind));
                let entries = former.chain(self.after.entry_in_effect(kind, name));
                entries.map(|entry| entry.value.name().to_owned()).collect()
            }
        }
    }

    /// Refuses the change if it breaks a service's chain. A chain that was already broken does not count.
    fn check_still_compiles(&self, service: String) -> Result<(), ApplyError> {
        // The datacenter appears only in error messages, so that of any node will do.
        let any_node = self.before.nodes.values().next();
        let datacenter = any_node.map(|node| node.value.datacenter.clone()).unwrap_or_default();
        let request = Request { service, datacenter, trust_domain: String::new(), overrides: Overrides::default() };

        if let Err(error) = compile(self.after, &request)
            && compile(self.before, &request).is_ok()
        {
            return Err(ApplyError::refused(error));
        }
        Ok(())
    }

    /// Whether the chain of `dependent` can keep the entries of `changed` from changing. Anybody can write a chain that
    /// leads into another namespace, so it counts only if an intention there admits the namespace of `dependent`.
    fn may_block(&self, dependent: &str, changed: &str) -> bool {
        let from = namespace::split(dependent).0;
        let to = namespace::split(changed).0;
        if from == to || [from, to].contains(&namespace::DEFAULT) || !self.after.uses_namespaces() {
            return true;
        }

        let destinations = [changed.to_owned(), namespace::join(to, WILDCARD), namespace::ALL.to_owned()];
        destinations.into_iter().any(|destination| self.admits_namespace(destination, from))
    }

    /// Whether the intentions of a destination allow any calls from a namespace of this mesh.
    fn admits_namespace(&self, destination: String, from: &str) -> bool {
        let Some(entry) = self.after.config.get(&(Kind::ServiceIntentions, destination)) else { return false };
        let Some(intentions) = entry.value.document::<ServiceIntentions>() else { return false };

        intentions.sources.iter().any(|source| {
            source.action != Some(Action::Deny)
                && source.peer.is_empty()
                && [from, WILDCARD].contains(&source.name.namespace())
        })
    }
}
