//! The action of a route that forwards requests to clusters.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use weft_proto::envoy::route::route_action::{ClusterSpecifier, HostRewriteSpecifier};
use weft_proto::envoy::route::weighted_cluster::{ClusterWeight, RandomValueSpecifier};
use weft_proto::envoy::route::{RouteAction, WeightedCluster as Wire};
use weft_proto::google::protobuf::BoolValue;
use weft_proto::message;

use super::criteria::Random;
use super::hash_policy::HashPolicy;
use super::header_changes::HeaderChanges;
use super::mirror::Mirror;
use super::retry::RetryPolicy;
use super::rewrite::{HostRewrite, PathRewrite, visible};
use super::timeouts::Timeouts;
use crate::decode::Fault;
use crate::decode::refuse::{only, refuse};

#[derive(Clone, Debug)]
pub(crate) struct Forward {
    pub(crate) clusters: WeightedClusters,
    pub(crate) timeouts: Timeouts,
    /// Whether clients may upgrade their connections to WebSocket; `None`: the listener decides.
    pub(crate) takes_websockets: Option<bool>,
    pub(crate) path: Option<PathRewrite>,
    pub(crate) host: Option<HostRewrite>,
    /// The host of a request becomes the host name of its endpoint, if that has one: `auto_host_rewrite`.
    pub(crate) takes_endpoint_host: bool,
    pub(crate) retries: Option<Arc<RetryPolicy>>,
    pub(crate) hash_policies: Vec<HashPolicy>,
    pub(crate) mirrors: Vec<Mirror>,
}

/// The clusters of a route, of which each request goes to one.
#[derive(Clone, Debug)]
pub(crate) struct WeightedClusters {
    list: Vec<WeightedCluster>,
    /// The sum of all weights.
    total: u64,
    /// Requests with the same hash go to the same cluster.
    is_by_hash: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct WeightedCluster {
    /// The index of the cluster in [`Routes::clusters`](super::Routes::clusters).
    pub(crate) index: usize,
    weight: u32,
    pub(crate) request_changes: Option<Arc<HeaderChanges>>,
    pub(crate) response_changes: Option<Arc<HeaderChanges>>,
}

/// The names of the clusters that the routes of a table refer to, each once.
#[derive(Default)]
pub(super) struct ClusterNames {
    pub(super) list: Vec<String>,
    known: HashMap<String, usize>,
    /// The indexes in `list` without a name.
    free: Vec<usize>,
    /// The indexes that routes have got since the last [`ClusterNames::take_used`].
    used: BTreeSet<usize>,
}

impl ClusterNames {
    /// Begins with some names of a former list, at their former indexes.
    pub(super) fn keeping<'a>(former: &[String], kept: impl Iterator<Item = &'a usize>) -> Self {
        let mut names = Self::default();
        for &index in kept {
            if names.list.get(index).is_none_or(String::is_empty) {
                names.set(index, &former[index]);
            }
        }
        let is_free = |index: &usize| names.known.get(&names.list[*index]) != Some(index);
        names.free = (0..names.list.len()).rev().filter(is_free).collect();
        names
    }

    pub(super) fn index(&mut self, name: &str) -> usize {
        let index = self.known.get(name).copied().unwrap_or_else(|| {
            let index = self.free.pop().unwrap_or(self.list.len());
            self.set(index, name);
            index
        });
        self.used.insert(index);
        index
    }

    pub(super) fn take_used(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.used).into_iter().collect()
    }

    fn set(&mut self, index: usize, name: &str) {
        self.list.resize(self.list.len().max(index + 1), String::new());
        name.clone_into(&mut self.list[index]);
        self.known.insert(name.to_owned(), index);
    }
}

impl Forward {
    /// Converts Envoy's `RouteAction` message, and registers its clusters in `names`. `prefix` is the length of the
    /// path prefix that the route matches.
    pub(super) fn read(wire: &RouteAction, prefix: Option<usize>, names: &mut ClusterNames) -> Result<Self, Fault> {
        only!(
            wire,
            reads [
                cluster_specifier, prefix_rewrite, regex_rewrite, host_rewrite_specifier, append_x_forwarded_host,
                timeout, idle_timeout, max_stream_duration, retry_policy, hedge_policy, hash_policy,
                request_mirror_policies, upgrade_configs, rate_limits
            ]
        );
        for upgrade in &wire.upgrade_configs {
            refuse!(upgrade, connect_config);
        }

        let upgrades = wire.upgrade_configs.iter().map(|upgrade| (upgrade.upgrade_type.as_str(), upgrade.enabled));
        let auto_host_rewrite = HostRewriteSpecifier::AutoHostRewrite(message!(BoolValue { value: true }));
        let mirrors = &wire.request_mirror_policies;

        Ok(Self {
            clusters: WeightedClusters::read(wire.cluster_specifier.as_ref(), names)?,
            timeouts: Timeouts::read(wire)?,
            takes_websockets: takes_websockets(upgrades)?,
            path: PathRewrite::read(prefix, &wire.prefix_rewrite, wire.regex_rewrite.as_ref())?,
            host: host_rewrite(wire)?,
            takes_endpoint_host: wire.host_rewrite_specifier == Some(auto_host_rewrite),
            hash_policies: wire.hash_policy.iter().map(HashPolicy::read).collect::<Result<_, _>>()?,
            mirrors: mirrors.iter().map(|mirror| Mirror::read(mirror, names)).collect::<Result<_, _>>()?,
            retries: retry_policy(wire)?,
        })
    }

    /// Whether requests are forwarded as they are, to the only cluster of the route.
    pub(super) fn is_plain(&self) -> bool {
        self.path.is_none()
            && self.host.is_none()
            && !self.takes_endpoint_host
            && self.retries.is_none()
            && self.hash_policies.is_empty()
            && self.mirrors.is_empty()
            && self.clusters.are_plain()
    }
}

/// The fixed host that a route gives its requests, if any.
fn host_rewrite(wire: &RouteAction) -> Result<Option<HostRewrite>, Fault> {
    match &wire.host_rewrite_specifier {
        None | Some(HostRewriteSpecifier::AutoHostRewrite(_)) => Ok(None),
        Some(HostRewriteSpecifier::HostRewriteLiteral(host)) => {
            let host = visible("host_rewrite_literal", host);
            Ok(host.map(|host| HostRewrite { host, tells_former: wire.append_x_forwarded_host }))
        }
        Some(_) => Err("the host can only be rewritten by host_rewrite_literal or auto_host_rewrite".to_owned()),
    }
}

/// The retry policy of a route, unless it has no effect.
fn retry_policy(wire: &RouteAction) -> Result<Option<Arc<RetryPolicy>>, Fault> {
    let Some(retries) = &wire.retry_policy else { return Ok(None) };
    let policy = RetryPolicy::read(retries, wire.hedge_policy.as_ref())?;
    Ok(if policy.is_idle() { None } else { Some(Arc::new(policy)) })
}

impl WeightedClusters {
    fn read(wire: Option<&ClusterSpecifier>, names: &mut ClusterNames) -> Result<Self, Fault> {
        match wire {
            Some(ClusterSpecifier::Cluster(name)) => {
                let index = names.index(name);
                let only = WeightedCluster { index, weight: 1, request_changes: None, response_changes: None };
                Ok(Self { list: vec![only], total: 1, is_by_hash: false })
            }
            Some(ClusterSpecifier::WeightedClusters(wire)) => Self::weighted(wire, names),
            Some(_) | None => Err("a route needs a cluster or weighted_clusters".to_owned()),
        }
    }

    /// Envoy ignores `total_weight`. `runtime_key_prefix` has no effect, because this proxy has no runtime.
    fn weighted(wire: &Wire, names: &mut ClusterNames) -> Result<Self, Fault> {
        let is_by_hash = match &wire.random_value_specifier {
            None => false,
            Some(RandomValueSpecifier::UseHashPolicy(uses)) => uses.value,
            Some(RandomValueSpecifier::HeaderName(_)) => {
                return Err("header_name of weighted_clusters is not supported".to_owned());
            }
            Some(_) => return Err("this random_value_specifier is not supported".to_owned()),
        };
        let list = wire.clusters.iter().map(|cluster| WeightedCluster::read(cluster, names));
        let list = list.collect::<Result<Vec<_>, _>>()?;
        match list.iter().map(|cluster| u64::from(cluster.weight)).sum() {
            total @ 1..=0xffff_ffff => Ok(Self { list, total, is_by_hash }),
            total => Err(format!("the sum of the weights of weighted_clusters is {total}")),
        }
    }

    fn are_plain(&self) -> bool {
        matches!(self.list.as_slice(), [WeightedCluster { request_changes: None, response_changes: None, .. }])
    }

    /// The index and the weight of each cluster.
    pub(crate) fn weights(&self) -> impl Iterator<Item = (usize, u32)> {
        self.list.iter().map(|cluster| (cluster.index, cluster.weight))
    }

    /// Selects the cluster for a request with this hash.
    pub(crate) fn select(&self, hash: Option<u64>, random: &Random) -> Option<&WeightedCluster> {
        if let [only] = self.list.as_slice() {
            return Some(only);
        }

        let mut point = match hash {
            Some(hash) if self.is_by_hash => hash % self.total,
            _ => **random % self.total,
        };
        for cluster in &self.list {
            let weight = u64::from(cluster.weight);
            if point < weight {
                return Some(cluster);
            }
            point -= weight;
        }
        None
    }
}

impl WeightedCluster {
    fn read(wire: &ClusterWeight, names: &mut ClusterNames) -> Result<Self, Fault> {
        refuse!(wire, cluster_header, metadata_match, typed_per_filter_config, host_rewrite_specifier);
        let read = HeaderChanges::read;
        Ok(Self {
            index: names.index(&wire.name),
            weight: wire.weight.ok_or("a cluster of weighted_clusters has no weight")?.value,
            request_changes: read(&wire.request_headers_to_add, &wire.request_headers_to_remove)?,
            response_changes: read(&wire.response_headers_to_add, &wire.response_headers_to_remove)?,
        })
    }
}

/// Whether clients may upgrade their connections to WebSocket, by the upgrade types of a listener or a route, each with
/// whether it is enabled. `None`: WebSocket is not among them.
pub(crate) fn takes_websockets<'a>(
    upgrades: impl Iterator<Item = (&'a str, Option<BoolValue>)>,
) -> Result<Option<bool>, Fault> {
    let mut takes_websockets = None;
    for (kind, is_enabled) in upgrades {
        if !kind.eq_ignore_ascii_case("websocket") {
            return Err(format!("the upgrade type {kind} is not supported"));
        }
        takes_websockets = Some(is_enabled.is_none_or(|is_enabled| is_enabled.value));
    }
    Ok(takes_websockets)
}
