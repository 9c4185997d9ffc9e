//! The statistics and access log settings of a listener. Errors in them never make the listener fail.

use weft_proto::envoy::filter::network::http_connection_manager::HttpConnectionManager;
use weft_proto::envoy::filter::network::tcp_proxy::TcpProxy;
use weft_proto::envoy::listener::{FilterChain, Listener, filter};

use crate::access_log::AccessLogs;
use crate::decode::unpack;

#[derive(Clone, Debug, Default)]
pub(crate) struct Telemetry {
    /// The prefix for the names of the listener's connection or request statistics.
    pub(crate) stat_prefix: String,
    /// The access logs of the listener's HTTP requests, or of its TCP connections.
    pub(crate) logs: AccessLogs,
    /// The access logs of client connections that fail before their first request.
    pub(crate) connection_logs: AccessLogs,
}

impl Telemetry {
    /// Reads a listener's access logs and the prefix of its statistics, which the chain's last filter holds.
    pub(super) fn read(wire: &Listener, chain: Option<&FilterChain>) -> Self {
        let last = chain.and_then(|chain| chain.filters.last());
        let config = last.and_then(|filter| match &filter.config_type {
            Some(filter::ConfigType::TypedConfig(config)) => Some(config),
            Some(_) | None => None,
        });

        let http = config.and_then(|config| unpack::<HttpConnectionManager>(config).ok());
        let tcp = config.and_then(|config| unpack::<TcpProxy>(config).ok());
        let (stat_prefix, logs) = match (http, tcp) {
            (Some(http), _) => (http.stat_prefix, http.access_log),
            (None, Some(tcp)) => (tcp.stat_prefix, tcp.access_log),
            (None, None) => Default::default(),
        };

        Self { stat_prefix, logs: AccessLogs::read(&logs), connection_logs: AccessLogs::read(&wire.access_log) }
    }
}
