//! The runtime layer (RTDS), by which the control plane taps the proxy. It is not saved with the other resources: a tap
//! ends with the connection to the control plane.

use weft_proto::Name as _;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use weft_proto::envoy::runtime::Runtime;
use weft_proto::google::protobuf::value::Kind;

use crate::decode::unpack;

const LAYER: &str = "weft";
const TAP: &str = "weft.tap";

pub(crate) fn subscription() -> DeltaDiscoveryRequest {
    let resource_names_subscribe = vec![LAYER.to_owned()];
    DeltaDiscoveryRequest { type_url: Runtime::type_url(), resource_names_subscribe, ..Default::default() }
}

/// The percentage of requests to tap, and the acknowledgement of the response; `None`: the response has another type.
pub(crate) fn read_tap(response: &DeltaDiscoveryResponse) -> Option<(u8, DeltaDiscoveryRequest)> {
    if response.type_url != Runtime::type_url() {
        return None;
    }
    let percent = response.resources.iter().find_map(|resource| {
        let layer = unpack::<Runtime>(resource.resource.as_ref()?).ok()?.layer?;
        let Some(Kind::NumberValue(wanted)) = layer.fields.get(TAP)?.kind else { return None };
        (0..=100).rfind(|percent| f64::from(*percent) <= wanted)
    });
    let (type_url, response_nonce) = (response.type_url.clone(), response.nonce.clone());
    Some((percent.unwrap_or(0), DeltaDiscoveryRequest { type_url, response_nonce, ..Default::default() }))
}
