//! How a route sends a request: to which target, with which changes, timeouts and retries.

use std::collections::BTreeMap;

use weft_model::config_entry::{HeaderModifiers, RouteDestination, RouteFault, header_fault};
use weft_model::discovery_chain::Target;
use weft_model::{GoDuration, Timeout};
use weft_names::patterns;

use super::{HashPolicy, PathCriterion, millionths};
use crate::defaults::Defaults;

/// The sum of the shares of a route's legs: hundredths of a percent.
pub const SHARES: u32 = 10_000;

/// The conditions for a retry if `NumRetries` is set without conditions: the request did not reach the application, or
/// the response says that a gateway before it failed.
const RETRY_ON: [&str; 4] = ["connect-failure", "refused-stream", "reset", "gateway-error"];

/// The methods whose requests are retried with Consul's defaults.
const METHODS: [&str; 7] = ["GET", "HEAD", "OPTIONS", "PUT", "DELETE", "POST", "PATCH"];

/// Sends a request to one of several legs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Forward {
    /// The legs with a share above 0. Their shares add up to [`SHARES`].
    pub legs: Vec<Leg>,
    pub rewrite: Option<Rewrite>,
    /// The host that the target receives; empty: that of the request.
    pub host: String,
    pub request_headers: HeaderEdits,
    pub response_headers: HeaderEdits,
    pub timeouts: Timeouts,
    pub retries: Option<Retries>,
    /// The parts of the request that a consistent hash is computed from.
    pub hash: Vec<HashPolicy>,
    /// The hash also selects the leg, so that equal requests get the same one.
    pub is_sticky: bool,
    pub mirrors: Vec<Mirror>,
    pub fault: Option<Fault>,
}

/// A target that gets a copy of a share of the requests, and whose responses are dropped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mirror {
    pub target: Target,
    /// The share in millionths.
    pub share: u32,
}

/// Delays and error responses that are injected into a share of the requests, in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fault {
    /// The duration in milliseconds, and the share.
    pub delay: Option<(u64, u32)>,
    /// The status, and the share.
    pub abort: Option<(u32, u32)>,
}

/// A target with its share of the requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Leg {
    pub target: Target,
    /// The share in hundredths of a percent.
    pub share: u32,
    pub request_headers: HeaderEdits,
    pub response_headers: HeaderEdits,
}

/// The change of a request's path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rewrite {
    /// Replaces the matched prefix, or the whole path if the route matches an exact path.
    Prefix(String),
    /// Replaces each match of a regular expression in RE2 syntax.
    Regex { pattern: String, substitution: String },
}

/// Changes of headers: first some are removed, then others are set or added.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HeaderEdits {
    /// Names and values that are added to existing values.
    pub add: Vec<(String, String)>,
    /// Names and values that replace existing values.
    pub set: Vec<(String, String)>,
    pub remove: Vec<String>,
}

/// The time limits of a request in milliseconds; `None`: the [default](super::DefaultTimeout).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timeouts {
    /// From the end of the request to the end of the response, with all retries. 0: no limit.
    pub request_ms: Option<u64>,
    /// The limit of each try, until its response begins.
    pub try_ms: Option<u64>,
    /// How long no bytes may move. 0: no limit.
    pub idle_ms: Option<u64>,
}

/// When and how often a request is sent again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Retries {
    /// Envoy's names of the conditions.
    pub on: Vec<String>,
    pub status_codes: Vec<u32>,
    pub count: u32,
    /// The methods whose requests may be sent again; empty: the idempotent methods.
    pub methods: Vec<String>,
    /// The first and the longest pause before a retry in milliseconds.
    pub back_off: Option<(u64, u64)>,
    /// How long a request may take until it is also sent to another instance, in milliseconds.
    pub hedge_ms: Option<u64>,
}

impl HeaderEdits {
    /// The changes that proxies accept. Entries of version 0.1.0 may contain others: `ignored` gets the reason for each.
    pub(super) fn of(modifiers: Option<&HeaderModifiers>, ignored: &mut Vec<String>) -> Self {
        let Some(modifiers) = modifiers else { return Self::default() };

        let mut is_valid = |name: &str, value: &str| match header_fault(name, value) {
            Some(fault) => {
                ignored.push(fault);
                false
            }
            None => true,
        };
        let mut valid_pairs = |map: &BTreeMap<String, String>| -> Vec<(String, String)> {
            let valid = map.iter().filter(|(name, value)| is_valid(name, value));
            valid.map(|(name, value)| (name.clone(), value.clone())).collect()
        };

        let add = valid_pairs(&modifiers.add);
        let set = valid_pairs(&modifiers.set);
        let mut remove: Vec<_> = modifiers.remove.iter().filter(|name| is_valid(name, "")).cloned().collect();

        // A value that cannot be set must not leave that of the caller in its place.
        let is_skipped =
            |name: &&String| header_fault(name, "").is_none() && !set.iter().any(|(header, _)| header == *name);
        remove.extend(modifiers.set.keys().filter(is_skipped).cloned());
        Self { add, set, remove }
    }

    /// Changes the lines of a request's headers.
    pub(super) fn apply(&self, lines: &mut Vec<(String, Vec<u8>)>) {
        let replaced = self.set.iter().map(|(name, _)| name).chain(&self.remove);
        let replaced: Vec<String> = replaced.map(|name| name.to_ascii_lowercase()).collect();
        lines.retain(|(name, _)| !replaced.contains(name));
        let added = self.set.iter().chain(&self.add);
        lines.extend(added.map(|(name, value)| (name.to_ascii_lowercase(), value.replace("%%", "%").into_bytes())));
    }

    /// These changes with those of a leg, which win.
    pub fn with(&self, leg: &Self) -> Self {
        let stays = |(name, _): &&(String, String)| !leg.remove.iter().any(|header| header.eq_ignore_ascii_case(name));
        let is_kept =
            |(name, _): &&(String, String)| !leg.set.iter().any(|(header, _)| header.eq_ignore_ascii_case(name));
        Self {
            add: self.add.iter().filter(stays).filter(is_kept).chain(&leg.add).cloned().collect(),
            set: self.set.iter().filter(stays).filter(is_kept).chain(&leg.set).cloned().collect(),
            remove: self.remove.iter().chain(&leg.remove).cloned().collect(),
        }
    }

    /// Whether there are no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Forward {
    /// Moves the header changes of the route to its legs if one of these has its own: proxies apply the changes of the
    /// route after those of the leg, so that a leg could not replace them.
    pub(super) fn with_merged_headers(mut self) -> Self {
        if self.legs.iter().any(|leg| !leg.request_headers.is_empty()) {
            let outer = std::mem::take(&mut self.request_headers);
            for leg in &mut self.legs {
                leg.request_headers = outer.with(&leg.request_headers);
            }
        }
        if self.legs.iter().any(|leg| !leg.response_headers.is_empty()) {
            let outer = std::mem::take(&mut self.response_headers);
            for leg in &mut self.legs {
                leg.response_headers = outer.with(&leg.response_headers);
            }
        }
        self
    }
}

impl Rewrite {
    /// The rewrite for `PrefixRewrite`. Between the replaced prefix and the rest of the path remains exactly one slash,
    /// whether or not the two prefixes end with one. Consul only replaces the text.
    pub(super) fn prefix(path: &PathCriterion, ignore_case: bool, to: &str, defaults: Defaults) -> Option<Self> {
        if to.is_empty() {
            return None;
        }
        let prefix = match path {
            PathCriterion::Prefix(_) if defaults.are_consuls() => return Some(Self::Prefix(to.to_owned())),
            PathCriterion::Prefix(prefix) | PathCriterion::Segments(prefix) => prefix,
            PathCriterion::Exact(_) | PathCriterion::Regex(_) => return Some(Self::Prefix(to.to_owned())),
        };
        match (prefix.ends_with('/'), to.ends_with('/')) {
            (true, false) => Some(Self::Prefix(format!("{to}/"))),
            (false, true) => {
                let case = if ignore_case { "(?i)" } else { "" };
                Some(Self::Regex {
                    pattern: format!("{case}^{}/?", patterns::literal(prefix)),
                    substitution: to.replace('\\', "\\\\"),
                })
            }
            (true, true) | (false, false) => Some(Self::Prefix(to.to_owned())),
        }
    }
}

impl Timeouts {
    /// The timeouts of the route. `of_target` is the request timeout of the target's resolver, which applies if the route
    /// sets none.
    pub(crate) fn of(destination: Option<&RouteDestination>, of_target: Timeout) -> Self {
        // For proxies, 0 turns a timeout off, and `None` leaves the default.
        let to_millis = |timeout: Timeout| if timeout.is_off() { Some(0) } else { timeout.limit().map(millis) };
        let request = match destination {
            Some(destination) if destination.no_timeout => Some(0),
            Some(destination) => to_millis(destination.request_timeout),
            None => None,
        };

        Self {
            request_ms: request.or_else(|| to_millis(of_target)),
            try_ms: destination.map(|destination| millis(destination.per_try_timeout)).filter(|limit| *limit > 0),
            idle_ms: destination.and_then(|destination| to_millis(destination.idle_timeout)),
        }
    }
}

impl Retries {
    /// The conditions for requests of the other methods: those under which no application has got the request.
    #[must_use]
    pub fn of_unsent(&self) -> Vec<&'static str> {
        let covers =
            |unsent: &&str| self.on.iter().any(|on| [*unsent, "5xx", "gateway-error", "reset"].contains(&on.as_str()));
        ["connect-failure", "refused-stream"].into_iter().filter(covers).collect()
    }

    /// The retry policy of a route's destination; `None` if its requests are neither retried nor hedged.
    pub(super) fn of(to: &RouteDestination, is_grpc: bool, defaults: Defaults) -> Option<Self> {
        let mut on = to.retry_on.clone();
        if to.retry_on_connect_failure && !on.iter().any(|reason| reason == "connect-failure") {
            on.push("connect-failure".to_owned());
        }
        if !to.retry_on_status_codes.is_empty() {
            on.push("retriable-status-codes".to_owned());
        }

        // Without explicit conditions, hedging turns on the default ones. So does `NumRetries`, unlike in Consul.
        if on.is_empty() {
            if (to.num_retries == 0 || defaults.are_consuls()) && to.hedge_after.is_zero() {
                return None;
            }
            // gRPC gets only `connect-failure` and `refused-stream`: after a reset or a gateway error, the call may
            // have been executed.
            let on_default = if is_grpc { &RETRY_ON[..2] } else { &RETRY_ON };
            on = on_default.iter().map(|reason| (*reason).to_owned()).collect();
        }

        // Consul retries requests of all methods.
        let repeats_all = defaults.are_consuls() && to.retry_methods.is_empty() && to.hedge_after.is_zero();
        Some(Self {
            on,
            status_codes: to.retry_on_status_codes.clone(),
            count: to.num_retries.max(1),
            methods: if repeats_all { METHODS.map(str::to_owned).into() } else { to.retry_methods.clone() },
            back_off: to.retry_back_off.map(|pause| {
                let base = millis(pause.base);
                // Envoy's longest pause is ten times the first one unless it is set.
                (base, if pause.max.is_zero() { base * 10 } else { millis(pause.max) })
            }),
            hedge_ms: Some(millis(to.hedge_after)).filter(|ms| *ms > 0),
        })
    }
}

impl Fault {
    pub(super) fn of(fault: &RouteFault) -> Self {
        Self {
            delay: fault.delay.as_ref().map(|delay| (millis(delay.duration), millionths(delay.percent))),
            abort: fault.abort.as_ref().map(|abort| (abort.status, millionths(abort.percent))),
        }
    }
}

/// The duration in whole milliseconds, at least 1 unless it is zero.
pub(crate) fn millis(duration: GoDuration) -> u64 {
    let millis = u64::try_from(duration.0.as_millis()).unwrap_or(u64::MAX);
    if duration.is_zero() { 0 } else { millis.max(1) }
}
