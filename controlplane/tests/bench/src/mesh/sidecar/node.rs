//! The xDS node in the first request of a simulated sidecar.

use bytes::Bytes;
use prost::Message;
use weft_proto::certificate::OWN_KEY;
use weft_proto::envoy::core::node::UserAgentVersionType;
use weft_proto::envoy::core::{Extension, Node};
use weft_proto::envoy::discovery::DeltaDiscoveryRequest;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};
use weft_proto::message;

use super::Shared;
use crate::mesh::ProxyKind;
use crate::mesh::catalog::{Instance, name};

/// Envoy's node lists about this many compiled-in extensions, in 61 KB.
const ENVOY_EXTENSIONS: usize = 516;

pub(super) fn of(shared: &Shared, instance: Instance) -> Node {
    let (agent, version, form, client_features) = match shared.kind {
        ProxyKind::Envoy => ("envoy", "1.39.0", Kind::NumberValue(3.0), Vec::new()),
        ProxyKind::Own => {
            ("weft", env!("CARGO_PKG_VERSION"), Kind::StringValue("own-proxy".into()), vec![OWN_KEY.into()])
        }
    };
    let metadata = [("node_name", Kind::StringValue(instance.node())), ("listener_form", form)];
    let destinations = shared.destinations.as_ref().map(|addresses| {
        let called = shared.catalog.upstreams(instance.service);
        let called: Vec<_> = called.into_iter().map(|service| addresses[service].as_str()).collect();
        ("destinations", Kind::StringValue(called.join(",")))
    });
    let fields = metadata
        .into_iter()
        .chain(destinations)
        .map(|(key, kind)| (key.to_owned(), message!(Value { kind: Some(kind) })));
    message!(Node {
        id: instance.sidecar_id(),
        cluster: name(instance.service),
        metadata: Some(message!(Struct { fields: fields.collect() })),
        user_agent_name: agent.into(),
        user_agent_version_type: Some(UserAgentVersionType::UserAgentVersion(version.into())),
        client_features,
    })
}

/// An encoded request with only the extensions of the node, which all sidecars append to their first request.
pub(super) fn extensions(kind: ProxyKind) -> Bytes {
    let extension = |number| {
        message!(Extension {
            name: format!("envoy.filters.http.simulated_{number}"),
            category: "envoy.filters.http".into(),
            type_urls: vec![format!("envoy.extensions.filters.http.simulated_{number}.v3.Configuration")],
        })
    };
    let node = || message!(Node { extensions: (0..ENVOY_EXTENSIONS).map(extension).collect() });
    message!(DeltaDiscoveryRequest { node: (kind == ProxyKind::Envoy).then(node) }).encode_to_vec().into()
}
