//! The filter that injects delays and errors. Listeners of gateways, and of upstreams with such a route, have it. Each
//! route has its own settings, so that a change of them closes no connection.

use weft_mesh::plan::Outbound;
use weft_mesh::routing::Fault;
use weft_proto::envoy::filter::http::fault::fault_abort::ErrorType;
use weft_proto::envoy::filter::http::fault::{FaultAbort, HttpFault};
use weft_proto::envoy::filter::http::fault_common::FaultDelay;
use weft_proto::envoy::filter::http::fault_common::fault_delay::FaultDelaySecifier;
use weft_proto::message;
use weft_proto::{Any, any};

use super::{FilterSettings, Listener};
use crate::resources::common::{millionths, millis};

pub(in crate::resources) const NAME: &str = "envoy.filters.http.fault";

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    matches!(listener, Listener::Outbound(Outbound { has_faults: true, .. }) | Listener::Edge(_))
        .then(|| FilterSettings::Fixed(any(&HttpFault::default())))
}

/// The settings of a route.
pub(in crate::resources) fn of_route(fault: &Fault) -> Any {
    let delay = |(duration_ms, share)| {
        message!(FaultDelay {
            percentage: Some(millionths(share)),
            fault_delay_secifier: Some(FaultDelaySecifier::FixedDelay(millis(duration_ms))),
        })
    };
    let abort = |(status, share)| {
        message!(FaultAbort { percentage: Some(millionths(share)), error_type: Some(ErrorType::HttpStatus(status)) })
    };
    any(&message!(HttpFault { delay: fault.delay.map(delay), abort: fault.abort.map(abort) }))
}
