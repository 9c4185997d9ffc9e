//! The load balancing policy of a service.

use serde::{Deserialize, Serialize};

use super::shared::{is_default, not_one_of, validate_percent};
use crate::faults::Faults;
use crate::string_enum::string_enum;
use crate::time::GoDuration;

/// The load balancing settings: `LoadBalancer` of a `service-resolver`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LoadBalancer {
    #[serde(skip_serializing_if = "LoadBalancerPolicy::is_empty")]
    pub policy: LoadBalancerPolicy,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ring_hash_config: Option<RingHash>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub least_request_config: Option<LeastRequest>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hash_policies: Vec<HashPolicy>,
    /// New instances get fewer requests at first. Not part of Consul.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_start: Option<SlowStart>,
    /// If fewer than this percentage of the instances are healthy, requests go to all instances; by default 30. Not part of
    /// Consul.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub panic_threshold: Option<u32>,
}

/// How the share of a new instance grows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SlowStart {
    /// The time until the instance gets its full share.
    pub window: GoDuration,
    /// The share at the beginning, in percent of the full one; `None`: 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_percent: Option<f64>,
}

/// The size limits of the hash ring in load balancing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RingHash {
    /// The smallest number of entries in the ring; by default 1024.
    #[serde(skip_serializing_if = "is_default")]
    pub minimum_ring_size: u64,
    /// The largest number of entries in the ring.
    #[serde(skip_serializing_if = "is_default")]
    pub maximum_ring_size: u64,
}

/// The number of random service instances among which load balancing chooses the one with the fewest requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LeastRequest {
    /// The number of random instances of which the least busy one is taken; by default 2.
    #[serde(skip_serializing_if = "is_default")]
    pub choice_count: u32,
}

/// The part of a request that is hashed to choose a service instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HashPolicy {
    #[serde(skip_serializing_if = "HashField::is_empty")]
    pub field: HashField,
    /// The name of the header, cookie or query parameter.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub field_value: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie_config: Option<CookieConfig>,
    /// Hashes the caller's IP address.
    #[serde(rename = "SourceIP", skip_serializing_if = "is_default")]
    pub source_ip: bool,
    /// Skips the later policies if this one yields a hash.
    #[serde(skip_serializing_if = "is_default")]
    pub terminal: bool,
}

/// The cookie for load balancing that the proxy generates if the request has none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct CookieConfig {
    /// Sets a cookie that ends with the browser's session.
    #[serde(skip_serializing_if = "is_default")]
    pub session: bool,
    /// The lifetime of the cookie.
    #[serde(rename = "TTL", skip_serializing_if = "is_default")]
    pub ttl: GoDuration,
    /// The path attribute of the cookie.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
}

/// The largest hash ring that Envoy accepts.
pub const RING_MAX: u64 = 8_388_608;

string_enum! {
    /// The algorithm that chooses an instance for a request.
    pub enum LoadBalancerPolicy {
        Random = "random",
        RoundRobin = "round_robin",
        LeastRequest = "least_request",
        RingHash = "ring_hash",
        Maglev = "maglev",
    }
}

string_enum! {
    /// The kind of request field that a hash policy reads.
    pub enum HashField {
        Header = "header",
        Cookie = "cookie",
        QueryParameter = "query_parameter",
    }
}

impl LoadBalancer {
    pub(super) fn has_additions(&self) -> bool {
        self.slow_start.is_some() || self.panic_threshold.is_some()
    }

    pub(super) fn validate(&self, faults: &mut Faults) {
        let policy = &self.policy;
        if policy.is_unknown() {
            faults.say_at(
                "LoadBalancer.Policy",
                format!("Bad LoadBalancer policy: {}", not_one_of(policy.as_str(), LoadBalancerPolicy::NAMES)),
            );
        }

        // Each block of settings belongs to certain policies.
        if *policy != LoadBalancerPolicy::RingHash && self.ring_hash_config.is_some() {
            faults.say_at("LoadBalancer.RingHashConfig", format!("Bad LoadBalancer configuration. RingHashConfig specified for incompatible load balancing policy {policy:?}"));
        }
        if *policy != LoadBalancerPolicy::LeastRequest && self.least_request_config.is_some() {
            faults.say_at("LoadBalancer.LeastRequestConfig", format!("Bad LoadBalancer configuration. LeastRequestConfig specified for incompatible load balancing policy {policy:?}"));
        }
        if !self.hash_policies.is_empty()
            && !matches!(policy, LoadBalancerPolicy::RingHash | LoadBalancerPolicy::Maglev)
        {
            faults.say_at(
                "LoadBalancer.HashPolicies",
                format!("Bad LoadBalancer configuration: HashPolicies specified for non-hash-based Policy: {policy:?}"),
            );
        }

        if let Some(ring) = &self.ring_hash_config {
            ring.validate(faults);
        }
        for (position, hashed) in self.hash_policies.iter().enumerate() {
            hashed.validate(&format!("Bad LoadBalancer HashPolicy[{position}]: "), faults);
        }
        if let Some(slow_start) = &self.slow_start {
            slow_start.validate(policy, faults);
        }
        validate_percent("LoadBalancer.PanicThreshold", self.panic_threshold.map(f64::from), faults);
    }
}

impl RingHash {
    fn validate(&self, faults: &mut Faults) {
        if self.maximum_ring_size > 0 && self.minimum_ring_size > self.maximum_ring_size {
            faults.add("LoadBalancer.RingHashConfig", "MinimumRingSize is above MaximumRingSize");
        }
        for (field, size) in [("MinimumRingSize", self.minimum_ring_size), ("MaximumRingSize", self.maximum_ring_size)]
        {
            if size > RING_MAX {
                faults.add(format!("LoadBalancer.RingHashConfig.{field}"), format!("is above {RING_MAX}: {size}"));
            }
        }
    }
}

impl SlowStart {
    fn validate(&self, policy: &LoadBalancerPolicy, faults: &mut Faults) {
        if !matches!(
            policy,
            LoadBalancerPolicy::Unset | LoadBalancerPolicy::LeastRequest | LoadBalancerPolicy::RoundRobin
        ) {
            faults.add(
                "LoadBalancer.SlowStart",
                format!("has no effect with Policy {policy:?}, only with \"least_request\" and \"round_robin\""),
            );
        }
        if self.window.is_zero() {
            faults.add("LoadBalancer.SlowStart.Window", "must be above 0");
        }
        validate_percent("LoadBalancer.SlowStart.MinPercent", self.min_percent, faults);
    }
}

impl HashPolicy {
    /// Checks that the policy hashes either the source address or one named field. Messages begin with `prefix`.
    fn validate(&self, prefix: &str, faults: &mut Faults) {
        let field = &self.field;
        if self.field_value.chars().any(char::is_control) {
            faults.say_at(
                "LoadBalancer.HashPolicies",
                format!("{prefix}FieldValue cannot contain line breaks and other control characters"),
            );
        }
        if field.is_unknown() {
            faults.say_at(
                "LoadBalancer.HashPolicies",
                format!("{prefix}{}", not_one_of(field.as_str(), HashField::NAMES)),
            );
        }

        match (self.source_ip, field.is_empty()) {
            (true, false) => faults.say_at(
                "LoadBalancer.HashPolicies",
                format!("{prefix}A single hash policy cannot hash both a source address and a {field:?}"),
            ),
            (false, true) => {
                faults.say_at("LoadBalancer.HashPolicies", format!("{prefix}one of Field and SourceIP is required"))
            }
            (false, false) if self.field_value.is_empty() => {
                faults.say_at(
                    "LoadBalancer.HashPolicies",
                    format!("{prefix}Field {field:?} was specified without a FieldValue"),
                );
            }
            (true, true) | (false, false) => {}
        }

        if let Some(cookie) = &self.cookie_config {
            if *field != HashField::Cookie {
                faults.say_at("LoadBalancer.HashPolicies", format!("{prefix}cookie_config provided for {field:?}"));
            }
            if cookie.session && !cookie.ttl.is_zero() {
                faults.say_at(
                    "LoadBalancer.HashPolicies",
                    format!("{prefix}a session cookie cannot have an associated TTL"),
                );
            }
        }
    }
}
