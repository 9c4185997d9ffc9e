//! The load balancing policy of a cluster.

use std::time::Duration;

use weft_proto::envoy::cluster::Cluster as Wire;
use weft_proto::envoy::cluster::cluster::{LbConfig, LbPolicy, SlowStartConfig};

use crate::decode::refuse::refuse;
use crate::decode::{Fault, duration};

/// The default size of a Maglev table, and Envoy's limits for hash tables.
const MAGLEV_SIZE: u64 = 65537;
const MAGLEV_SIZE_MAX: u64 = 5_000_011;
const RING_SIZE_MAX: u64 = 8 << 20;

/// How the endpoint for a request is selected.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Policy {
    /// Of this number of random endpoints, the one that is likely to respond first gets the request.
    LeastRequest {
        choices: u32,
        slow_start: Option<SlowStart>,
    },
    RoundRobin {
        slow_start: Option<SlowStart>,
    },
    Random,
    /// Requests with the same hash go to the same endpoint, by a ring with a size in this range.
    RingHash {
        size_min: u64,
        size_max: u64,
    },
    /// Requests with the same hash go to the same endpoint, by a table of this size, which is a prime number.
    Maglev {
        size: u32,
    },
}

/// A new endpoint gets fewer requests at first.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SlowStart {
    /// How long it takes until the endpoint has its full weight.
    pub(crate) window: Duration,
    /// 1: the weight grows evenly. With larger values, it grows faster at first.
    pub(crate) aggression: f64,
    /// The least share of the weight.
    pub(crate) share_min: f64,
}

impl Policy {
    /// Reads the load balancing policy of a cluster. As in Envoy, settings for another policy have no effect.
    pub(super) fn read(wire: &Wire) -> Result<Self, Fault> {
        let config = wire.lb_config.as_ref();
        match LbPolicy::try_from(wire.lb_policy) {
            Ok(LbPolicy::LeastRequest) => Self::least_request(config),
            Ok(LbPolicy::RoundRobin) => Ok(Self::round_robin(config)),
            Ok(LbPolicy::Random) => Ok(Self::Random),
            Ok(LbPolicy::RingHash) => Self::ring_hash(config),
            Ok(LbPolicy::Maglev) => Self::maglev(config),
            Ok(_) | Err(_) => Err(format!("lb_policy {} is not supported", wire.lb_policy)),
        }
    }

    fn least_request(config: Option<&LbConfig>) -> Result<Self, Fault> {
        let Some(LbConfig::LeastRequestLbConfig(config)) = config else {
            return Ok(Self::LeastRequest { choices: 2, slow_start: None });
        };
        refuse!(config, active_request_bias);
        Ok(Self::LeastRequest {
            choices: config.choice_count.map_or(2, |count| count.value),
            slow_start: SlowStart::read(config.slow_start_config.as_ref()),
        })
    }

    fn round_robin(config: Option<&LbConfig>) -> Self {
        let Some(LbConfig::RoundRobinLbConfig(config)) = config else { return Self::RoundRobin { slow_start: None } };
        Self::RoundRobin { slow_start: SlowStart::read(config.slow_start_config.as_ref()) }
    }

    fn ring_hash(config: Option<&LbConfig>) -> Result<Self, Fault> {
        let mut size_min = 1024;
        let mut size_max = RING_SIZE_MAX;
        if let Some(LbConfig::RingHashLbConfig(config)) = config {
            size_min = config.minimum_ring_size.map_or(size_min, |size| size.value);
            size_max = config.maximum_ring_size.map_or(size_max, |size| size.value);
        }

        if size_min > size_max || size_max > RING_SIZE_MAX {
            return Err(format!("ring_hash_lb_config: expected sizes in order, up to {RING_SIZE_MAX}"));
        }
        Ok(Self::RingHash { size_min, size_max })
    }

    fn maglev(config: Option<&LbConfig>) -> Result<Self, Fault> {
        let table_size = match config {
            Some(LbConfig::MaglevLbConfig(config)) => config.table_size.map_or(MAGLEV_SIZE, |size| size.value),
            _ => MAGLEV_SIZE,
        };
        match u32::try_from(table_size) {
            Ok(size) if table_size <= MAGLEV_SIZE_MAX && is_prime(size) => Ok(Self::Maglev { size }),
            _ => Err(format!("maglev_lb_config.table_size: expected a prime number up to {MAGLEV_SIZE_MAX}")),
        }
    }

    pub(crate) const fn slow_start(&self) -> Option<&SlowStart> {
        match self {
            Self::LeastRequest { slow_start, .. } | Self::RoundRobin { slow_start } => slow_start.as_ref(),
            Self::Random | Self::RingHash { .. } | Self::Maglev { .. } => None,
        }
    }
}

impl SlowStart {
    /// `None`: new endpoints have their full weight at once.
    fn read(wire: Option<&SlowStartConfig>) -> Option<Self> {
        let wire = wire?;
        let aggression = wire.aggression.as_ref().map_or(1.0, |wire| wire.default_value);
        Some(Self {
            window: wire.slow_start_window.map(duration).filter(|window| !window.is_zero())?,
            aggression: if aggression > 0.0 { aggression } else { 1.0 },
            share_min: wire.min_weight_percent.map_or(0.1, |percent| percent.value / 100.0).clamp(0.0, 1.0),
        })
    }

    /// The share of its weight that an endpoint has at this age.
    pub(crate) fn share_at(&self, age: Duration) -> f64 {
        let grown = age.max(Duration::from_millis(1)).div_duration_f64(self.window).min(1.0);
        grown.powf(1.0 / self.aggression).max(self.share_min)
    }
}

fn is_prime(number: u32) -> bool {
    number > 1 && (2..).take_while(|divisor| divisor * divisor <= number).all(|divisor| !number.is_multiple_of(divisor))
}
