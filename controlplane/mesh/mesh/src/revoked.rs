//! Selects the revoked holders that concern a proxy: those of the callers that its intentions admit, and for the built-in
//! proxy also those of the services that it calls.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::Target;
use weft_model::mutant::{self, Mutant};
use weft_model::names::ALL;
use weft_model::revocation::{Holder, RevokedHolder};
use weft_names::Domains;
use weft_names::holder::{REVOKED_LINE, REVOKED_LIST};
use weft_state::StateView;
use weft_state::revoked::Holders;

use crate::authz::{Authorization, Principal};
use crate::plan::{GatewayPart, Inbound, TrustBundle};
use crate::trust::Trust;
use crate::{Mesh, Notice, Part};

/// Revoked holders by trust domain and service. Those whose services are not known are listed for `*/*`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revoked(BTreeMap<String, BTreeMap<ServiceName, Holders>>);

impl Revoked {
    /// The revoked holders that compiled intentions would admit.
    pub(crate) fn admitted_by(
        view: &StateView<'_>,
        rules: &Authorization,
        importers: &BTreeMap<String, Trust>,
    ) -> Self {
        let mut names = BTreeSet::new();
        let mut peer_domains = BTreeSet::new();
        for principal in &rules.admitted {
            match principal {
                Principal::Service(name) | Principal::AnyBut(name, _) => names.insert(name),
                Principal::OfPeer(domain, _) => peer_domains.insert(domain),
            };
        }

        let wildcards =
            Vec::from_iter(rules.admitted.iter().filter(|callers| matches!(callers, Principal::AnyBut(..))));
        let mut own = view.revoked_holders(&names);
        own.retain(|service, _| {
            service.is_wildcard()
                || names.contains(service)
                || wildcards.iter().any(|callers| includes(callers, service))
        });

        let mut revoked = Self::default();
        if let Some(alias) = &rules.domain_alias {
            revoked.add(alias, own.clone());
        }
        revoked.add(&rules.trust_domain, own);
        for (peer, trust) in importers.iter().filter(|(_, trust)| peer_domains.contains(&trust.domain)) {
            revoked.add_peer(view, peer, &trust.domain);
        }
        revoked
    }

    fn add(&mut self, domain: &str, mut by_service: BTreeMap<ServiceName, Holders>) {
        by_service.retain(|_, holders| !holders.is_empty());
        if !by_service.is_empty() && !mutant::active(Mutant::RevocationIsIgnored) {
            self.0.entry(domain.to_owned()).or_default().extend(by_service);
        }
    }

    fn add_peer(&mut self, view: &StateView<'_>, peer: &str, domain: &str) {
        self.add(domain, BTreeMap::from([(ALL.into(), view.revoked_by_peer(peer))]));
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The revocations. One that concerns several services appears once for each.
    pub fn rows(&self) -> impl Iterator<Item = &Arc<RevokedHolder>> {
        self.0.values().flat_map(BTreeMap::values).flat_map(Holders::values)
    }

    /// Warns if the versions of this list, which Envoy keeps for the open connections of a TCP service, are large.
    #[must_use]
    pub fn memory_notice(&self, inbound: &Inbound) -> Option<Notice> {
        let most = match inbound.revoked_search {
            RevokedSearch::Lua => 10_000,
            RevokedSearch::Rules => 1000,
        };
        if inbound.protocol.is_http() || !inbound.form.is_surely_envoy() || self.rows().nth(most).is_none() {
            return None;
        }

        let reason = format!(
            "its callers have more than {most} revocations, and Envoy may keep a copy of them for each open connection: \
             use the built-in proxy, or lower LeafCertTTL"
        );
        Some(Notice::new(format!("service {}", inbound.service), reason))
    }

    /// The holders that may be among some callers. `own` are the trust domains of this mesh.
    #[must_use]
    pub fn among(&self, callers: &Principal, own: Domains<'_>) -> Self {
        let domains = if let Principal::OfPeer(domain, _) = callers { domain.as_str().into() } else { own };

        let mut revoked = Self::default();
        for domain in domains.iter() {
            let selected = self.0.get(domain).into_iter().flatten().filter(|(service, _)| includes(callers, service));
            revoked.add(domain, selected.map(|(service, holders)| (service.clone(), holders.clone())).collect());
        }
        revoked
    }

    /// Each trust domain with its holders, sorted.
    pub fn by_domain(&self) -> impl Iterator<Item = (&str, Vec<Holder>)> {
        self.0.keys().map(|domain| (domain.as_str(), self.holders(domain)))
    }

    /// The short forms of a trust domain's holders, sorted and without separators.
    fn list(&self, domain: &str) -> String {
        let mut list = String::new();
        for holder in self.holders(domain) {
            // Writing to a string cannot fail.
            let _ = write!(list, "{:016x}", holder.short());
        }
        list
    }

    fn holders(&self, domain: &str) -> Vec<Holder> {
        let by_service = self.0.get(domain).into_iter().flat_map(BTreeMap::values);
        let mut holders: Vec<Holder> = by_service.flat_map(|holders| holders.keys().copied()).collect();
        holders.sort_unstable();
        holders.dedup();
        holders
    }
}

/// Whether a certificate of a service, or of any service for a wildcard, may belong to one of some callers.
fn includes(callers: &Principal, service: &ServiceName) -> bool {
    if service.is_wildcard() {
        return true;
    }
    match callers {
        Principal::Service(name) => name == service,
        Principal::AnyBut(wildcard, others) => {
            wildcard.covers(service) && !others.iter().any(|other| other.covers(service))
        }
        Principal::OfPeer(_, callers) => includes(callers, service),
    }
}

/// How Envoy looks for a caller among the revoked holders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RevokedSearch {
    #[default]
    Lua,
    /// With a tree of plain rules, which needs no extension but much more memory.
    Rules,
}

impl RevokedSearch {
    /// Makes the intentions in a part use this search.
    pub fn apply_to(self, part: &mut Part) {
        if let Part::Patched(patched) = part {
            self.apply_to(&mut Arc::make_mut(patched).part);
        } else if let Part::Inbound(inbound) = part {
            Arc::make_mut(inbound).revoked_search = self;
        } else if let Part::Gateway(part) = part {
            let part = Arc::make_mut(part);
            if let GatewayPart::LinkedRoutes(inbound) = part {
                Arc::make_mut(inbound).revoked_search = self;
            } else if let GatewayPart::Terminating(listener) = part {
                for inbound in &mut listener.chains {
                    Arc::make_mut(inbound).revoked_search = self;
                }
            }
        }
    }
}

/// How a built-in proxy reads revoked holders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RevokedForm {
    /// One line for each holder. Such a proxy forgets a holder that leaves its roots, so it gets all of them.
    #[default]
    Lines,
    /// One list of the holders that concern the proxy.
    List,
}

/// Root certificates for the built-in proxy, which reads the revoked holders after them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RootsWithRevoked {
    /// `None`: the roots of this mesh alone.
    pub bundle: Option<TrustBundle>,
    form: RevokedForm,
    /// The services for which the proxy accepts calls.
    served: BTreeSet<(ServiceName, Protocol)>,
    /// The services of this mesh that it calls.
    called: BTreeSet<ServiceName>,
}

impl RootsWithRevoked {
    /// The parts that take the place of the roots and trust bundles among all the `parts` of a built-in proxy.
    pub fn replacing<'a>(parts: impl Iterator<Item = &'a Part>, form: RevokedForm) -> Vec<Part> {
        let mut whole = Self { form, ..Self::default() };
        let mut bundles = Vec::new();
        for part in parts.map(Part::inner) {
            if matches!(part, Part::Roots) {
                bundles.push(None);
            } else if let Part::TrustBundle(bundle) = part {
                bundles.push(Some(bundle.clone()));
            } else if form == RevokedForm::List {
                whole.add(part);
            }
        }

        bundles.into_iter().map(|bundle| Part::RootsWithRevoked(Arc::new(whole.narrowed(bundle)))).collect()
    }

    fn add(&mut self, part: &Part) {
        if let Part::Inbound(inbound) = part {
            self.served.insert((inbound.service.clone(), inbound.protocol));
        } else if let Part::Gateway(part) = part
            && let GatewayPart::Terminating(listener) = &**part
        {
            self.served.extend(listener.chains.iter().map(|chain| (chain.service.clone(), chain.protocol)));
        } else if let Some(target) = called_by(part)
            && target.peer.is_empty()
        {
            self.called.insert(target.service.clone());
        }
    }

    /// Keeps only the calls that a bundle verifies.
    fn narrowed(&self, bundle: Option<TrustBundle>) -> Self {
        let served = match &bundle {
            None => return self.clone(),
            Some(TrustBundle::Peer(_)) => BTreeSet::new(),
            Some(TrustBundle::Callers(name) | TrustBundle::LinkedCallers(name)) => {
                self.served.iter().filter(|(service, _)| service == name).cloned().collect()
            }
        };
        Self { bundle, form: self.form, served, called: BTreeSet::new() }
    }

    /// The lines that follow the roots of a trust domain: that of this mesh, or that of `peer`.
    #[must_use]
    pub fn lines(&self, mesh: &Mesh, view: &StateView<'_>, peer: Option<&str>, domain: &str) -> String {
        let mut revoked = Revoked::default();
        let needs_all = self.form == RevokedForm::Lines || matches!(self.bundle, Some(TrustBundle::Peer(_)));
        match peer {
            // A peer never speaks for the trust domain of this mesh.
            Some(peer) if needs_all && view.trust_domain() != Some(domain) => revoked.add_peer(view, peer, domain),
            Some(_) => {}
            None if needs_all => revoked.add(domain, view.revoked_holders(&BTreeSet::from([&ServiceName::from(ALL)]))),
            None => revoked.add(domain, view.revoked_holders(&self.called.iter().collect())),
        }

        for (service, protocol) in &self.served {
            let authorization = mesh.authorization(view, service, *protocol);
            if let Some(callers) = authorization.value.as_ref().and_then(|rules| rules.revoked.0.get(domain)) {
                revoked.add(domain, callers.clone());
            }
        }

        if revoked.is_empty() {
            return String::new();
        }
        match self.form {
            RevokedForm::List => format!("{REVOKED_LIST}{domain} {}\n", revoked.list(domain)),
            RevokedForm::Lines => {
                let lines =
                    revoked.holders(domain).into_iter().map(|holder| format!("{REVOKED_LINE}{domain} {holder}\n"));
                Vec::from_iter(lines).concat()
            }
        }
    }
}

/// The target whose certificates the cluster of a part verifies.
fn called_by(part: &Part) -> Option<&Target> {
    let Part::Passthrough(to) = part else { return part.cluster().map(|cluster| &cluster.id.target) };
    to.target()
}
