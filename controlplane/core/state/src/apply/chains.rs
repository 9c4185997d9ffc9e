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
        let derives = |state: &State| state.derived_entry(Kind::ServiceSplitter, name).is_some();
        let is_splitter = kind == Kind::Canary && (derives(self.before) || derives(self.after));
        let kind = if is_splitter { Kind::ServiceSplitter } else { kind };
        // The chains that lead to a service which was checked have been checked with it.
        if kind != Kind::ProxyDefaults && self.checked.contains(name) {
            return Ok(());
        }
        let before = self.before;
        let after = self.after;
        // A chain that reaches the entry only over a new link depends on the entry with this link, too.
        let mut affected_services: BTreeSet<String> = match kind.chains() {
            Dependents::None => return Ok(()),
            Dependents::OfService => leading_to(BTreeSet::from([name.to_owned()]), &[before]),
            Dependents::All => {
                let former = CHAIN_KINDS.into_iter().flat_map(|kind| before.entries_in_effect(kind));
                former.chain(after.entry_in_effect(kind, name)).map(|it| it.value.name().to_owned()).collect()
            }
        };
        // The datacenter appears only in the error texts of discovery chains, so the one of any node will do.
        let datacenter = before.nodes.values().next().map(|node| node.value.datacenter.clone()).unwrap_or_default();
        // The discovery chain of the changed config entry comes first, because its error is the one that the writer
        // expects.
        let own = affected_services.take(name);
        for service in own.into_iter().chain(affected_services) {
            if !self.may_block(&service, name) || !self.checked.insert(service.clone()) {
                continue;
            }
            let datacenter = datacenter.clone();
            let overrides = Overrides::default();
            let request = Request { service, datacenter, trust_domain: String::new(), overrides };
            if let Err(why) = compile(after, &request)
                && compile(before, &request).is_ok()
            {
                return Err(ApplyError::refused(why));
            }
        }
        Ok(())
    }

    /// Whether the chain of `dependent` can keep the entries of `changed` from changing. Anybody can write a chain that
    /// leads into another namespace, so it counts only if an intention there admits the namespace of `dependent`.
    fn may_block(&self, dependent: &str, changed: &str) -> bool {
        let from = namespace::split(dependent).0;
        let to = namespace::split(changed).0;
        let admits = |destination: String| {
            let entry = self.after.config.get(&(Kind::ServiceIntentions, destination));
            let intentions = entry.and_then(|entry| entry.value.document::<ServiceIntentions>());
            intentions.into_iter().flat_map(|it| &it.sources).any(|source| {
                source.action != Some(Action::Deny)
                    && source.peer.is_empty()
                    && [from, WILDCARD].contains(&source.name.namespace())
            })
        };
        from == to
            || [from, to].contains(&namespace::DEFAULT)
            || !self.after.uses_namespaces()
            || [changed.to_owned(), namespace::join(to, WILDCARD), namespace::ALL.to_owned()].into_iter().any(admits)
    }
}
