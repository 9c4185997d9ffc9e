//! Decides what the clusters of a proxy do on a bad day, by the setting `adaptive_resilience`.

use serde_json::{Map, Value};
use weft_model::ServiceName;
use weft_model::discovery_chain::digest;
use weft_model::health::{CheckStatus, SERF_HEALTH};
use weft_model::settings::ADAPTIVE_RESILIENCE;
use weft_resilience::health::Criteria;
use weft_resilience::wire::ClusterPolicy;
use weft_state::StateView;

use super::{Cluster, ListenerForm, Listeners, OutlierDetection, PathSupport, ProxyId, RetryBudget};
use crate::routing::Balance;

/// Envoy's own ejections only bridge the time until its advisor has judged an instance. They grow if they recur.
const EJECTION_MS: u64 = 1000;

/// Without an advisor, the first ejection is too short to overload the other instances. Envoy lengthens the next one only
/// if it comes within an interval, so that must leave time for five errors.
const UNADVISED_EJECTION_MS: u64 = 2000;
const UNADVISED_INTERVAL_MS: u64 = 5000;

/// Behind mesh gateways: how many paths the built-in proxy compares, and how many requests Envoy may always retry at once.
const PATH_CHOICES: u32 = 6;
const PATH_RETRIES: u32 = 64;

/// A gateway that does not know the instance of a path yet connects it to another one. A busy connection would stay there
/// for ever, and a much shorter age would delay many calls by a handshake across the WAN.
const PATH_CONNECTION_AGE_MS: u64 = 300_000;

/// What the clusters of upstreams need to know about a proxy that has the setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AdaptiveProxy {
    form: ListenerForm,
    /// Whether the user changes outlier detection with `builtin/property-override`.
    patches_outliers: bool,
}

impl AdaptiveProxy {
    pub(super) fn of(listeners: &Listeners) -> Option<Self> {
        let mut fields = listeners.extensions.patches.iter().flat_map(|patch| &patch.path);
        let patches_outliers = fields.any(|field| field == "outlier_detection" || field == "healthy_panic_threshold");
        listeners.is_adaptive.then_some(Self { form: listeners.form, patches_outliers })
    }
}

/// Whether a proxy with this `Config` adapts to the outcomes of its calls.
pub(crate) fn is_on(view: &StateView<'_>, config: &Map<String, Value>) -> bool {
    view.resolve_for(&ADAPTIVE_RESILIENCE, config).value
}

/// The value with which the sidecars of a service mark the requests that they have not delivered.
#[must_use]
pub fn delivery_mark(service: &ServiceName) -> String {
    digest(&service.as_str().to_ascii_lowercase())
}

/// The policy for the application behind a sidecar.
pub(super) fn of_application(service: &ServiceName) -> ClusterPolicy {
    ClusterPolicy { mark: delivery_mark(service), is_inbound: true, limits_load: true, ..ClusterPolicy::default() }
}

/// Whether a sidecar asks its callers to connect again. Only a caller behind mesh gateways may not know that the instance
/// is unhealthy. A silent agent is no reason, because its instances can be the last resort.
pub(super) fn is_draining(view: &StateView<'_>, proxy: &ProxyId) -> bool {
    if view.datacenters().is_empty() && !view.has_exports() {
        return false;
    }

    let Some(instance) = view.instance(&proxy.node, &proxy.id) else { return false };
    instance.checks.iter().any(|check| check.value.status == CheckStatus::Critical && check.value.id != SERF_HEALTH)
}

/// The policy for the instances behind a terminating gateway.
pub(super) fn of_linked(service: &ServiceName, balance: Balance) -> ClusterPolicy {
    let criteria = if uses_hash(balance) { Criteria::Sticky } else { Criteria::All };
    ClusterPolicy { limits_load: false, criteria: Some(criteria), ..of_application(service) }
}

/// Adds the policy to the cluster of an upstream, which has only the user's settings so far. These keep their meaning.
pub(super) fn add_to_upstream(cluster: &mut Cluster, has_panic_threshold: bool, proxy: AdaptiveProxy) {
    let criteria = if uses_hash(cluster.balance) || cluster.id.source.is_some() {
        Criteria::Sticky
    } else if has_panic_threshold || proxy.patches_outliers || cluster.outliers != OutlierDetection::default() {
        Criteria::ExceptFailures
    } else {
        Criteria::All
    };

    if criteria == Criteria::All && cluster.protocol.is_http() && proxy.form.is_marking() {
        let has_advisor = proxy.form.has_advisor();
        cluster.outliers.base_ejection_ms = Some(if has_advisor { EJECTION_MS } else { UNADVISED_EJECTION_MS });
        cluster.outliers.interval_ms = Some(if has_advisor { EJECTION_MS } else { UNADVISED_INTERVAL_MS });
        cluster.outliers.ignores_shed = true;
    }

    let OutlierDetection { enforcing_percent, max_ejection_percent, .. } = cluster.outliers;
    let limits_ejections = enforcing_percent == Some(0) || max_ejection_percent.is_some_and(|percent| percent < 100);

    let target = &cluster.id.target;
    cluster.resilience = Some(ClusterPolicy {
        mark: if target.is_plain() { String::new() } else { delivery_mark(&target.service) },
        criteria: if limits_ejections { None } else { Some(criteria) },
        budgets_retries: cluster.retry_budget == RetryBudget::default(),
        ..ClusterPolicy::default()
    });
}

/// A lost mesh gateway takes half of a caller's paths at once.
pub(super) fn prepare_for_paths(cluster: &mut Cluster, proxy: AdaptiveProxy) {
    cluster.pool.age_ms.get_or_insert(PATH_CONNECTION_AGE_MS);

    if proxy.form == ListenerForm::BuiltInProxy {
        cluster.paths = PathSupport::BuiltIn;
        if let Balance::LeastRequest { choices, .. } = &mut cluster.balance {
            choices.get_or_insert(PATH_CHOICES);
        }
        return;
    }

    // More choices would not help Envoy, for which an endpoint is idle while requests wait for its connection.
    cluster.paths = PathSupport::HostNames;
    if cluster.retry_budget == RetryBudget::default() {
        cluster.retry_budget.min_retries = Some(PATH_RETRIES);
    }
}

pub(crate) const fn uses_hash(balance: Balance) -> bool {
    matches!(balance, Balance::RingHash { .. } | Balance::Maglev)
}
