//! What all gRPC clients of the control plane share: its addresses and credentials, and the text of its errors.

use std::sync::Arc;

use rustls::ClientConfig;
use tonic::Status;
use tonic::metadata::AsciiMetadataValue;
use weft_proto::envoy::core::Node;
use weft_proto::google::protobuf::value::Kind;

/// How to reach the control plane, which sends the configuration.
#[derive(Clone)]
pub struct ControlPlane {
    /// The addresses (`HOST:PORT`) of one or several control plane servers; when one is unavailable, the next one is
    /// tried.
    pub addresses: Vec<String>,
    /// The TLS configuration for the control plane, and the server name to verify if it is not the host of the address.
    /// `None`: plain text.
    pub tls: Option<(Arc<ClientConfig>, Option<String>)>,
    /// The ACL token for the control plane; its value is marked as sensitive.
    pub token: Option<AsciiMetadataValue>,
}

/// Describes why a gRPC request to the control plane has failed.
pub(crate) fn describe(status: &Status) -> String {
    let text = status.message();
    if ["response with status: 404", "HTTP status code 404"].iter().any(|sign| text.contains(sign)) {
        "the port serves HTTP and not gRPC: set --grpc-addr to the port for gRPC, 8502 by default".to_owned()
    } else {
        text.to_owned()
    }
}

/// The catalog node that the proxy is registered on; empty: the node of the agent.
pub(crate) fn node_name(node: &Node) -> &str {
    let name = node.metadata.as_ref().and_then(|metadata| metadata.fields.get("node_name"));
    match name.and_then(|name| name.kind.as_ref()) {
        Some(Kind::StringValue(name)) => name,
        Some(_) | None => "",
    }
}
