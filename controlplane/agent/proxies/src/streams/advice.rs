//! Marks endpoints as degraded in the EDS resources of one Envoy, as its advisor asks.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use weft_host::advice::{AdviceSubscription, DegradedEndpoints};
use weft_proto::Decode as _;
use weft_proto::address::socket;
use weft_proto::envoy::core::HealthStatus;
use weft_proto::envoy::endpoint::lb_endpoint::HostIdentifier;
use weft_proto::envoy::endpoint::{ClusterLoadAssignment, LbEndpoint};
use weft_proto::google::protobuf::UInt32Value;
use weft_proto::message;
use weft_xds::set::{Resource, ResourceSet, ResourceType};

/// With this factor, Envoy calls degraded endpoints only if no healthy one is left.
const OVERPROVISIONING_FACTOR: u32 = 100_000;

pub(super) struct AdviceOverlay {
    /// `None` unless the proxy is an Envoy.
    subscription: Option<AdviceSubscription>,
    degraded: DegradedEndpoints,
}

impl AdviceOverlay {
    pub(super) const fn new(subscription: Option<AdviceSubscription>) -> Self {
        Self { subscription, degraded: DegradedEndpoints::new() }
    }

    /// Takes over the current advice. Returns whether it has changed.
    pub(super) fn update(&mut self) -> bool {
        let Some(subscription) = &self.subscription else { return false };
        std::mem::replace(&mut self.degraded, subscription.current()) != self.degraded
    }

    /// Waits until [`update`](Self::update) would change something. Cancel safe.
    pub(super) async fn changed(&mut self) {
        match &mut self.subscription {
            Some(subscription) => subscription.differs_from(&self.degraded).await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn applied_to(&self, mut set: ResourceSet) -> ResourceSet {
        for (cluster, addresses) in &self.degraded {
            if let Some(assignment) = degraded_assignment(&set, cluster, addresses) {
                set.insert(assignment);
            }
        }
        set
    }
}

/// `None` if the cluster has no healthy endpoint among `addresses`.
fn degraded_assignment(set: &ResourceSet, cluster: &str, addresses: &BTreeSet<Option<SocketAddr>>) -> Option<Resource> {
    // The endpoints of a cluster can have another name than the cluster.
    let references = set.get(ResourceType::Cluster, cluster)?.refs();
    let reference = references.iter().find(|reference| reference.of == ResourceType::ClusterLoadAssignment)?;
    let mut assignment = ClusterLoadAssignment::from_slice(set.get(reference.of, &reference.name)?.body()).ok()?;

    let mut has_changed = false;
    for endpoint in assignment.endpoints.iter_mut().flat_map(|locality| &mut locality.lb_endpoints) {
        let is_healthy = matches!(endpoint.health_status(), HealthStatus::Unknown | HealthStatus::Healthy);
        if is_healthy && (addresses.contains(&None) || addresses.contains(&address_of(endpoint))) {
            endpoint.set_health_status(HealthStatus::Degraded);
            has_changed = true;
        }
    }
    if !has_changed {
        return None;
    }

    let policy = assignment.policy.get_or_insert_default();
    policy.overprovisioning_factor = Some(message!(UInt32Value { value: OVERPROVISIONING_FACTOR }));
    Some(Resource::of(&assignment))
}

fn address_of(endpoint: &LbEndpoint) -> Option<SocketAddr> {
    let HostIdentifier::Endpoint(host) = endpoint.host_identifier.as_ref()? else { return None };
    socket(host.address.as_ref())
}

#[cfg(test)]
mod tests {
    use HealthStatus::{Degraded, Unhealthy, Unknown};
    use tokio::time::{Instant, timeout};
    use weft_host::advice::{ADVICE_TTL, AdviceTable};
    use weft_mesh::ProxyId;
    use weft_proto::envoy::cluster::Cluster;
    use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, DiscoveryType};
    use weft_proto::envoy::core;
    use weft_proto::envoy::core::address::Address;
    use weft_proto::envoy::core::socket_address::PortSpecifier;
    use weft_proto::envoy::endpoint::cluster_load_assignment::Policy;
    use weft_proto::envoy::endpoint::{Endpoint, LocalityLbEndpoints};

    use super::*;

    #[test]
    fn advice_degrades_only_the_named_healthy_endpoints() {
        let compiled = resources([Unknown, Unknown, Unhealthy]);
        let applied = |degraded| AdviceOverlay { subscription: None, degraded }.applied_to(compiled.clone());

        assert_eq!(applied(advice("api", Some(2))), resources([Unknown, Degraded, Unhealthy]));
        assert_eq!(applied(advice("api", None)), resources([Degraded, Degraded, Unhealthy]));
        for futile in [advice("api", Some(3)), advice("api", Some(4)), advice("db", None)] {
            assert_eq!(applied(futile), compiled);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn advice_reaches_only_its_proxy_and_expires_without_a_refresh() {
        let table = AdviceTable::default();
        let proxy = ProxyId { node: "n1".into(), id: "web".into() };
        let mut overlay = AdviceOverlay::new(Some(table.subscribe(&proxy)));
        drop(table.subscribe(&proxy));

        table.set(&ProxyId { node: "n2".into(), ..proxy.clone() }, advice("api", None));
        assert!(!overlay.update());

        table.set(&proxy, advice("api", None));
        overlay.changed().await;
        assert!(overlay.update());
        assert!(timeout(ADVICE_TTL / 2, overlay.changed()).await.is_err());

        table.set(&proxy, advice("api", None));
        let refreshed_at = Instant::now();
        overlay.changed().await;
        assert_eq!(refreshed_at.elapsed().as_secs(), ADVICE_TTL.as_secs());
        assert!(overlay.update() && overlay.degraded.is_empty());

        drop(overlay);
        table.set(&proxy, advice("api", None));
        assert!(table.subscribe(&proxy).current().is_empty());
    }

    fn advice(cluster: &str, port: Option<u16>) -> DegradedEndpoints {
        let address = port.map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
        [(cluster.to_owned(), [address].into())].into()
    }

    /// The cluster `api`, with endpoints at the ports 1 to 3.
    fn resources(statuses: [HealthStatus; 3]) -> ResourceSet {
        let lb_endpoints = (1..).zip(statuses).map(|(port, status)| endpoint(port, status)).collect();
        let policy = message!(Policy { overprovisioning_factor: Some(message!(UInt32Value { value: 100_000 })) });
        let assignment = message!(ClusterLoadAssignment {
            cluster_name: "api".to_owned(),
            endpoints: vec![message!(LocalityLbEndpoints { lb_endpoints })],
            policy: statuses.contains(&Degraded).then_some(policy),
        });

        let cluster_discovery_type = Some(ClusterDiscoveryType::Type(DiscoveryType::Eds.into()));
        let cluster = message!(Cluster { name: "api".to_owned(), cluster_discovery_type });
        ResourceSet::from_iter([Resource::of(&cluster), Resource::of(&assignment)])
    }

    fn endpoint(port: u32, status: HealthStatus) -> LbEndpoint {
        let port_specifier = Some(PortSpecifier::PortValue(port));
        let socket = message!(core::SocketAddress { address: "10.0.0.1".to_owned(), port_specifier });
        let address = Some(message!(core::Address { address: Some(Address::SocketAddress(socket)) }));
        let host_identifier = Some(HostIdentifier::Endpoint(message!(Endpoint { address })));
        message!(LbEndpoint { host_identifier, health_status: status.into() })
    }
}
