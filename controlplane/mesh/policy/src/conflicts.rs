//! Names the config entries to change when a write is refused because a discovery chain would no longer compile. Consul's
//! error names only services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_mesh::{Notice, Scope};
use weft_model::acl::{AccessLevel, Permission};
use weft_model::config_entry::{CHAIN_KINDS, Chains, ConfigEntry, Kind, Protocol};
use weft_model::discovery_chain::{Entries, Overrides, Request, compile, protocol};
use weft_model::{ConfigOp, TxnError, TxnOp};
use weft_state::{State, StateView, leading_to};

/// The search ends after this number of notices.
const NOTICES_MAX: usize = 8;

/// The entries of a state with those of a refused write.
struct Refused<'a> {
    scope: &'a Scope,
    state: &'a State,
    /// `None`: the entry is deleted.
    written: BTreeMap<(Kind, String), Option<Arc<ConfigEntry>>>,
}

/// For a write that was rejected because a discovery chain does not compile, advises which config entries to change.
/// Each notice comes with the position of its error in `errors`, and names only entries that `allows` lets the writer
/// read.
#[must_use]
pub fn find(
    scope: &Scope,
    state: &State,
    ops: &[TxnOp],
    errors: &[TxnError],
    allows: &dyn Fn(&Permission) -> bool,
) -> Vec<(usize, Notice)> {
    let mut refused = Refused::new(scope, state, ops);
    let may_read =
        |name: &str| Kind::ServiceDefaults.permission(name, AccessLevel::Read).is_none_or(|need| allows(&need));

    let mut notices = Vec::new();
    for service in refused.dependent_services().iter().filter(|service| may_read(service)) {
        // Compile the service's chain as if the write had been applied, and find the error with the same text.
        let Some(fault) = refused.fault(service) else { continue };
        let Some(position) = errors.iter().position(|error| error.what == fault) else { continue };

        for kind in refused.blocking_kinds(service) {
            notices.extend(refused.advice(kind, service, &may_read).map(|notice| (position, notice)));
        }
        if notices.len() >= NOTICES_MAX {
            break;
        }
    }
    notices
}

impl Entries for Refused<'_> {
    fn entry(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
        match self.written.get(&(kind, name.to_owned())) {
            Some(written) => written.clone(),
            None => Entries::entry(self.state, kind, name),
        }
    }
}

impl<'a> Refused<'a> {
    fn new(scope: &'a Scope, state: &'a State, ops: &[TxnOp]) -> Self {
        let mut written = BTreeMap::new();
        for op in ops {
            if let TxnOp::Config(ConfigOp::Set { entry, .. } | ConfigOp::Restore { entry, .. }) = op {
                written.insert((entry.kind(), entry.name().to_owned()), Some(Arc::from(entry.clone())));
            } else if let TxnOp::Config(ConfigOp::Delete { kind, name, .. }) = op {
                written.insert((*kind, name.clone()), None);
            }
        }
        Self { scope, state, written }
    }

    /// The services whose chains read a written entry.
    fn dependent_services(&self) -> BTreeSet<String> {
        let view = StateView::untracked(self.state);
        let mut services = BTreeSet::new();
        for (kind, name) in self.written.keys() {
            match kind.chains() {
                Chains::None => {}
                Chains::OfService => {
                    services.insert(name.clone());
                }
                Chains::All => {
                    let entries = CHAIN_KINDS.into_iter().flat_map(|kind| view.entries_in_effect(kind));
                    services.extend(entries.map(|entry| entry.value.name().to_owned()));
                }
            }
        }
        leading_to(services, &[self.state])
    }

    /// Why the chain of a service does not compile.
    fn fault(&self, service: &str) -> Option<String> {
        let request = Request {
            service: service.to_owned(),
            datacenter: self.scope.datacenter.clone(),
            trust_domain: String::new(),
            overrides: Overrides::default(),
        };
        compile(self, &request).err().map(String::from)
    }

    /// The entries of a service without which its chain compiles, or all its entries if no single one is to blame.
    fn blocking_kinds(&mut self, service: &str) -> Vec<Kind> {
        let present = Vec::from_iter(CHAIN_KINDS.into_iter().filter(|kind| self.entry(*kind, service).is_some()));
        let mut blocking = Vec::new();
        for kind in &present {
            let key = (*kind, service.to_owned());
            let written = self.written.insert(key.clone(), None);
            if self.fault(service).is_none() {
                blocking.push(*kind);
            }
            match written {
                Some(written) => self.written.insert(key, written),
                None => self.written.remove(&key),
            };
        }
        if blocking.is_empty() { present } else { blocking }
    }

    /// Advice about one entry that keeps the discovery chain of `service` from compiling. An entry outside the rejected
    /// write has to be changed first. For an entry in the write, only protocol problems get advice.
    fn advice(&self, kind: Kind, service: &str, may_read: &dyn Fn(&str) -> bool) -> Option<Notice> {
        if !self.written.contains_key(&(kind, service.to_owned())) {
            // A canary derives a router and a splitter, which are not stored.
            let is_stored = StateView::untracked(self.state).config_entry(kind, service).is_some();
            let kind = if is_stored { kind } else { Kind::Canary };
            let reason = "conflicts with this write: change or delete that entry first, or in the same \"weft apply\"";
            return Some(Notice::new(format!("{}/{service}", kind.as_str()), reason));
        }

        let about = format!("{}/{service}", kind.as_str());
        let service_protocol = protocol(self, service);
        if kind != Kind::ServiceResolver && !Protocol::parse(&service_protocol).is_http() {
            return Some(Notice::new(
                about,
                format!("needs the Protocol http, http2 or grpc in service-defaults/{service}"),
            ));
        }

        let entry = self.entry(kind, service)?;
        let mut targets: BTreeSet<&str> = entry.destinations().into_iter().collect();
        targets.retain(|target| !target.is_empty() && may_read(target) && protocol(self, target) != service_protocol);
        let target = targets.first()?;
        Some(Notice::new(
            about,
            format!("needs the same Protocol in service-defaults/{service} and service-defaults/{target}"),
        ))
    }
}
