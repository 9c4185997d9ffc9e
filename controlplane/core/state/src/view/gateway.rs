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
        let typical = self
            .registered_services()
            .filter(|service| service.kind == ServiceKind::Typical && service.name != SERVERS);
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
        let is_typical = |instance: &Instance| instance.service.value.kind == ServiceKind::Typical;
        *service != SERVERS && self.instances(service).iter().any(is_typical)
    }

    /// The services that an ingress listener exposes. A service that the listener names keeps its own hosts, even if
    /// the wildcard covers it too.
    #[must_use]
    pub fn ingress_services(&self, listener: &IngressListener) -> BTreeMap<ServiceName, IngressRoute> {
        let mut routes = BTreeMap::new();
        for service in &listener.services {
            if namespace::is_wildcard(&service.name) {
                for name in self.ordinary_services_of(&service.name).filter(|name| self.has_protocol_of(name, listener))
                {
                    routes.entry(name).or_insert(IngressRoute { hosts: Vec::new(), from_wildcard: true });
                }
            } else {
                let hosts = service.hosts.clone().unwrap_or_default();
                routes.insert(ServiceName::from(&service.name), IngressRoute { hosts, from_wildcard: false });
            }
        }
        routes
    }

    /// The names of the ingress gateways that expose a service.
    #[must_use]
    pub fn ingress_gateways_to(&self, service: &ServiceName) -> BTreeSet<ServiceName> {
        let entries = self.config_entries(Kind::IngressGateway);
        let documents = entries.iter().filter_map(|entry| entry.value.document::<IngressGateway>());
        let exposing =
            documents.filter(|gateway| gateway.listeners.iter().any(|listener| self.exposes(listener, service)));
        exposing.map(|gateway| ServiceName::from(&gateway.name)).collect()
    }

    /// The services that a terminating gateway stands for, each with its item in the entry. The wildcard stands for the
    /// ordinary services, and those with a `Destination`, that have neither a sidecar nor a Connect-native instance.
    #[must_use]
    pub fn linked_services<'e>(&self, gateway: &'e TerminatingGateway) -> BTreeMap<ServiceName, &'e LinkedService> {
        let (wildcards, named): (Vec<_>, Vec<_>) =
            gateway.services.iter().partition(|linked| namespace::is_wildcard(&linked.name));

        let mut services = BTreeMap::new();
        if !wildcards.is_empty() {
            for name in self.services_outside_mesh() {
                if let Some(linked) = namespace::closest(&wildcards, |linked| &linked.name, name.as_str()) {
                    services.insert(name, *linked);
                }
            }
        }
        // An item that names a service overrides the wildcards.
        for linked in named {
            services.insert(ServiceName::from(&linked.name), linked);
        }

        services.retain(|name, _| !self.is_direct_destination(name));
        services
    }

    /// The ordinary services and the external destinations that have no mesh endpoint of their own.
    fn services_outside_mesh(&self) -> Vec<ServiceName> {
        let mut names = self.ordinary_services();
        for defaults in self.documents::<ServiceDefaults>() {
            if defaults.destination.is_some() {
                names.push(ServiceName::from(&defaults.name));
            }
        }
        names.retain(|name| self.own_mesh_instances(name).is_empty());
        names
    }

    /// The instances of the terminating gateways that stand for a service. `is_in_mesh` says whether the service has mesh
    /// endpoints of its own.
    pub(super) fn terminating_gateways_to(&self, service: &ServiceName, is_in_mesh: bool) -> Vec<Instance> {
        let instances = self.links_to(service, is_in_mesh).into_iter().flat_map(|gateway| self.instances(&gateway));
        instances.filter(|instance| instance.service.value.kind == ServiceKind::TerminatingGateway).collect()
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
        defaults.and_then(|defaults| defaults.destination.as_ref()).is_some_and(|destination| destination.direct)
    }

    /// The names of the terminating gateways whose entries link a service.
    fn links_to(&self, service: &ServiceName, is_in_mesh: bool) -> Vec<ServiceName> {
        let mut gateways = Vec::new();
        for gateway in self.documents::<TerminatingGateway>() {
            let Some(linked) = namespace::closest(&gateway.services, |linked| &linked.name, service.as_str()) else {
                continue;
            };

            // A wildcard covers only known services that have no mesh endpoint of their own.
            let is_named = *service == *linked.name;
            let is_linked = is_named || (!is_in_mesh && (self.is_ordinary(service) || self.has_destination(service)));
            if is_linked && !self.is_direct_destination(service) {
                gateways.push(ServiceName::from(&gateway.name));
            }
        }
        gateways
    }

    fn has_destination(&self, service: &ServiceName) -> bool {
        self.document::<ServiceDefaults>(service.as_str()).is_some_and(|defaults| defaults.destination.is_some())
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
