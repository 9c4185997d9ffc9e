//! The settings of outlier detection.

use std::time::Duration;

use weft_proto::envoy::cluster::OutlierDetection;
use weft_proto::google::protobuf::UInt32Value;

use crate::decode::refuse::refuse;
use crate::decode::{Fault, duration};

/// Outlier detection: when an endpoint that responds with errors is ejected, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outliers {
    /// Consecutive responses with a status of 500 or more, and failures to get a response.
    pub(crate) errors: Consecutive,
    /// Like `errors`, but only with the statuses 502, 503 and 504.
    pub(crate) gateway_errors: Consecutive,
    /// Compares an endpoint's percentage of successful requests with the mean of all endpoints. `limit` is the allowed
    /// distance, in thousandths of the standard deviation.
    pub(crate) success_rate: Rate,
    /// `limit` is the percentage of failed requests that leads to an ejection.
    pub(crate) failure_rate: Rate,
    /// How often the rates are checked, and whether ejections have ended.
    pub(crate) interval: Duration,
    /// The duration of an endpoint's first ejection. It is multiplied by the number of ejections, up to `time_max`.
    pub(crate) time: Duration,
    pub(crate) time_max: Duration,
    /// The maximum random time that is added to each ejection.
    pub(crate) jitter_max: Duration,
    /// The percentage of the cluster's endpoints that may be ejected at the same time.
    pub(crate) share_max: u32,
    /// One endpoint may be ejected even if it is a larger share than `share_max`.
    pub(crate) always_one: bool,
}

/// An ejection after a number of consecutive errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Consecutive {
    /// 0: no number of errors leads to an ejection.
    pub(crate) count: u32,
    /// The probability of the ejection, in percent.
    pub(crate) enforced: u32,
}

/// An ejection because of the share of failed requests in an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rate {
    pub(crate) limit: u32,
    /// The minimum number of endpoints that have had `requests_min` requests in the interval.
    pub(crate) endpoints_min: u32,
    pub(crate) requests_min: u32,
    /// The probability of the ejection, in percent.
    pub(crate) enforced: u32,
}

impl Outliers {
    /// Reads the settings of outlier detection. Those that are not set have Envoy's defaults.
    pub(super) fn read(wire: &OutlierDetection) -> Result<Self, Fault> {
        refuse!(wire, detect_degraded_hosts, monitors, split_external_local_origin_errors);

        let value_or = |wire: Option<UInt32Value>, default| wire.map_or(default, |number| number.value);
        let time = wire.base_ejection_time.map_or(Duration::from_secs(30), duration);

        Ok(Self {
            errors: Consecutive {
                count: value_or(wire.consecutive_5xx, 5),
                enforced: value_or(wire.enforcing_consecutive_5xx, 100),
            },
            gateway_errors: Consecutive {
                count: value_or(wire.consecutive_gateway_failure, 5),
                enforced: value_or(wire.enforcing_consecutive_gateway_failure, 0),
            },
            success_rate: Rate {
                limit: value_or(wire.success_rate_stdev_factor, 1900),
                endpoints_min: value_or(wire.success_rate_minimum_hosts, 5),
                requests_min: value_or(wire.success_rate_request_volume, 100),
                enforced: value_or(wire.enforcing_success_rate, 100),
            },
            failure_rate: Rate {
                limit: value_or(wire.failure_percentage_threshold, 85),
                endpoints_min: value_or(wire.failure_percentage_minimum_hosts, 5),
                requests_min: value_or(wire.failure_percentage_request_volume, 50),
                enforced: value_or(wire.enforcing_failure_percentage, 0),
            },
            interval: wire.interval.map_or(Duration::from_secs(10), duration),
            time,
            time_max: wire.max_ejection_time.map_or(Duration::from_secs(300), duration).max(time),
            jitter_max: wire.max_ejection_time_jitter.map(duration).unwrap_or_default(),
            share_max: value_or(wire.max_ejection_percent, 10).min(100),
            always_one: wire.always_eject_one_host.is_some_and(|on| on.value),
        })
    }
}
