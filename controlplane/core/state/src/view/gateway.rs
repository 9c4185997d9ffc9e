//! The services that ingress gateways expose, and those that terminating gateways stand for.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::ServiceName;
use weft_model::catalog::ServiceKind;
use weft_model::config_entry::{
    IngressGateway, IngressListener, Kind, LinkedService, ServiceDefaults, TerminatingGateway,
};
use weft_model::discovery_chain::protocol;
use weft_model::names::{SERVERS, namespace};

use super::{Instance, StateView};

/// How an ingress listener exposes a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IngressRoute {
    /// The `Host` headers that the `ingress-gateway` entry names for the service.
    pub hosts: Vec<String>,
    pub from_wildcard: bool,
}

impl StateView<'_> {
    /// The services with instances that are neither proxies nor gateways, without the service of the control plane
    /// servers.
    #[must_use]
    pub fn ordinary_services(&self) -> Vec<ServiceName> {
        let typical = self.registered_services().filter(|it| it.kind == ServiceKind::Typical && it.name != SERVERS);
        typical.map(|service| &service.name).collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }

    /// The [ordinary services](Self::ordinary_services) that a wildcard stands for.
    pub fn ordinary_services_of(&self, wildcard: &str) -> impl Iterator<Item = ServiceName> {
        self.ordinary_services().into_iter().filter(move |name| {
            if self.state.is_literal(name.as_str()) {
                namespace::covers(wildcard, "*")
            } else {
                namespace::covers(wildcard, name.as_str())
            }
        })
    }

    fn is_ordinary(&self, service: &ServiceName) -> bool {
        let is_typical = |found: &Instance| found.service.value.kind == ServiceKind::Typical;
        *service != SERVERS && self.instances(service).iter().any(is_typical)
    }

    /// The services that an ingress listener exposes. A service that the listener names keeps its own hosts, even if
    /// the wildcard covers it too.
    #[must_use]
    pub fn ingress_services(&self, listener: &IngressListener) -> BTreeMap<ServiceName, IngressRoute> {
        let mut found = BTreeMap::new();
        for service in &listener.services {
            if namespace::is_wildcard(&service.name) {
                for name in self.ordinary_services_of(&service.name).filter(|name| self.has_protocol_of(name, listener))
                {
                    found.entry(name).or_insert(IngressRoute { hosts: Vec::new(), from_wildcard: true });
                }
            } else {
                let hosts = service.hosts.clone().unwrap_or_default();
                found.insert(ServiceName::from(&service.name), IngressRoute { hosts, from_wildcard: false });
            }
        }
        found
    }

    /// The names of the ingress gateways that expose a service.
    #[must_use]
    pub fn ingress_gateways_to(&self, service: &ServiceName) -> BTreeSet<ServiceName> {
        let entries = self.config_entries(Kind::IngressGateway);
        let documents = entries.iter().filter_map(|entry| entry.value.document::<IngressGateway>());
        let exposing = documents.filter(|gateway| gateway.listeners.iter().any(|one| self.exposes(one, service)));
        exposing.map(|gateway| ServiceName::from(&gateway.name)).collect()
    }

    /// The services that a terminating gateway stands for, each with its item in the entry. The wildcard stands for the
    /// ordinary services, and those with a `Destination`, that have neither a sidecar nor a Connect-native instance.
    #[must_use]
    pub fn linked_services<'e>(&self, gateway: &'e TerminatingGateway) -> BTreeMap<ServiceName, &'e LinkedService> {
        let (all, named): (Vec<_>, Vec<_>) =
            gateway.services.iter().partition(|linked| namespace::is_wildcard(&linked.name));
        let mut found = BTreeMap::new();
        if !all.is_empty() {
            let outside = self.ordinary_services().into_iter().filter(|name| self.own_mesh_instances(name).is_empty());
            let defaults = self.config_entries(Kind::ServiceDefaults);
            let defaults = defaults.iter().filter_map(|entry| entry.value.document::<ServiceDefaults>());
            let destinations = defaults.filter(|it| it.destination.is_some()).map(|it| ServiceName::from(&it.name));
            let destinations = destinations.filter(|name| self.own_mesh_instances(name).is_empty());
            let link = |name: &ServiceName| namespace::closest(&all, |linked| &linked.name, name.as_str()).copied();
            found.extend(outside.chain(destinations).filter_map(|name| link(&name).map(|linked| (name, linked))));
        }
        found.extend(named.into_iter().map(|linked| (ServiceName::from(&linked.name), linked)));
        found.retain(|name, _| !self.is_direct_destination(name));
        found
    }

    /// The instances of the terminating gateways that stand for a service. `is_in_mesh` says whether the service has mesh
    /// endpoints of its own.
    pub(super) fn terminating_gateways_to(&self, service: &ServiceName, is_in_mesh: bool) -> Vec<Instance> {
        let instances = self.links_to(service, is_in_mesh).into_iter().flat_map(|gateway| self.instances(&gateway));
        instances.filter(|found| found.service.value.kind == ServiceKind::TerminatingGateway).collect()
    }

    /// Whether the config entry of a terminating gateway stands for a service.
    #[must_use]
    pub fn is_linked(&self, service: &ServiceName) -> bool {
        !self.links_to(service, !self.own_mesh_instances(service).is_empty()).is_empty()
    }

    /// Whether callers connect to the addresses of a service themselves. No gateway stands for such a service.
    #[must_use]
    pub fn is_direct_destination(&self, service: &ServiceName) -> bool {
        let defaults = self.document::<ServiceDefaults>(service.as_str());
        defaults.and_then(|it| it.destination.as_ref()).is_some_and(|it| it.direct)
    }

    fn links_to(&self, service: &ServiceName, is_in_mesh: bool) -> Vec<ServiceName> {
        let is_destination = || self.service_defaults(service.as_str()).is_some_and(|it| it.destination.is_some());
        let links = |gateway: &&TerminatingGateway| {
            namespace::closest(&gateway.services, |linked| &linked.name, service.as_str()).is_some_and(|linked| {
                (*service == *linked.name || (!is_in_mesh && (self.is_ordinary(service) || is_destination())))
                    && !self.is_direct_destination(service)
            })
        };
        let entries = self.config_entries(Kind::TerminatingGateway);
        let gateways = entries.iter().filter_map(|entry| entry.value.document::<TerminatingGateway>()).filter(links);
        gateways.map(|gateway| ServiceName::from(&gateway.name)).collect()
    }

    fn exposes(&self, listener: &IngressListener, service: &ServiceName) -> bool {
        listener.service(service.as_str()).is_some_and(|behind| {
            *service == *behind.name || (self.is_ordinary(service) && self.has_protocol_of(service, listener))
        })
    }

    fn has_protocol_of(&self, service: &ServiceName, listener: &IngressListener) -> bool {
        protocol(self, service.as_str()) == listener.protocol
    }
}
