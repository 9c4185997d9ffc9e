//! How the application of a sidecar learns the address of its caller.

use weft_names::caller_address::{CALLED_ADDRESS_METADATA, CALLED_PORT_METADATA, CALLER_METADATA, PROXY_METADATA};
use weft_proto::envoy::cluster::Cluster as Wire;
use weft_proto::envoy::core::proxy_protocol_config::Version;
use weft_proto::envoy::core::{TransportSocket, transport_socket};
use weft_proto::envoy::extension::proxy_protocol::ProxyProtocolUpstreamTransport;
use weft_proto::envoy::extension::raw_buffer::RawBuffer;
use weft_proto::{Any, Name as _};

use crate::decode::refuse::only;
use crate::decode::{Fault, unpack};

/// The address from which the proxy connects to the endpoints of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Source {
    Any,
    /// [`weft_names::caller_address::OF_PROXY`].
    Proxy,
    /// Like [`Self::Proxy`], and the application may also listen on the address that the client has called.
    ProxyToCalled,
    /// The address of the client if the rules for that exist, else [`Self::Proxy`].
    Caller,
    /// The address of the client, to the port that it has called. The endpoint is not used.
    CallerToCalledPort,
}

impl Source {
    pub(super) fn read(wire: &Wire) -> Self {
        let has = |key| wire.metadata.as_ref().is_some_and(|metadata| metadata.filter_metadata.contains_key(key));
        [
            (CALLED_PORT_METADATA, Self::CallerToCalledPort),
            (CALLER_METADATA, Self::Caller),
            (CALLED_ADDRESS_METADATA, Self::ProxyToCalled),
            (PROXY_METADATA, Self::Proxy),
        ]
        .into_iter()
        .find(|(key, _)| has(*key))
        .map_or(Self::Any, |(_, source)| source)
    }
}

/// The version of the PROXY protocol, if the transport socket of a cluster begins its connections with such a header.
pub(super) fn proxy_header(socket: Option<&TransportSocket>) -> Result<Option<Version>, Fault> {
    let is_it = |config: &&Any| config.type_url == ProxyProtocolUpstreamTransport::type_url();
    let Some(transport) = config(socket).filter(is_it) else { return Ok(None) };
    let transport: ProxyProtocolUpstreamTransport = unpack(transport)?;
    only!(transport, reads [config, transport_socket]);
    if config(transport.transport_socket.as_ref()).is_none_or(|inner| inner.type_url != RawBuffer::type_url()) {
        return Err("the PROXY protocol is only supported without TLS".to_owned());
    }
    let header = transport.config.unwrap_or_default();
    only!(header, reads[version]);
    Ok(Some(header.version()))
}

fn config(socket: Option<&TransportSocket>) -> Option<&Any> {
    let transport_socket::ConfigType::TypedConfig(config) = socket?.config_type.as_ref()? else { return None };
    Some(config)
}
