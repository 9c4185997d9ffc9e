//! The runtime layer of proxies. Its values switch parts of listeners on without a change of the listeners.

use weft_proto::envoy::runtime::Runtime;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};

use crate::set::Resource;

/// The name of the layer in the bootstrap configuration of Envoys.
const NAME: &str = "weft";

/// The key for the percentage of its requests that a proxy sends to the agent.
pub(super) const TAP: &str = "weft.tap";

/// The layer of a proxy that sends this percentage of its requests to the agent.
#[must_use]
pub fn layer(tap_percent: u8) -> Resource {
    let tap = (TAP.to_owned(), Value { kind: Some(Kind::NumberValue(tap_percent.into())) });
    let fields = (tap_percent > 0).then_some(tap).into_iter().collect();
    Resource::of(&Runtime { name: NAME.to_owned(), layer: Some(Struct { fields }) })
}
