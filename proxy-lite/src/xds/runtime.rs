//! The runtime layer (RTDS), by which the control plane taps the proxy. It is not saved with the other resources: a tap
//! ends with the connection to the control plane.

use weft_names::detection::TAP_PREFIX;
use weft_proto::Name as _;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use weft_proto::envoy::runtime::Runtime;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::message;

use crate::access_log::agent::Taps;
use crate::decode::unpack;

const LAYER: &str = "weft";
const TAP: &str = "weft.tap";

pub(crate) fn subscription() -> DeltaDiscoveryRequest {
    let resource_names_subscribe = vec![LAYER.to_owned()];
    message!(DeltaDiscoveryRequest { type_url: Runtime::type_url(), resource_names_subscribe })
}

/// The requests to tap, and the acknowledgement of the response; `None`: the response has another type.
pub(crate) fn read_tap(response: &DeltaDiscoveryResponse) -> Option<(Taps, DeltaDiscoveryRequest)> {
    if response.type_url != Runtime::type_url() {
        return None;
    }

    let layers = response.resources.iter().filter_map(|entry| unpack::<Runtime>(entry.resource.as_ref()?).ok()?.layer);
    let mut taps = Taps::default();
    for (key, value) in layers.flat_map(|layer| layer.fields) {
        let Some(Kind::NumberValue(wanted)) = value.kind else { continue };
        // Round down to a whole percentage from 0 to 100.
        let percent = (0..=100).rfind(|percent| f64::from(*percent) <= wanted).unwrap_or(0);
        if key == TAP {
            taps.percent = percent;
        }
        if let Some(cluster) = key.strip_prefix(TAP_PREFIX) {
            taps.of_clusters.insert(cluster.to_owned(), percent);
        }
    }

    let type_url = response.type_url.clone();
    let response_nonce = response.nonce.clone();
    Some((taps, message!(DeltaDiscoveryRequest { type_url, response_nonce })))
}
