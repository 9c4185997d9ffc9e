//! The load balancing policy of a target, from `LoadBalancer` of its service-resolver.

use weft_model::config_entry::{self, HashField, LoadBalancer, LoadBalancerPolicy, RING_MAX};

use crate::defaults::Defaults;

/// How a proxy selects an instance of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Balance {
    /// The instance with the fewest active requests, among some that are drawn at random. The default: one slow
    /// instance then slows down only a few requests.
    LeastRequest {
        /// `None` without a `ChoiceCount`.
        choices: Option<u32>,
        slow_start: Option<SlowStart>,
    },
    RoundRobin {
        slow_start: Option<SlowStart>,
    },
    Random,
    /// Consistent hashing on a ring; `None`: the proxy's default size.
    RingHash {
        min_size: Option<u64>,
        max_size: Option<u64>,
    },
    /// Consistent hashing with a lookup table, which spreads requests more evenly than a ring.
    Maglev,
}

/// A new instance gets fewer requests at first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlowStart {
    pub window_ms: u64,
    /// The share at the beginning, in hundredths of a percent of the full one.
    pub min_share: u32,
}

/// A part of the request that is hashed to select an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HashPolicy {
    pub hashed: Hashed,
    /// The policies after this one apply only if the request lacks this part.
    pub is_terminal: bool,
}

/// The part of the request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Hashed {
    Header(String),
    /// `ttl_ms`: the proxy sets this cookie if the request lacks it, with this lifetime; 0 for a session cookie.
    Cookie {
        name: String,
        path: String,
        ttl_ms: Option<u64>,
    },
    QueryParameter(String),
    /// `x-forwarded-for`, in which gateways name the client.
    SourceIp,
    /// The address of the calling instance, which its sidecar cannot see: the application connects over loopback.
    Caller(String),
    /// The address from which the connection comes.
    Connection,
}

impl Balance {
    /// How many random instances `least_request` compares by default. Envoy rejects a lower `ChoiceCount`.
    pub const CHOICES: u32 = 2;

    pub(crate) fn of(settings: Option<&LoadBalancer>, defaults: Defaults) -> Self {
        let unset = LoadBalancer::default();
        let settings = settings.unwrap_or(&unset);
        let size = |size: u64| Some(size).filter(|size| *size > 0);
        let slow_start = settings.slow_start.as_ref().map(SlowStart::of);

        match settings.policy {
            LoadBalancerPolicy::RoundRobin => Self::RoundRobin { slow_start },
            LoadBalancerPolicy::Unset if defaults.are_consuls() => Self::RoundRobin { slow_start },
            LoadBalancerPolicy::Random => Self::Random,
            LoadBalancerPolicy::Maglev => Self::Maglev,
            LoadBalancerPolicy::RingHash => {
                let ring = settings.ring_hash_config.clone().unwrap_or_default();
                let max_size = size(ring.maximum_ring_size.min(RING_MAX));
                // Envoy's default minimum is 1024, and it rejects a maximum below the minimum.
                let min_size = size(ring.minimum_ring_size.min(RING_MAX)).or(max_size.filter(|max| *max < 1024));
                Self::RingHash { min_size, max_size }
            }
            LoadBalancerPolicy::LeastRequest | LoadBalancerPolicy::Unset | LoadBalancerPolicy::Unknown(_) => {
                let count = settings.least_request_config.as_ref().map_or(0, |config| config.choice_count);
                let choices = if count == 0 { None } else { Some(count.max(Self::CHOICES)) };
                Self::LeastRequest { choices, slow_start }
            }
        }
    }
}

impl SlowStart {
    /// The share at the beginning in percent, unless it is set.
    const MIN_PERCENT: f64 = 10.0;

    fn of(settings: &config_entry::SlowStart) -> Self {
        let percent = settings.min_percent.unwrap_or(Self::MIN_PERCENT);
        Self { window_ms: super::forward::millis(settings.window), min_share: super::hundredths(percent) }
    }
}

impl HashPolicy {
    pub(crate) fn has_source_ip(policies: &[Self]) -> bool {
        policies.iter().any(|policy| policy.hashed == Hashed::SourceIp)
    }

    /// Lets `SourceIP` mean `source` for requests that have none of the hashed parts.
    pub(crate) fn fall_back(policies: &mut Vec<Self>, source: Hashed) {
        if Self::has_source_ip(policies)
            && let Some(last) = policies.last_mut()
        {
            last.is_terminal = true;
            policies.push(Self { hashed: source, is_terminal: false });
        }
    }

    pub(crate) fn of(settings: &config_entry::HashPolicy) -> Self {
        let name = settings.field_value.clone();
        let hashed = match settings.field {
            HashField::Header => Hashed::Header(name.to_ascii_lowercase()),
            HashField::QueryParameter => Hashed::QueryParameter(name),
            HashField::Cookie => {
                let cookie = settings.cookie_config.as_ref();
                let ttl = cookie.filter(|cookie| cookie.session || !cookie.ttl.is_zero());
                Hashed::Cookie {
                    name,
                    path: cookie.map_or_else(String::new, |cookie| cookie.path.clone()),
                    ttl_ms: ttl.map(|cookie| super::forward::millis(cookie.ttl)),
                }
            }
            HashField::Unset | HashField::Unknown(_) => Hashed::SourceIp,
        };
        Self { hashed, is_terminal: settings.terminal }
    }
}
