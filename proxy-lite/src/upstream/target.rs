//! A cluster with all resources that it refers to.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use weft_resilience::health::{Condition, choose_target};

use super::balance::Balance;
use super::monitor::Monitor;
use crate::address::NetAddr;
use crate::config::{Cluster, Discovery, Endpoint, Endpoints, Protocol};
use crate::gate::Gate;
use crate::stats::{Active, ClusterStats};
use crate::tls::{ExternalClient, Identity};

/// A cluster with its endpoints, or an aggregate cluster with its members.
pub(crate) struct Target {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) balance: Arc<Balance>,
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) external_tls: Option<Arc<ExternalClient>>,
    pub(crate) stats: Arc<ClusterStats>,
    pub(crate) protocol: Protocol,
    /// The members of an aggregate cluster, in order of preference.
    pub(crate) members: Vec<Arc<Self>>,
    /// Whether this is the result of [`Self::for_streams`].
    pub(crate) is_detected: bool,
    /// That result, once a client has needed it.
    pub(crate) of_streams: OnceLock<Arc<Self>>,
}

impl Target {
    /// Returns an HTTP/2 variant of this TCP cluster, for clients that were detected to speak HTTP/2. It shares the
    /// endpoints, health and statistics. For an original destination cluster, `called` becomes the only endpoint.
    pub(crate) fn for_streams(&self, called: Option<SocketAddr>) -> Arc<Self> {
        let with_endpoints = |endpoints: Arc<Endpoints>, balance| {
            Arc::new(Self {
                cluster: Arc::clone(&self.cluster),
                endpoints,
                balance,
                identity: self.identity.clone(),
                external_tls: self.external_tls.clone(),
                stats: Arc::clone(&self.stats),
                protocol: Protocol::Http2,
                members: self.members.iter().map(|member| member.for_streams(None)).collect(),
                is_detected: true,
                of_streams: OnceLock::new(),
            })
        };

        if let Some(called) = called
            && matches!(self.cluster.discovery, Discovery::Called)
        {
            let only = Endpoint::at(NetAddr::Ip(called));
            let endpoints = Arc::new(Endpoints { list: vec![only], overprovisioning: 100 });
            return with_endpoints(Arc::clone(&endpoints), Balance::new(&self.cluster, &endpoints, None));
        }

        let cached =
            self.of_streams.get_or_init(|| with_endpoints(Arc::clone(&self.endpoints), Arc::clone(&self.balance)));
        Arc::clone(cached)
    }

    /// Counts an active request or connection until the returned value is dropped.
    pub(crate) fn request(&self) -> Active<ClusterStats> {
        if self.is_detected { self.stats.stream() } else { self.stats.request() }
    }

    /// The protocol that the endpoints of the cluster speak.
    pub(crate) const fn speaks(&self) -> Protocol {
        self.protocol
    }

    /// The gate that admits the requests. A called sidecar cannot see the streams of a detected protocol, so their caller
    /// holds them back itself.
    #[inline]
    pub(crate) fn gate(&self) -> Option<&Arc<Gate>> {
        if self.cluster.resilience.limits_load || self.is_detected { self.balance.gate() } else { None }
    }

    /// Whether no endpoint of this cluster, or of its first member, has a symptom.
    pub(crate) fn is_well(&self) -> bool {
        self.members.first().map_or(&self.balance, |first| &first.balance).is_well()
    }

    /// The cluster for the next request: this one, or the first member of an aggregate cluster that has a healthy
    /// endpoint, unless a later one does clearly better. If no member has one, it is the first member that sends requests
    /// to unhealthy endpoints, too. Otherwise the first member refuses the request.
    pub(crate) fn member(self: &Arc<Self>) -> &Arc<Self> {
        self.member_by(Monitor::condition)
    }

    /// The same for a request that has already lost an attempt. It probes no sick member.
    pub(crate) fn member_for_retry(self: &Arc<Self>) -> &Arc<Self> {
        self.member_by(Monitor::condition_without_probes)
    }

    fn member_by(self: &Arc<Self>, condition: fn(&Monitor) -> Condition) -> &Arc<Self> {
        let mut healthy = self.members.iter().find(|member| member.balance.has_healthy());
        if healthy.is_some_and(|member| !member.balance.is_well()) {
            healthy = self.best_member(condition);
        }
        let usable = healthy.or_else(|| self.members.iter().find(|member| member.balance.is_usable()));
        usable.or(self.members.first()).unwrap_or(self)
    }

    #[cold]
    fn best_member(&self, condition: fn(&Monitor) -> Condition) -> Option<&Arc<Self>> {
        let healthy: Vec<_> = self.members.iter().filter(|member| member.balance.has_healthy()).collect();
        let monitors = || healthy.iter().map(|member| member.balance.monitor());
        let conditions: Vec<_> = monitors().map(|monitor| monitor.map(condition).unwrap_or_default()).collect();

        let chosen = choose_target(&conditions);
        for (position, monitor) in monitors().enumerate() {
            if let Some(monitor) = monitor {
                monitor.set_failed_over(position < chosen);
            }
        }
        healthy.get(chosen).copied()
    }

    /// The cluster for a request or connection that the `avoided` endpoints have not delivered. The member `exhausted`
    /// comes after the others, and sick endpoints come last.
    pub(crate) fn member_for_undelivered<'a>(
        self: &'a Arc<Self>,
        avoided: &[NetAddr],
        exhausted: Option<&Arc<Self>>,
    ) -> Option<&'a Arc<Self>> {
        let first = self.member_for_retry();
        let members =
            || std::iter::once(first).chain(self.members.iter().filter(|member| member.balance.has_healthy()));
        let serving = || members().filter(|member| member.balance.has_serving(avoided));

        let fresh = serving().find(|member| !same(Some(member), exhausted));
        let sick = || members().find(|member| member.balance.healthy_except(avoided).next().is_some());
        fresh.or_else(|| serving().next()).or_else(sick)
    }
}

/// Whether both values are the same `Arc`, or both are missing.
pub(crate) fn same<T>(one: Option<&Arc<T>>, other: Option<&Arc<T>>) -> bool {
    one.map(Arc::as_ptr) == other.map(Arc::as_ptr)
}
