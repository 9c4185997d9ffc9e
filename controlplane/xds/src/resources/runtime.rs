//! The runtime layer of Envoys. Its values are switches for parts of listeners that are off by default, such as the access
//! logs in `access_log.rs`.

use weft_proto::envoy::runtime::Runtime;
use weft_proto::google::protobuf::Struct;

use crate::set::Resource;

/// The name of the layer in the bootstrap configuration of Envoys.
const NAME: &str = "weft";

pub(super) fn layer() -> Resource {
    Resource::of(&Runtime { name: NAME.to_owned(), layer: Some(Struct::default()) })
}
