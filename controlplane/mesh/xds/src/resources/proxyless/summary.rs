//! The runtime layer that tells `weft connect grpc` about the gRPC servers of its instance.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use weft_proto::Decode as _;
use weft_proto::envoy::runtime::Runtime;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};
use weft_proto::message;

use crate::set::{Resource, ResourceSet, ResourceType};

const CUT: &str = "cut";

/// Changes with the rules of each server. The command withholds its ACK while it does not know that they are enforced. That
/// delays no other resource, because nothing refers to a runtime layer.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The address of each server, and the version of its rules.
    pub servers: BTreeMap<SocketAddr, String>,
    /// The log index of the last cut of the service's connections.
    pub cut: u64,
}

impl Summary {
    /// The name of the layer.
    pub const NAME: &str = "proxyless";

    /// `None` if the set has no summary.
    #[must_use]
    pub fn of(set: &ResourceSet) -> Option<Self> {
        let runtime = Runtime::from_slice(set.get(ResourceType::Runtime, Self::NAME)?.body()).ok()?;
        let mut summary = Self::default();
        for (key, value) in runtime.layer?.fields {
            let Some(Kind::StringValue(text)) = value.kind else { continue };
            if key == CUT {
                summary.cut = text.parse().ok()?;
            } else if let Ok(address) = key.parse() {
                summary.servers.insert(address, text);
            }
        }
        Some(summary)
    }

    pub(super) fn into_resource(self) -> Resource {
        let servers = self.servers.into_iter().map(|(address, version)| (address.to_string(), version));
        let texts = servers.chain([(CUT.to_owned(), self.cut.to_string())]);
        let fields = texts.map(|(key, text)| (key, message!(Value { kind: Some(Kind::StringValue(text)) }))).collect();
        Resource::of(&message!(Runtime { name: Self::NAME.to_owned(), layer: Some(message!(Struct { fields })) }))
    }
}
