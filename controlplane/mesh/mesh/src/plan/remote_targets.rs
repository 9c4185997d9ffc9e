//! The defaults of clusters whose target is in another datacenter or at a peer. A whole datacenter can stop answering
//! without closing a connection, and its servers cannot report that. So the proxies find it out themselves.
//!
//! `docs/decisions/0012-proxies-detect-dead-datacenters.md` gives the reasons for the values.

use std::collections::BTreeMap;

use weft_model::catalog::{Service, Upstream};
use weft_model::config_entry::{Kind, ServiceResolver};
use weft_model::discovery_chain::Target;
use weft_state::StateView;

use super::{Cluster, HealthCheck, HealthRequest, PeerService};
use crate::mesh_gateways::{GatewayMode, origin};
use crate::routing::Routing;
use crate::{Mesh, effective};

/// The time limit for a connection with its TLS handshake, unless the resolver or the upstream sets one.
pub(super) const CONNECT_TIMEOUT_MS: u64 = 1000;

const PINGS: Pings = Pings { interval_ms: 2000, timeout_ms: 3000 };

/// The health check of a target that has a failover target: this many TLS handshakes in a row have to fail.
const CHECK_FAILURES: u32 = 2;
const CHECK_INTERVAL_MS: u64 = 1000;

/// The first ejection of an endpoint with that health check. It is short, because the health check keeps a dead endpoint
/// unused after the ejection.
const EJECTION_MS: u64 = 5000;
const EJECTION_INTERVAL_MS: u64 = 1000;

/// The share of the last failover target's endpoints that can be ejected. If no target had a healthy endpoint, proxies
/// would also call the datacenters that fail their health checks.
const ALL_BUT_ONE_PERCENT: u32 = 99;

/// HTTP/2 keep-alive pings. A connection whose peer does not answer in time is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pings {
    pub interval_ms: u64,
    pub timeout_ms: u64,
}

/// How a proxy calls a target in another datacenter or at a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RemoteTarget {
    pub(super) gateway: GatewayMode,
    pub(super) peer: Option<PeerService>,
    /// Whether the resolver of the target's service sets a connect timeout.
    has_connect_timeout: bool,
}

/// The targets of an upstream that are in other datacenters or at peers.
pub(super) fn targets(
    mesh: &Mesh,
    view: &StateView<'_>,
    caller: &Service,
    upstream: &Upstream,
    routing: &Routing,
) -> BTreeMap<Target, RemoteTarget> {
    let local = &mesh.scope().datacenter;

    let mut remote = BTreeMap::new();
    for target in routing.all_targets().filter(|target| origin(target, local).is_some()) {
        let chosen = effective::chosen_gateway_mode(view, caller, upstream);
        let entry = view.config_entry(Kind::ServiceResolver, target.service.as_str());
        let resolver = entry.as_ref().and_then(|entry| entry.value.document::<ServiceResolver>());
        let has_connect_timeout =
            target.peer.is_empty() && resolver.is_some_and(|resolver| !resolver.connect_timeout.is_zero());

        let gateway = GatewayMode::of(view, local, target, chosen);
        let peer = PeerService::of(view, target);
        remote.insert(target.clone(), RemoteTarget { gateway, peer, has_connect_timeout });
    }
    remote
}

impl RemoteTarget {
    /// The connect timeout, given that of the discovery chain.
    pub(super) const fn connect_timeout_ms(&self, of_chain: u64) -> u64 {
        if self.has_connect_timeout { of_chain } else { CONNECT_TIMEOUT_MS }
    }
}

/// Adds the settings with which a proxy detects that the target of a cluster has stopped answering. Settings of the
/// upstream take precedence.
pub(super) fn detect_failures(cluster: &mut Cluster, has_failover: bool) {
    cluster.pings = Some(PINGS);
    if cluster.id.is_member && !has_failover {
        cluster.outliers.max_ejection_percent.get_or_insert(ALL_BUT_ONE_PERCENT);
    }
    if !has_failover || cluster.health_check.is_some() {
        return;
    }
    cluster.health_check = Some(HealthCheck {
        request: HealthRequest::Connect,
        interval_ms: CHECK_INTERVAL_MS,
        timeout_ms: cluster.connect_timeout_ms,
        failures: CHECK_FAILURES,
    });
    cluster.outliers.base_ejection_ms.get_or_insert(EJECTION_MS);
    cluster.outliers.interval_ms.get_or_insert(EJECTION_INTERVAL_MS);
}
