//! The config entries and proxies whose faults a write can change. The result may have too many.

use std::collections::BTreeSet;

use weft_mesh::replicas::Replica;
use weft_model::ServiceName;
use weft_model::catalog::ServiceKind;
use weft_model::config_entry::{CHAIN_KINDS, KINDS, Kind, TcpRoute};
use weft_model::names::{ALL, WILDCARD, namespace};
use weft_state::StateView;

use crate::affected::Affected;

/// The kind and the name of a config entry.
pub(super) type EntryKey = (Kind, String);

const GATEWAYS_AND_ROUTES: [Kind; 5] =
    [Kind::IngressGateway, Kind::TerminatingGateway, Kind::ApiGateway, Kind::HttpRoute, Kind::TcpRoute];

/// The entries that depend on a write. Some of them may not exist.
#[derive(Default)]
pub(super) struct Dependents {
    pub(super) entries: BTreeSet<EntryKey>,
    /// The ingress gateways that may reach an affected service through a wildcard. Their proxies are not planned for that,
    /// because such a plan has the whole mesh.
    pub(super) by_wildcard: BTreeSet<EntryKey>,
}

impl Dependents {
    /// Collects the config entries to check again after a write: the written ones and those that depend on them, or all
    /// entries after a mesh-wide change. `views` are the states before and after the write.
    pub(super) fn of(views: &[StateView<'_>; 2], written: &BTreeSet<EntryKey>, affected: &Affected<'_>) -> Self {
        let after = &views[1];
        let mut dependents = Self { entries: written.clone(), ..Self::default() };

        if affected.is_general {
            for entry in KINDS.iter().flat_map(|row| after.config_entries(row.kind)) {
                dependents.entries.insert((entry.value.kind(), entry.value.name().to_owned()));
            }
            return dependents;
        }

        for service in &affected.services {
            dependents.add_for_service(after, service);
        }
        for (kind, name) in written {
            if matches!(
                kind,
                Kind::ApiGateway | Kind::InlineCertificate | Kind::FileSystemCertificate | Kind::JwtProvider
            ) {
                // Add the gateways and routes that refer to this entry by name.
                dependents.add_naming(after, &GATEWAYS_AND_ROUTES, name);
            }
        }
        // A TCP listener takes only one route, so a `tcp-route` also affects its gateway and the competing routes.
        dependents.add_tcp_listeners(views);
        dependents
    }

    fn add_for_service(&mut self, view: &StateView<'_>, service: &ServiceName) {
        for kind in CHAIN_KINDS.into_iter().chain([Kind::ServiceDefaults, Kind::ServiceIntentions, Kind::Canary]) {
            self.entries.insert((kind, service.to_string()));
        }
        self.add_naming(view, &GATEWAYS_AND_ROUTES, service.as_str());

        let is_linked = view.is_linked(service);
        for wildcard in [namespace::join(service.namespace(), WILDCARD).as_str(), ALL] {
            let gateways = view.state().gateway_entries_naming(Kind::IngressGateway, wildcard);
            self.by_wildcard.extend(gateways.map(|name| (Kind::IngressGateway, name.clone())));
            if is_linked {
                self.add_naming(view, &[Kind::TerminatingGateway], wildcard);
            }
        }
    }

    fn add_naming(&mut self, view: &StateView<'_>, kinds: &[Kind], reference: &str) {
        for kind in kinds {
            let names = view.state().gateway_entries_naming(*kind, reference);
            self.entries.extend(names.map(|name| (*kind, name.clone())));
        }
    }

    /// A TCP listener takes one route, and closes its port without one. So a route affects its gateway and its rivals.
    fn add_tcp_listeners(&mut self, views: &[StateView<'_>; 2]) {
        let mut gateways = BTreeSet::new();
        for (_, name) in self.entries.iter().filter(|(kind, _)| *kind == Kind::TcpRoute) {
            for route in views.iter().filter_map(|view| view.document::<TcpRoute>(name)) {
                gateways.extend(route.parents.iter().map(|parent| parent.name.clone()));
            }
        }

        for gateway in gateways {
            self.add_naming(&views[1], &[Kind::TcpRoute], &gateway);
            self.entries.insert((Kind::ApiGateway, gateway));
        }
    }

    /// Narrows the candidates of [`Affected::proxies`], which include every gateway.
    pub(super) fn include(&self, proxy: &Replica<'_>) -> bool {
        let has = |kind: Kind| self.entries.contains(&(kind, proxy.service.to_string()));
        let has_own_entry = match proxy.registration.kind {
            ServiceKind::ConnectProxy | ServiceKind::Typical => return true,
            ServiceKind::IngressGateway => has(Kind::IngressGateway),
            ServiceKind::TerminatingGateway => has(Kind::TerminatingGateway),
            ServiceKind::ApiGateway => has(Kind::ApiGateway),
            ServiceKind::MeshGateway => false,
        };
        has_own_entry || has(Kind::ServiceDefaults)
    }
}
