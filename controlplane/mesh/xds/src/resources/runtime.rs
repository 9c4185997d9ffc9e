//! The runtime layer of proxies. Its values switch parts of listeners on without a change of the listeners.

use weft_mesh::settings::AccessLog;
use weft_names::detection::TAP_PREFIX;
use weft_proto::envoy::runtime::Runtime;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};
use weft_proto::message;

use crate::set::{Name, Resource, ResourceSet, ResourceType};

/// The name of the layer in the bootstrap configuration of Envoys.
const NAME: &str = "weft";

/// The key for the percentage of its requests that a proxy sends to the agent.
pub(super) const TAP: &str = "weft.tap";

/// The keys that turn on the default access log of filters, and that of listeners.
pub(super) const ACCESS_LOG: &str = "weft.access_log";
pub(super) const LISTENER_LOG: &str = "weft.listener_log";

/// The keys of a layer without a tap: with no access log, with that of filters, and with both.
const LOGS: [&[&str]; 3] = [&[], &[ACCESS_LOG], &[ACCESS_LOG, LISTENER_LOG]];

/// The layer of a proxy that is not tapped.
pub(super) fn layer(log: Option<&AccessLog>) -> Resource {
    with(LOGS[log.map_or(0, |log| 1 + usize::from(log.listener))], Vec::new())
}

/// All layers that a proxy can have while it is not tapped.
#[must_use]
pub fn untapped() -> [Resource; 3] {
    LOGS.map(|keys| with(keys, Vec::new()))
}

/// The layer of these resources for a proxy that sends this percentage of its requests to the agent, and these of its
/// detected requests to some clusters.
#[must_use]
pub fn tapped(set: &ResourceSet, percent: u8, of_clusters: &[(Name, u8)]) -> Resource {
    let is_current =
        |keys: &&[&str]| set.get(ResourceType::Runtime, NAME).is_some_and(|layer| **layer == with(keys, Vec::new()));
    let of_clusters = of_clusters.iter().map(|(name, percent)| (format!("{TAP_PREFIX}{name}"), *percent));
    let taps = of_clusters.chain((percent > 0).then(|| (TAP.to_owned(), percent)));
    with(LOGS.into_iter().find(is_current).unwrap_or_default(), taps.collect())
}

fn with(logs: &[&str], taps: Vec<(String, u8)>) -> Resource {
    let shares = logs.iter().map(|key| ((*key).to_owned(), 100)).chain(taps);
    let fields =
        shares.map(|(key, share)| (key, message!(Value { kind: Some(Kind::NumberValue(share.into())) }))).collect();
    Resource::of(&message!(Runtime { name: NAME.to_owned(), layer: Some(message!(Struct { fields })) }))
}
