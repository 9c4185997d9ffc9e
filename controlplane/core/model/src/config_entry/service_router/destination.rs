//! The destination of a route of a `service-router`: its target, and how requests are sent there.

use serde::{Deserialize, Serialize};

use crate::config_entry::HeaderModifiers;
use crate::config_entry::shared::{
    is_default, validate_methods, validate_no_controls, validate_partition, validate_percent, validate_proxy_regex,
    validate_retry_on,
};
use crate::faults::Faults;
use crate::time::{GoDuration, Timeout};

/// The target of the requests that match a route, with timeouts, retries and header changes. The fields from
/// `host_rewrite` on are not part of Consul.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteDestination {
    /// Empty means the service of the router.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// A subset of the service; by default its default subset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service_subset: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub partition: String,
    /// The text that replaces the matched prefix of the path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix_rewrite: String,
    /// The longest time of a request, including its retries; by default that of the `service-resolver`.
    #[serde(skip_serializing_if = "is_default")]
    pub request_timeout: Timeout,
    /// How long a request may go without any data; by default 5m.
    #[serde(skip_serializing_if = "is_default")]
    pub idle_timeout: Timeout,
    /// The largest number of retries of a request; by default 1 if there is a condition for retries.
    #[serde(skip_serializing_if = "is_default")]
    pub num_retries: u32,
    /// Retries a request whose connection has failed.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_on_connect_failure: bool,
    /// The conditions for a retry, such as `5xx` or `reset`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry_on: Vec<String>,
    /// The HTTP statuses after which a request is retried.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry_on_status_codes: Vec<u32>,
    /// Changes to the headers of requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_headers: Option<HeaderModifiers>,
    /// Changes to the headers of responses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_headers: Option<HeaderModifiers>,
    /// The host that the target receives.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_rewrite: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regex_rewrite: Option<RouteRegexRewrite>,
    /// Services that get a copy of the requests; their responses are dropped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mirror: Vec<RouteMirror>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<RouteFault>,
    /// The timeout of each try; by default 15s with the setting `allow_long_responses`, except for `grpc` and with
    /// `RequestTimeout`, `NoTimeout` or `HedgeAfter`.
    #[serde(skip_serializing_if = "is_default")]
    pub per_try_timeout: GoDuration,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_back_off: Option<RouteBackOff>,
    /// The methods whose requests may be sent again; empty: the idempotent methods.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry_methods: Vec<String>,
    /// How long a request may take until it is also sent to another instance. The first response counts.
    #[serde(skip_serializing_if = "is_default")]
    pub hedge_after: GoDuration,
    /// Removes the timeout of the whole request, which `RequestTimeout = "0s"` does not do.
    #[serde(skip_serializing_if = "is_default")]
    pub no_timeout: bool,
}

/// Replaces each match of a regular expression in the path.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteRegexRewrite {
    /// The RE2 expression for the parts of the path to replace.
    pub pattern: String,
    /// The new text, with `\1` for the first group.
    pub substitution: String,
}

/// A service that gets a copy of a share of the requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteMirror {
    /// The service that gets the copies.
    pub service: String,
    /// A subset of the service; by default its default subset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service_subset: String,
    /// `None`: all requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = 100)))]
    pub percent: Option<f64>,
}

/// Delays or aborts requests, to test how their callers react.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteFault {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<RouteDelay>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abort: Option<RouteAbort>,
}

/// An injected delay.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteDelay {
    /// How long a request is held back.
    pub duration: GoDuration,
    /// `None`: all requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = 100)))]
    pub percent: Option<f64>,
}

/// An injected error response.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteAbort {
    /// The HTTP status of the response.
    pub status: u32,
    /// `None`: all requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = 100)))]
    pub percent: Option<f64>,
}

/// The pause before a retry: random, and longer with each retry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteBackOff {
    /// The base of the exponentially growing pause between retries; by default 25ms.
    pub base: GoDuration,
    /// The longest pause between retries; by default ten times `Base`.
    #[serde(skip_serializing_if = "is_default")]
    pub max: GoDuration,
}

impl RouteDestination {
    pub(super) fn has_additions(&self) -> bool {
        !self.host_rewrite.is_empty()
            || self.regex_rewrite.is_some()
            || !self.mirror.is_empty()
            || self.fault.is_some()
            || !self.per_try_timeout.is_zero()
            || self.retry_back_off.is_some()
            || !self.retry_methods.is_empty()
            || !self.hedge_after.is_zero()
            || self.no_timeout
    }

    pub(super) fn validate(&self, place: &str, has_prefix: bool, faults: &mut Faults) {
        if !self.prefix_rewrite.is_empty() && !has_prefix {
            faults.add(place, "cannot make use of PrefixRewrite without configuring either PathExact or PathPrefix");
        }
        validate_no_controls(&format!("{place}.PrefixRewrite"), &self.prefix_rewrite, faults);
        validate_partition(place, &self.partition, faults);
        validate_retry_on(place, &self.retry_on, faults);
        for code in self.retry_on_status_codes.iter().filter(|code| !(100..600).contains(*code)) {
            faults.add(format!("{place}.RetryOnStatusCodes"), format!("{code} is not an HTTP status code"));
        }
        for (field, headers) in [("RequestHeaders", &self.request_headers), ("ResponseHeaders", &self.response_headers)]
        {
            if let Some(headers) = headers {
                headers.validate(&format!("{place}.{field}"), faults);
            }
        }
        self.validate_additions(place, faults);
    }

    /// Checks the fields that Consul does not have.
    fn validate_additions(&self, place: &str, faults: &mut Faults) {
        self.validate_rewrites(place, faults);

        for (position, mirror) in self.mirror.iter().enumerate() {
            let place = format!("{place}.Mirror[{position}]");
            if mirror.service.is_empty() {
                faults.add(format!("{place}.Service"), "is required");
            }
            validate_percent(&format!("{place}.Percent"), mirror.percent, faults);
        }
        if let Some(fault) = &self.fault {
            fault.validate(&format!("{place}.Fault"), faults);
        }

        validate_methods(&format!("{place}.RetryMethods"), &self.retry_methods, faults);
        if let Some(back_off) = self.retry_back_off {
            if back_off.base.is_zero() {
                faults.add(format!("{place}.RetryBackOff.Base"), "must be above 0");
            }
            if !back_off.max.is_zero() && back_off.max < back_off.base {
                faults.add(format!("{place}.RetryBackOff.Max"), "cannot be below Base");
            }
        }

        if !self.hedge_after.is_zero() && !self.per_try_timeout.is_zero() {
            faults.add(place, "should only contain one of PerTryTimeout or HedgeAfter");
        }
        if self.no_timeout && self.request_timeout.limit().is_some() {
            faults.add(place, "should only contain one of RequestTimeout or NoTimeout");
        }
    }

    fn validate_rewrites(&self, place: &str, faults: &mut Faults) {
        if self.host_rewrite.chars().any(|letter| letter.is_control() || matches!(letter, ' ' | '/')) {
            faults.add(format!("{place}.HostRewrite"), format!("{:?} is not a host name", self.host_rewrite));
        }

        if let Some(rewrite) = &self.regex_rewrite {
            rewrite.validate(&format!("{place}.RegexRewrite"), faults);
            if !self.prefix_rewrite.is_empty() {
                faults.add(place, "should only contain one of PrefixRewrite or RegexRewrite");
            }
        }
    }
}

impl RouteRegexRewrite {
    /// Adds a fault for each invalid field. `place` is the path of this block in its document.
    pub fn validate(&self, place: &str, faults: &mut Faults) {
        if self.pattern.is_empty() {
            faults.add(format!("{place}.Pattern"), "is required");
        }
        validate_proxy_regex(&format!("{place}.Pattern"), &self.pattern, faults);
        validate_no_controls(&format!("{place}.Substitution"), &self.substitution, faults);
        self.validate_groups(&format!("{place}.Substitution"), faults);
    }

    /// Proxies accept a group that does not exist, but then leave the path unchanged.
    fn validate_groups(&self, place: &str, faults: &mut Faults) {
        let groups = crate::regexp::compile(&self.pattern).map_or(9, |pattern| pattern.captures_len() - 1);
        let digits = self.substitution.split('\\').skip(1).filter_map(|rest| rest.chars().next()?.to_digit(10));
        if let Some(missing) = digits.map(|digit| digit as usize).find(|digit| *digit > groups) {
            faults.add(place, format!("refers to group {missing}, but the pattern has {groups} groups"));
        }
    }
}

impl RouteFault {
    /// Adds a fault for each invalid field. `place` is the path of this block in its document.
    pub fn validate(&self, place: &str, faults: &mut Faults) {
        if self.delay.is_none() && self.abort.is_none() {
            faults.add(place, "should contain Delay or Abort");
        }
        if let Some(delay) = &self.delay {
            if delay.duration.is_zero() {
                faults.add(format!("{place}.Delay.Duration"), "must be above 0");
            }
            validate_percent(&format!("{place}.Delay.Percent"), delay.percent, faults);
        }
        if let Some(abort) = &self.abort {
            if !(200..600).contains(&abort.status) {
                faults
                    .add(format!("{place}.Abort.Status"), format!("must be between 200 and 599, not {}", abort.status));
            }
            validate_percent(&format!("{place}.Abort.Percent"), abort.percent, faults);
        }
    }
}
