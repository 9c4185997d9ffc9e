//! A cluster: where its endpoints come from, and how requests and connections are distributed to them.

mod application;
mod connections;
mod health_check;
mod limits;
mod outliers;
mod policy;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use weft_proto::envoy::cluster::Cluster as Wire;
use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, CommonLbConfig, CustomClusterType, DiscoveryType};
use weft_proto::envoy::core::http1_protocol_options::header_key_format::HeaderFormat;
use weft_proto::envoy::core::proxy_protocol_config::Version;
use weft_proto::envoy::extension::aggregate_cluster::ClusterConfig;
use weft_proto::envoy::extension::upstream_http::HttpProtocolOptions;
use weft_proto::envoy::extension::upstream_http::http_protocol_options::UpstreamProtocolOptions;
use weft_proto::envoy::extension::upstream_http::http_protocol_options::explicit_http_config::ProtocolConfig;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::message;
use weft_resilience::wire::{ClusterPolicy, METADATA, METADATA_KEY};

use super::Endpoints;
use crate::decode::refuse::{only, refuse};
use crate::decode::{Fault, duration, unpack};
use crate::tls::{ExternalTls, TlsSettings, Transport};

pub(crate) use application::Source;
pub(crate) use connections::{ConnectionSettings, Keepalive};
pub(crate) use health_check::{HealthCheck, HealthRequest};
pub(crate) use limits::Limits;
#[cfg(test)]
pub(crate) use limits::RetryLimit;
pub(crate) use outliers::{Outliers, Rate};
pub(crate) use policy::Policy;

const PROTOCOL_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The default panic threshold, as in Envoy.
const PANIC_PERCENT: f64 = 50.0;

/// The protocol on connections to the endpoints of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Tcp,
    Http1,
    Http2,
}

/// Where the endpoints of a cluster come from.
#[derive(Clone, Debug)]
pub(crate) enum Discovery {
    /// The endpoints are a resource of their own, with the name of the cluster.
    Eds,
    /// The endpoints are a part of the cluster.
    Inline(Arc<Endpoints>),
    /// An aggregate cluster has no endpoints, but members: other clusters by name, in order of preference.
    Aggregate(Vec<String>),
    /// Each connection goes to the address that its client has called.
    Called,
}

#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    /// The protocol of the endpoints. An aggregate cluster has the protocol of its members instead.
    pub(crate) protocol: Protocol,
    pub(crate) discovery: Discovery,
    pub(crate) policy: Policy,
    /// If fewer than this percentage of the endpoints are healthy, requests go to all endpoints.
    pub(crate) panic_percent: u32,
    pub(crate) connect_timeout: Duration,
    pub(crate) connections: ConnectionSettings,
    pub(crate) transport: Option<Transport>,
    pub(crate) external_tls: Option<Arc<ExternalTls>>,
    /// Whether each address of a host name is an endpoint. Otherwise the name is resolved for each new connection.
    pub(crate) uses_all_addresses: bool,
    pub(crate) limits: Limits,
    pub(crate) outliers: Option<Outliers>,
    pub(crate) resilience: ClusterPolicy,
    pub(crate) health_check: Option<HealthCheck>,
    /// Whether the names of headers keep their upper and lower case. HTTP/2 has only lower case.
    pub(crate) keeps_header_case: bool,
    pub(crate) source: Source,
    /// The version of the PROXY protocol with whose header each connection begins.
    pub(crate) proxy_header: Option<Version>,
}

impl Cluster {
    /// Converts Envoy's `Cluster` message. A field that this proxy neither reads nor knows as harmless is an error.
    pub(crate) fn read(wire: &Wire) -> Result<Self, Fault> {
        only!(
            wire,
            reads [
                name, cluster_discovery_type, eds_cluster_config, load_assignment, lb_policy, lb_config,
                common_lb_config, connect_timeout, circuit_breakers, outlier_detection, health_checks,
                transport_socket, typed_extension_protocol_options, upstream_connection_options, metadata
            ],
            ignores [
                alt_stat_name, stats_matcher, track_cluster_stats, track_timeout_budgets, lrs_server,
                lrs_report_endpoint_metrics, per_connection_buffer_limit_bytes, preconnect_policy, cleanup_interval,
                wait_for_warm_on_init, ignore_health_on_host_removal, close_connections_on_host_health_failure,
                dns_lookup_family, dns_refresh_rate, dns_failure_refresh_rate, dns_jitter, respect_dns_ttl,
                use_tcp_for_dns_lookups, dns_resolvers, dns_resolution_config, typed_dns_resolver_config
            ]
        );

        let discovery = Discovery::read(wire)?;
        let policy = match discovery {
            // The policy is not read: the members of an aggregate cluster have their own, and `Called` sends each
            // connection to its original destination.
            Discovery::Aggregate(_) | Discovery::Called => Policy::Random,
            Discovery::Eds | Discovery::Inline(_) => Policy::read(wire)?,
        };
        let http = wire.typed_extension_protocol_options.get(PROTOCOL_OPTIONS);
        let http: Option<HttpProtocolOptions> = http.map(unpack).transpose()?;

        // The transport socket is either the PROXY protocol or TLS.
        let proxy_header = application::proxy_header(wire.transport_socket.as_ref())?;
        let tls_socket = if proxy_header.is_none() { wire.transport_socket.as_ref() } else { None };
        let tls = TlsSettings::upstream(tls_socket)?;

        let (protocol, keeps_header_case) = match &http {
            Some(options) => protocol(options)?,
            None => (Protocol::Tcp, false),
        };
        let strict_dns = ClusterDiscoveryType::Type(DiscoveryType::StrictDns.into());

        Ok(Self {
            name: wire.name.clone(),
            protocol,
            keeps_header_case,
            source: Source::read(wire),
            proxy_header,
            discovery,
            policy,
            panic_percent: panic_percent(wire.common_lb_config.as_ref())?,
            connect_timeout: wire.connect_timeout.map_or(CONNECT_TIMEOUT, duration),
            connections: ConnectionSettings::read(wire, http.as_ref())?,
            transport: tls.mesh,
            external_tls: tls.external,
            uses_all_addresses: wire.cluster_discovery_type == Some(strict_dns),
            limits: Limits::read(wire.circuit_breakers.as_ref())?,
            outliers: wire.outlier_detection.as_ref().map(Outliers::read).transpose()?,
            resilience: resilience(wire).unwrap_or_default(),
            health_check: HealthCheck::read(&wire.health_checks)?,
        })
    }

    /// The cluster in the place of one that this proxy has rejected. It has no endpoints, and suits HTTP and TCP listeners.
    pub(super) fn rejected(name: &str) -> Result<Self, Fault> {
        let empty = message!(Wire { name: name.to_owned(), load_assignment: Some(Default::default()) });
        Ok(Self { protocol: Protocol::Http1, ..Self::read(&empty)? })
    }

    /// Whether a connection depends on the addresses of a client, so that it cannot serve others.
    pub(crate) const fn shows_clients(&self) -> bool {
        matches!(self.source, Source::Caller | Source::CallerToCalledPort | Source::ProxyToCalled)
            || self.proxy_header.is_some()
    }

    /// The value with which the sidecars of the called service mark undelivered and shed requests.
    #[inline]
    pub(crate) fn expected_mark(&self) -> Option<[u8; 8]> {
        if self.resilience.is_inbound { None } else { self.resilience.mark.as_bytes().try_into().ok() }
    }

    /// The endpoints that are a part of the cluster itself.
    pub(crate) const fn inline_endpoints(&self) -> Option<&Arc<Endpoints>> {
        match &self.discovery {
            Discovery::Inline(endpoints) => Some(endpoints),
            Discovery::Eds | Discovery::Aggregate(_) | Discovery::Called => None,
        }
    }

    /// Whether `names` holds this cluster or a member of this aggregate cluster.
    pub(crate) fn is_among(&self, names: &BTreeSet<String>) -> bool {
        let members = match &self.discovery {
            Discovery::Aggregate(members) => members.as_slice(),
            Discovery::Eds | Discovery::Inline(_) | Discovery::Called => &[],
        };
        names.contains(&self.name) || members.iter().any(|member| names.contains(member))
    }
}

impl Discovery {
    fn read(wire: &Wire) -> Result<Self, Fault> {
        let kind = match &wire.cluster_discovery_type {
            Some(ClusterDiscoveryType::ClusterType(custom)) => return Self::aggregate(custom),
            Some(ClusterDiscoveryType::Type(kind)) => DiscoveryType::try_from(*kind),
            Some(_) => return Err("this cluster type is not supported".to_owned()),
            None => Ok(DiscoveryType::Static),
        };

        match kind {
            Ok(DiscoveryType::Eds) => {
                let service = wire.eds_cluster_config.as_ref().map_or("", |config| &config.service_name);
                if !service.is_empty() && *service != wire.name {
                    return Err("a service_name other than the name of the cluster is not supported".to_owned());
                }
                Ok(Self::Eds)
            }
            Ok(DiscoveryType::Static | DiscoveryType::StrictDns | DiscoveryType::LogicalDns) => {
                let endpoints = Endpoints::read(wire.load_assignment.as_ref().ok_or("there is no load_assignment")?)?;
                Ok(Self::Inline(Arc::new(endpoints)))
            }
            Ok(DiscoveryType::OriginalDst) => Ok(Self::Called),
            Ok(_) | Err(_) => Err("the cluster type is unknown".to_owned()),
        }
    }

    fn aggregate(custom: &CustomClusterType) -> Result<Self, Fault> {
        let config = custom.typed_config.as_ref();
        let config = config.ok_or_else(|| format!("the cluster type {} has no typed_config", custom.name))?;
        Ok(Self::Aggregate(unpack::<ClusterConfig>(config)?.clusters))
    }
}

/// The policy in the cluster's metadata. It restricts no call, so one that a later version has written may be ignored.
fn resilience(wire: &Wire) -> Option<ClusterPolicy> {
    let value = wire.metadata.as_ref()?.filter_metadata.get(METADATA)?.fields.get(METADATA_KEY)?;
    let Some(Kind::StringValue(json)) = &value.kind else { return None };
    serde_json::from_str(json).ok()
}

fn panic_percent(wire: Option<&CommonLbConfig>) -> Result<u32, Fault> {
    let Some(wire) = wire else { return Ok(PANIC_PERCENT as u32) };
    refuse!(wire, close_connections_on_host_set_change, consistent_hashing_lb_config, locality_config_specifier,);
    let threshold = wire.healthy_panic_threshold.map_or(PANIC_PERCENT, |percent| percent.value);
    Ok(threshold.clamp(0.0, 100.0).round() as u32)
}

/// The protocol of a cluster, and whether the names of headers keep their upper and lower case.
fn protocol(options: &HttpProtocolOptions) -> Result<(Protocol, bool), Fault> {
    let Some(UpstreamProtocolOptions::ExplicitHttpConfig(explicit)) = &options.upstream_protocol_options else {
        return Err("the cluster needs an explicit_http_config".to_owned());
    };
    match &explicit.protocol_config {
        Some(ProtocolConfig::HttpProtocolOptions(options)) => {
            let format = options.header_key_format.as_ref().and_then(|format| format.header_format.as_ref());
            match format {
                None => Ok((Protocol::Http1, false)),
                // The only stateful formatter of Envoy keeps the case.
                Some(HeaderFormat::StatefulFormatter(_)) => Ok((Protocol::Http1, true)),
                Some(HeaderFormat::ProperCaseWords(_)) => Err("proper_case_words is not supported".to_owned()),
                Some(_) => Err("this header_key_format is not supported".to_owned()),
            }
        }
        Some(ProtocolConfig::Http2ProtocolOptions(options)) => {
            refuse!(options, max_concurrent_streams, max_header_field_size_kb);
            Ok((Protocol::Http2, false))
        }
        Some(_) | None => Err("HTTP/3 is not supported".to_owned()),
    }
}

#[cfg(test)]
mod tests;
