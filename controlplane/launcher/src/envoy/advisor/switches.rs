//! The advisor's layer of Envoy's runtime. Its values turn routes and access logs on for a share of the requests.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_proto::any;
use weft_proto::envoy::discovery::{DiscoveryResponse, Resource};
use weft_proto::envoy::runtime::Runtime;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};
use weft_proto::message;
use weft_resilience::wire::{ADVISOR_CLUSTER, SLOW_LOG};

/// A layer that affects requests is sent this often. Envoy drops it if the advisor falls silent.
pub(super) const RENEW_EVERY: Duration = Duration::from_secs(1);
const LIFETIME: Duration = Duration::from_secs(3);

const MILLION: f64 = 1e6;

/// The values by their runtime keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Switches(BTreeMap<String, u32>);

impl Switches {
    /// Lets a route match this percentage of its requests.
    pub(super) fn set_route(&mut self, key: String, percent: u32) {
        self.0.insert(key, percent);
    }

    /// Turns an access log on for a share between 0 and 1. These logs count in millionths.
    pub(super) fn set_log(&mut self, name: &str, share: f64) {
        self.0.insert(name.to_owned(), (share * MILLION).ceil() as u32);
    }

    pub(super) fn expires(&self) -> bool {
        self.0.keys().any(|key| key != SLOW_LOG)
    }

    pub(super) fn response(&self, version: u64) -> DiscoveryResponse {
        let number = |value: u32| message!(Value { kind: Some(Kind::NumberValue(value.into())) });
        let fields = self.0.iter().map(|(key, value)| (key.clone(), number(*value))).collect();
        let layer =
            any(&message!(Runtime { name: ADVISOR_CLUSTER.to_owned(), layer: Some(message!(Struct { fields })) }));

        let type_url = layer.type_url.clone();
        let resource = message!(Resource {
            name: ADVISOR_CLUSTER.to_owned(),
            resource: Some(layer),
            ttl: self.expires().then(|| super::wire_duration(LIFETIME)),
        });
        message!(DiscoveryResponse {
            version_info: version.to_string(),
            nonce: version.to_string(),
            resources: vec![any(&resource)],
            type_url,
        })
    }
}

/// The share of requests at this rate that gives about `wanted` log entries a second. It is a power of two, so that it
/// rarely changes.
pub(super) fn sample_share(wanted: f64, rate: f64) -> f64 {
    (wanted / rate.max(wanted)).log2().ceil().exp2()
}
