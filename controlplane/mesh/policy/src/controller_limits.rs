//! The limits of the Kubernetes controller. It has no metrics of its own, so servers count what it has stored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weft_model::Timestamp;
use weft_model::config_entry::ServiceResolver;
use weft_state::StateView;

/// The most names that one namespace can claim.
pub const CLAIMS_MAX: usize = 5000;

/// The most endpoints of a Service that its config entry lists, counted for each port.
pub const ENDPOINTS_MAX: usize = 2000;

const KEYS: &str = "weft-k8s/";
const NAMES: &str = "/names/";
const WEBHOOK: &str = "/webhook-usage";

/// The load on the webhooks of one replica, which it stores while it is near a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WebhookUsage {
    pub connections: Share,
    pub connections_of_client: Share,
    pub requests: Share,
    /// When the figures are out of date.
    pub until: Timestamp,
}

/// How much of a limit is in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub used: usize,
    pub max: usize,
}

/// The value of a name's key.
#[derive(Deserialize)]
struct Record {
    claims: Vec<Claim>,
}

#[derive(Deserialize)]
struct Claim {
    /// Empty for a service outside the cluster.
    namespace: String,
}

/// The beginning of the keys with the claims of a Kubernetes cluster.
#[must_use]
pub fn claims_prefix(cluster: &str) -> String {
    format!("{KEYS}{cluster}{NAMES}")
}

/// The key with the [`WebhookUsage`] of a Kubernetes cluster. Its replicas share it, so that none leaves a key behind.
#[must_use]
pub fn webhook_key(cluster: &str) -> String {
    format!("{KEYS}{cluster}{WEBHOOK}")
}

/// The current load on the webhooks, by Kubernetes cluster.
#[must_use]
pub fn webhooks(view: &StateView<'_>, now: Timestamp) -> BTreeMap<String, WebhookUsage> {
    let mut by_cluster = BTreeMap::new();
    for (key, entry) in view.kv_list(KEYS) {
        if let Some(cluster) = key[KEYS.len()..].strip_suffix(WEBHOOK)
            && let Ok(usage) = serde_json::from_slice::<WebhookUsage>(&entry.value.value)
            && usage.until > now
        {
            by_cluster.insert(cluster.to_owned(), usage);
        }
    }
    by_cluster
}

/// The number of claimed names by `CLUSTER/NAMESPACE`.
#[must_use]
pub fn claims(view: &StateView<'_>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for (key, entry) in view.kv_list(KEYS) {
        let Some((cluster, _)) = key[KEYS.len()..].split_once(NAMES) else { continue };
        let Ok(record) = serde_json::from_slice::<Record>(&entry.value.value) else { continue };
        for claim in record.claims.iter().filter(|claim| !claim.namespace.is_empty()) {
            *counts.entry(format!("{cluster}/{}", claim.namespace)).or_default() += 1;
        }
    }
    counts
}

/// The number of endpoints that each resolver lists for its ports.
#[must_use]
pub fn endpoints(view: &StateView<'_>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for resolver in view.documents::<ServiceResolver>().filter(|resolver| !resolver.ports.is_empty()) {
        let backends = resolver.ports.iter().flat_map(|port| &port.backends);
        counts.insert(resolver.name.to_string(), backends.map(|backend| backend.endpoints.len()).sum());
    }
    counts
}
