//! The JSON of `/v1/weft/explain`. Names of services that the token may not read are missing.

use std::time::Duration;

use serde::Serialize;
use weft_mesh::authz::{ListedRule, RuleId};
use weft_mesh::routing::{Retries, Timeouts};
use weft_model::intention::Action;
use weft_model::{Datacenter, GoDuration, ServiceName};

use super::revision::RevisionRow;
use crate::host::ServersAsked;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ExplanationRow {
    pub(crate) decision: Option<RuleRow>,
    /// Why the call fails although no intention refuses it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fails: Option<String>,
    /// Why the result is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unknown: Option<String>,
    pub(crate) rules: Vec<RuleRow>,
    /// `None` if the token may not read the caller.
    pub(crate) upstream: Option<UpstreamRow>,
    /// `None` if the token may not read the called service, or if its discovery chain does not compile.
    pub(crate) routes: Option<Vec<RouteRow>>,
    /// Why the discovery chain does not compile.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) fault: String,
    /// The revision that last changed the deciding rule, if the history has it and the token may read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<RevisionRow>,
    /// The revision that has led the calls to the deciding service, if that is another one than the called service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) routed: Option<Routed>,
    /// The decision before the newer of these revisions, if it was another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) before: Option<RuleRow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) in_force: Option<InForce>,
}

/// The change of routes by which a service gets the calls for another one.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Routed {
    pub(crate) service: ServiceName,
    pub(crate) revision: RevisionRow,
}

/// How many proxies of a service enforce its current intentions.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct InForce {
    pub(crate) service: ServiceName,
    pub(crate) enforcing: usize,
    pub(crate) total: usize,
    pub(crate) servers: ServersAsked,
}

/// A rule that allows or denies calls.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RuleRow {
    action: Action,
    by: By,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<ServiceName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    destination: Option<ServiceName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    permission: Option<usize>,
    #[serde(skip_serializing_if = "String::is_empty")]
    text: String,
}

/// The origin of a rule.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
enum By {
    Intention,
    DefaultPolicy,
    /// The token may not read the intentions of the service.
    Hidden,
}

impl RuleRow {
    /// The row of a rule that the token may not read.
    pub(crate) fn hidden(action: Action) -> Self {
        Self { action, by: By::Hidden, source: None, destination: None, permission: None, text: String::new() }
    }
}

impl From<ListedRule> for RuleRow {
    fn from(rule: ListedRule) -> Self {
        let (action, text) = (rule.verdict.action, rule.text);
        match rule.verdict.by {
            Some(RuleId { source, destination, permission }) => Self {
                action,
                by: By::Intention,
                source: Some(source),
                destination: Some(destination),
                permission,
                text,
            },
            None => Self { by: By::DefaultPolicy, text, ..Self::hidden(action) },
        }
    }
}

/// The number of the caller's sidecars, and of those that have the called service as an upstream.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UpstreamRow {
    pub(crate) sidecars: usize,
    pub(crate) configured: usize,
}

/// A route of the called service. The settings have the names of those in the `service-router`.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RouteRow {
    pub(crate) position: usize,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) name: String,
    pub(crate) conditions: Vec<String>,
    /// The first condition that the caller or its request does not meet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unmet: Option<String>,
    /// The percentage of the matching requests that take the route.
    pub(crate) percent: f64,
    /// The HTTP status with which the caller's proxy answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) status: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) legs: Vec<LegRow>,
    #[serde(flatten)]
    pub(crate) timeouts: TimeoutsRow,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub(crate) retries: Option<RetriesRow>,
}

/// The time limits in force; `0s` means no limit.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TimeoutsRow {
    #[serde(skip_serializing_if = "Option::is_none")]
    request_timeout: Option<GoDuration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    per_try_timeout: Option<GoDuration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    idle_timeout: Option<GoDuration>,
}

impl From<Timeouts> for TimeoutsRow {
    fn from(timeouts: Timeouts) -> Self {
        let duration = |ms: Option<u64>| ms.map(|ms| GoDuration(Duration::from_millis(ms)));
        Self {
            request_timeout: duration(timeouts.request_ms),
            per_try_timeout: duration(timeouts.try_ms),
            idle_timeout: duration(timeouts.idle_ms),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RetriesRow {
    num_retries: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    hedge_after: Option<GoDuration>,
    retry_on: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    retry_on_status_codes: Vec<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    retry_methods: Vec<String>,
}

impl From<Retries> for RetriesRow {
    fn from(retries: Retries) -> Self {
        Self {
            num_retries: retries.count,
            hedge_after: retries.hedge_ms.map(|ms| GoDuration(Duration::from_millis(ms))),
            retry_on: retries.on,
            retry_on_status_codes: retries.status_codes,
            retry_methods: retries.methods,
        }
    }
}

/// A share of a route's requests.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct LegRow {
    pub(crate) percent: f64,
    /// The target, then its failover targets.
    pub(crate) targets: Vec<TargetRow>,
    /// The path that the target receives.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<String>,
    pub(crate) decision: Option<RuleRow>,
}

/// The instances of a service or of one of its subsets. Without fields if the token may not read the service.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TargetRow {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) service: Option<ServiceName>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) service_subset: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) healthy: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) instances: Option<usize>,
    /// The datacenter of the target, if it is another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) datacenter: Option<Datacenter>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) mesh_gateway_mode: Option<&'static str>,
    /// The datacenter on the way to the target that has no healthy mesh gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) no_mesh_gateway_in: Option<Datacenter>,
}
