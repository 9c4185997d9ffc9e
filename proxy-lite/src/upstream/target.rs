//! A cluster with all resources that it refers to.

use std::sync::Arc;

use super::balance::Balance;
use crate::config::{Cluster, Endpoints, Protocol};
use crate::stats::ClusterStats;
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
}

impl Target {
    /// The protocol that the endpoints of the cluster speak.
    pub(crate) const fn speaks(&self) -> Protocol {
        self.protocol
    }

    /// The cluster for the next request: this one, or the first member of an aggregate cluster that has a healthy
    /// endpoint. If no member has one, it is the first member that sends requests to unhealthy endpoints, too.
    /// Otherwise the first member refuses the request.
    pub(crate) fn member(self: &Arc<Self>) -> &Arc<Self> {
        let healthy = self.members.iter().find(|member| member.balance.has_healthy());
        let usable = healthy.or_else(|| self.members.iter().find(|member| member.balance.is_usable()));
        usable.or(self.members.first()).unwrap_or(self)
    }
}

/// Whether both values are the same `Arc`, or both are missing.
pub(crate) fn same<T>(one: Option<&Arc<T>>, other: Option<&Arc<T>>) -> bool {
    one.map(Arc::as_ptr) == other.map(Arc::as_ptr)
}
