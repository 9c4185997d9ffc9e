//! Builds the clusters of a proxy: the local application, and the targets of its upstreams.

use std::collections::HashMap;

use weft_mesh::address::Local;
use weft_mesh::endpoints::Endpoints;
use weft_mesh::names;
use weft_mesh::plan::{
    self, AggregateCluster, Cluster as Spec, Collector, CollectorProtocol, ConnectionPool, DnsDiscovery, HealthRequest,
    Limits, LocalApp, LocalAuthorizer, Passthrough, Pings, RetryBudget,
};
use weft_mesh::routing::{Balance, SlowStart};
use weft_mesh::settings::TlsRules;
use weft_model::config_entry::Protocol;
use weft_names::Domains;
use weft_proto::envoy::cluster::circuit_breakers::Thresholds;
use weft_proto::envoy::cluster::circuit_breakers::thresholds;
use weft_proto::envoy::cluster::cluster::{
    ClusterDiscoveryType, CommonLbConfig, CustomClusterType, DiscoveryType, DnsLookupFamily, EdsClusterConfig,
    LbConfig, LbPolicy, LeastRequestLbConfig, RingHashLbConfig, RoundRobinLbConfig, SlowStartConfig,
};
use weft_proto::envoy::cluster::{CircuitBreakers, Cluster, OutlierDetection, UpstreamConnectionOptions};
use weft_proto::envoy::core::health_check::{GrpcHealthCheck, HealthChecker, HttpHealthCheck, TcpHealthCheck};
use weft_proto::envoy::core::{self, HealthCheck, Http2ProtocolOptions, KeepaliveSettings, Metadata, TcpKeepalive};
use weft_proto::envoy::endpoint::{ClusterLoadAssignment, Endpoint, LbEndpoint, LocalityLbEndpoints, lb_endpoint};
use weft_proto::envoy::extension::aggregate_cluster::ClusterConfig;
use weft_proto::envoy::extension::upstream_http::HttpProtocolOptions;
use weft_proto::envoy::extension::upstream_http::http_protocol_options::explicit_http_config::ProtocolConfig;
use weft_proto::envoy::extension::upstream_http::http_protocol_options::{ExplicitHttpConfig, UpstreamProtocolOptions};
use weft_proto::envoy::kind::{CodecClientType, Int64Range, Percent};
use weft_proto::google::protobuf::{Duration, Struct, UInt64Value, Value, value};
use weft_proto::message;
use weft_proto::{Any, PINGS_METADATA, any};
use weft_resilience::wire::{ClusterPolicy, METADATA, METADATA_KEY};

use super::common::{ads, boolean, http1_protocol_options, local_address, millis, uint};
use super::{application, endpoint, marks, tls};
use crate::set::Resource;

/// The connections to the local application. Many applications close connections that were idle for some seconds; a
/// request that is sent at this moment would fail.
const APP_POOL: ConnectionPool = ConnectionPool {
    idle_ms: Some(1000),
    age_ms: None,
    max_requests: None,
    keepalive_time_ms: None,
    keepalive_interval_ms: None,
    keepalive_probes: None,
};

/// The time limit of one of a mesh gateway's attempts to open a TCP connection.
const GATEWAY_CONNECT_TIMEOUT_MS: u64 = 1000;

/// A mesh gateway connects to ejected endpoints only if no other one is left.
const GATEWAY_PANIC_PERCENT: u32 = 1;

/// The cluster for a collector of spans or access logs. Its default limits bound the requests that wait for the collector.
pub(super) fn collector(collector: &Collector) -> Resource {
    let protocol = match collector.protocol {
        CollectorProtocol::Otlp => Protocol::Grpc,
        CollectorProtocol::Zipkin => Protocol::Http,
    };
    let app = LocalApp::at(Local::Tcp { host: collector.address.host.clone(), port: collector.address.port }, protocol);
    Resource::of(&message!(Cluster {
        circuit_breakers: None,
        // A proxy starts without waiting for the collector's name to be resolved.
        wait_for_warm_on_init: Some(boolean(false)),
        typed_extension_protocol_options: protocol_options(protocol, false, &ConnectionPool::default()),
        ..local(&collector.cluster(), &app)
    }))
}

/// The cluster for an authorization service on the machine of the proxy.
pub(super) fn authorizer(spec: &LocalAuthorizer) -> Resource {
    let address = Local::Tcp { host: spec.address.ip().to_string(), port: spec.address.port() };
    let protocol = if spec.is_grpc { Protocol::Grpc } else { Protocol::Http };
    Resource::of(&local(&spec.cluster(), &LocalApp::at(address, protocol)))
}

/// A cluster without TLS whose only endpoint is the address of an application.
pub(super) fn local(name: &str, app: &LocalApp) -> Cluster {
    let discovery = if app.local.is_name() { DiscoveryType::StrictDns } else { DiscoveryType::Static };
    // Envoy's default limits of 1024 connections and requests per cluster are too low for some applications, which have
    // their own limits.
    let thresholds = message!(Thresholds {
        max_connections: Some(uint(app.max_connections.unwrap_or(u32::MAX))),
        max_pending_requests: Some(uint(u32::MAX)),
        max_requests: Some(uint(u32::MAX)),
    });

    let host = message!(Endpoint { address: Some(local_address(&app.local)) });
    let host = message!(LbEndpoint { host_identifier: Some(lb_endpoint::HostIdentifier::Endpoint(host)) });
    let locality = message!(LocalityLbEndpoints { lb_endpoints: vec![host] });

    message!(Cluster {
        name: name.to_owned(),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(discovery.into())),
        dns_lookup_family: DnsLookupFamily::V4Preferred.into(),
        connect_timeout: Some(millis(app.connect_timeout_ms)),
        circuit_breakers: Some(message!(CircuitBreakers { thresholds: vec![thresholds] })),
        load_assignment: Some(message!(ClusterLoadAssignment {
            cluster_name: name.to_owned(),
            endpoints: vec![locality],
        })),
        typed_extension_protocol_options: protocol_options(app.protocol, app.keeps_header_case, &APP_POOL),
    })
}

/// The cluster for a target of an upstream, with endpoints over EDS and mutual TLS.
pub(super) fn target(spec: &Spec, rules: &TlsRules, domains: Domains<'_>) -> Resource {
    without_checks_first(message!(Cluster {
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Eds.into())),
        eds_cluster_config: Some(message!(EdsClusterConfig { eds_config: Some(ads()) })),
        ..verified(spec, rules, domains)
    }))
}

/// A new cluster with health checks answers no requests before the first checks have ended. So proxies get it without
/// them first: while Envoy replaces a cluster, the former version answers.
fn without_checks_first(cluster: Cluster) -> Resource {
    let resource = Resource::of(&cluster);
    if cluster.health_checks.is_empty() {
        return resource;
    }
    resource.after(Resource::of(&message!(Cluster { health_checks: Vec::new(), ..cluster })))
}

/// The active health check of a cluster. An unhealthy endpoint is healthy again after one check that succeeds.
fn health_check(check: &plan::HealthCheck, spec: &Spec) -> HealthCheck {
    let service = spec.id.target.service.as_str();
    let codec = match spec.protocol {
        Protocol::Tcp | Protocol::Http => CodecClientType::Http1,
        Protocol::Http2 | Protocol::Grpc => CodecClientType::Http2,
    };

    let checker = match &check.request {
        HealthRequest::Http(path) => HealthChecker::HttpHealthCheck(message!(HttpHealthCheck {
            host: service.to_owned(),
            path: path.clone(),
            codec_client_type: codec.into(),
            // An instance whose rate limit refuses the check is alive.
            expected_statuses: [200, 429].map(|status| message!(Int64Range { start: status, end: status + 1 })).into(),
            // By default, one response with another status is enough for a failure.
            retriable_statuses: vec![message!(Int64Range { start: 100, end: 600 })],
        })),
        HealthRequest::Grpc(name) => HealthChecker::GrpcHealthCheck(message!(GrpcHealthCheck {
            service_name: name.clone(),
            authority: service.to_owned(),
        })),
        HealthRequest::Connect => HealthChecker::TcpHealthCheck(TcpHealthCheck::default()),
    };

    message!(HealthCheck {
        timeout: Some(millis(check.timeout_ms)),
        interval: Some(millis(check.interval_ms)),
        // By default, Envoy checks once a minute until the first request.
        no_traffic_interval: Some(millis(check.interval_ms)),
        unhealthy_threshold: Some(uint(check.failures)),
        healthy_threshold: Some(uint(1)),
        health_checker: Some(checker),
    })
}

/// The cluster for a target of an upstream with instances whose address is a host name. Envoy resolves the names
/// itself, because endpoints over EDS must be IP addresses.
pub(super) fn target_by_name(spec: &Spec, rules: &TlsRules, domains: Domains<'_>, endpoints: &Endpoints) -> Resource {
    // These host names are no server names.
    let cluster = verified(&Spec { paths: plan::PathSupport::None, ..spec.clone() }, rules, domains);
    let assignment = endpoint::with_names(&spec.id, &cluster.name, endpoints);
    Resource::of(&message!(Cluster {
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::StrictDns.into())),
        dns_lookup_family: DnsLookupFamily::V4Preferred.into(),
        load_assignment: Some(assignment),
        ..cluster
    }))
}

/// The cluster for connections that a transparent proxy does not balance. The address of an instance leads to its sidecar,
/// because the kernel redirects connections there, too.
pub(super) fn passthrough(to: &Passthrough, rules: &TlsRules, domains: Domains<'_>) -> Resource {
    let name = names::passthrough(to, domains.current);
    let mut cluster = message!(Cluster {
        connect_timeout: Some(millis(5000)),
        circuit_breakers: Some(circuit_breakers(&Limits::default(), RetryBudget::default())),
        // The application's own keep-alive ends at the proxy, so a firewall would forget its idle connections.
        upstream_connection_options: Some(connection_options(&ConnectionPool::default())),
        name: name.clone(),
    });

    if let Passthrough::Bound(source, unbound) = to {
        cluster.upstream_bind_config = Some(application::bound(*source, &[]));
        cluster.alt_stat_name = names::passthrough(unbound, domains.current);
    }

    // Choose the endpoint: the address that the application has called, a fixed one, or none.
    let to = to.unbound();
    match to {
        Passthrough::Anywhere | Passthrough::Instance(_) => {
            cluster.cluster_discovery_type = Some(ClusterDiscoveryType::Type(DiscoveryType::OriginalDst.into()));
            cluster.lb_policy = LbPolicy::ClusterProvided.into();
        }
        Passthrough::Sidecar(_, address) => cluster.load_assignment = Some(endpoint::single(&name, *address)),
        Passthrough::Requests(to) => {
            let pool = ConnectionPool::default();
            cluster.load_assignment = Some(endpoint::single(&name, to.listener));
            cluster.typed_extension_protocol_options = protocol_options(to.protocol, to.keeps_header_case, &pool);
        }
        Passthrough::Loopback(port) => {
            cluster.load_assignment = Some(endpoint::single(&name, ([127, 0, 0, 1], *port).into()));
        }
        // A cluster without endpoints closes its connections.
        Passthrough::Nowhere | Passthrough::Bound(..) => {
            cluster.load_assignment = Some(message!(ClusterLoadAssignment { cluster_name: name }));
        }
    }

    // Only connections to instances of the mesh use mutual TLS.
    let (target, protocol) = match to {
        Passthrough::Instance(target) | Passthrough::Sidecar(target, _) => (target, Protocol::Tcp),
        Passthrough::Requests(to) => (&to.target, to.protocol),
        Passthrough::Anywhere | Passthrough::Loopback(_) | Passthrough::Nowhere | Passthrough::Bound(..) => {
            return Resource::of(&cluster);
        }
    };
    let identities = tls::identities(target, domains);
    // The called address selects the port.
    let mut service = target.clone();
    service.port.clear();
    cluster.transport_socket = Some(tls::upstream(rules, protocol, &service.sni(domains.current), &identities));
    Resource::of(&cluster)
}

/// The type of a gateway's cluster that resolves host names. Envoy rejects `LOGICAL_DNS` with several endpoints.
pub(super) fn by_name(dns: DnsDiscovery, endpoints: &Endpoints) -> DiscoveryType {
    match dns {
        DnsDiscovery::Logical if endpoints.list.len() + endpoints.names.len() == 1 => DiscoveryType::LogicalDns,
        DnsDiscovery::Logical | DnsDiscovery::Strict => DiscoveryType::StrictDns,
    }
}

/// A cluster of a mesh gateway, without TLS. It resolves the host names among its `own` endpoints; without these, its
/// endpoints come over EDS.
pub(super) fn plain(name: &str, discovery: DiscoveryType, own: Option<ClusterLoadAssignment>) -> Cluster {
    // Envoy counts connections that are being opened as waiting requests.
    let limits = Limits { max_pending_requests: Some(u32::MAX), ..Limits::default() };
    message!(Cluster {
        name: name.to_owned(),
        alt_stat_name: format!("{name}."),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(discovery.into())),
        eds_cluster_config: own.is_none().then(|| message!(EdsClusterConfig { eds_config: Some(ads()) })),
        dns_lookup_family: DnsLookupFamily::V4Preferred.into(),
        load_assignment: own,
        connect_timeout: Some(millis(GATEWAY_CONNECT_TIMEOUT_MS)),
        circuit_breakers: Some(circuit_breakers(&limits, RetryBudget::default())),
        outlier_detection: Some(outlier_detection(&plan::OutlierDetection::default())),
        common_lb_config: Some(common_lb_config(GATEWAY_PANIC_PERCENT)),
        upstream_connection_options: Some(connection_options(&ConnectionPool::default())),
    })
}

/// The cluster of a target with failover targets, over their clusters.
pub(super) fn aggregate(spec: &AggregateCluster, trust_domain: &str) -> Resource {
    let name = spec.id.name(trust_domain);
    Resource::of(&message!(Cluster {
        alt_stat_name: format!("{name}."),
        cluster_discovery_type: Some(aggregate_of(
            spec.members.iter().map(|member| member.name(trust_domain)).collect(),
        )),
        lb_policy: LbPolicy::ClusterProvided.into(),
        // Envoy counts the retries of requests here, and all else at the members.
        circuit_breakers: Some(circuit_breakers(&Limits::default(), spec.retry_budget)),
        // Envoy requires a timeout here, but those of the members apply.
        connect_timeout: Some(millis(5000)),
        name,
    }))
}

pub(super) fn aggregate_of(clusters: Vec<String>) -> ClusterDiscoveryType {
    let members = message!(ClusterConfig { clusters });
    let kind =
        message!(CustomClusterType { name: "envoy.clusters.aggregate".to_owned(), typed_config: Some(any(&members)) });
    ClusterDiscoveryType::ClusterType(kind)
}

/// The cluster of a target without its endpoints: load balancing, limits, health checks and, unless the target has no
/// sidecar, mutual TLS that verifies its identity.
fn verified(spec: &Spec, rules: &TlsRules, domains: Domains<'_>) -> Cluster {
    let name = spec.id.name(domains.current);
    let target = &spec.id.target;

    // Backends without a sidecar are called without TLS.
    let transport_socket = if target.is_plain() { None } else { Some(tls::to_target(rules, spec, domains)) };

    // HTTP/2 clusters have their pings in the protocol options instead.
    let metadata = match spec.protocol {
        Protocol::Tcp | Protocol::Http => spec.pings.map(built_in_proxy_pings),
        Protocol::Http2 | Protocol::Grpc => None,
    };

    let (lb_policy, lb_config) = balancer(spec.balance);
    let only_connects = spec.health_check.as_ref().is_some_and(|check| check.request == HealthRequest::Connect);
    message!(Cluster {
        alt_stat_name: format!("{name}."),
        connect_timeout: Some(millis(spec.connect_timeout_ms)),
        lb_policy: lb_policy.into(),
        lb_config,
        circuit_breakers: Some(circuit_breakers(&spec.limits, spec.retry_budget)),
        outlier_detection: Some(message!(OutlierDetection {
            // By default, a successful check ends an ejection. But a sidecar accepts connections while its service fails.
            successful_active_health_check_uneject_host: only_connects.then(|| boolean(false)),
            ..outlier_detection(&spec.outliers)
        })),
        // By default, Envoy keeps calling an endpoint that was removed from the cluster while it passes its checks.
        ignore_health_on_host_removal: spec.health_check.is_some(),
        health_checks: spec.health_check.iter().map(|check| health_check(check, spec)).collect(),
        common_lb_config: Some(common_lb_config(spec.panic_percent)),
        upstream_connection_options: Some(connection_options(&spec.pool)),
        typed_extension_protocol_options: http_options(
            spec.protocol,
            spec.keeps_header_case,
            &spec.pool,
            spec.pings,
            spec.outliers.ignores_shed,
        ),
        metadata: with_policy(metadata, spec.resilience.as_ref()),
        transport_socket,
        name,
    })
}

/// Adds a cluster's policy to its metadata, where the built-in proxy and Envoy's advisor read it.
pub(super) fn with_policy(mut metadata: Option<Metadata>, policy: Option<&ClusterPolicy>) -> Option<Metadata> {
    if let Some(policy) = policy {
        let json =
            message!(Value { kind: Some(value::Kind::StringValue(weft_codec::json::value(policy).to_string())) });
        let fields = [(METADATA_KEY.to_owned(), json)].into();
        metadata.get_or_insert_default().filter_metadata.insert(METADATA.to_owned(), message!(Struct { fields }));
    }
    metadata
}

fn common_lb_config(panic_percent: u32) -> CommonLbConfig {
    message!(CommonLbConfig {
        healthy_panic_threshold: Some(message!(Percent { value: panic_percent.into() })),
        // Without this, Envoy merges the changes of one second, and calls an ejected endpoint meanwhile.
        update_merge_window: Some(Duration::default()),
    })
}

fn connection_options(pool: &ConnectionPool) -> UpstreamConnectionOptions {
    message!(UpstreamConnectionOptions { tcp_keepalive: Some(keepalive(pool)) })
}

/// Envoy's load balancing policy, with its configuration if it needs one.
pub(super) fn balancer(balance: Balance) -> (LbPolicy, Option<LbConfig>) {
    let size = |value| message!(UInt64Value { value });

    match balance {
        Balance::LeastRequest { choices, slow_start } => {
            let config = message!(LeastRequestLbConfig {
                choice_count: Some(uint(choices.unwrap_or(Balance::CHOICES))),
                slow_start_config: slow_start.map(self::slow_start),
            });
            (LbPolicy::LeastRequest, Some(LbConfig::LeastRequestLbConfig(config)))
        }
        Balance::RoundRobin { slow_start } => {
            let slow_start_config = slow_start.map(self::slow_start);
            let config = slow_start_config.is_some().then_some(message!(RoundRobinLbConfig { slow_start_config }));
            (LbPolicy::RoundRobin, config.map(LbConfig::RoundRobinLbConfig))
        }
        Balance::Random => (LbPolicy::Random, None),
        Balance::RingHash { min_size, max_size } => {
            let config = message!(RingHashLbConfig {
                minimum_ring_size: min_size.map(size),
                maximum_ring_size: max_size.map(size),
            });
            (LbPolicy::RingHash, Some(LbConfig::RingHashLbConfig(config)))
        }
        Balance::Maglev => (LbPolicy::Maglev, None),
    }
}

/// Detects by default within 90 seconds that the machine of an endpoint is gone.
pub(super) fn keepalive(pool: &ConnectionPool) -> TcpKeepalive {
    // Envoy counts in whole seconds.
    let seconds = |ms: u64| u32::try_from(ms.div_ceil(1000)).unwrap_or(u32::MAX);
    message!(TcpKeepalive {
        keepalive_time: Some(uint(pool.keepalive_time_ms.map_or(60, seconds))),
        keepalive_interval: Some(uint(pool.keepalive_interval_ms.map_or(10, seconds))),
        keepalive_probes: Some(uint(pool.keepalive_probes.unwrap_or(3))),
    })
}

fn slow_start(settings: SlowStart) -> SlowStartConfig {
    message!(SlowStartConfig {
        slow_start_window: Some(millis(settings.window_ms)),
        min_weight_percent: Some(percent(settings.min_share)),
        aggression: None,
    })
}

/// Converts hundredths of a percent.
fn percent(share: u32) -> Percent {
    message!(Percent { value: f64::from(share) / 100.0 })
}

/// Only the number of waiting requests has a default limit. Envoy's default of 1024 active requests would refuse the
/// requests of a slow but healthy service.
pub(super) fn circuit_breakers(limits: &Limits, retries: RetryBudget) -> CircuitBreakers {
    let thresholds = message!(Thresholds {
        max_connections: Some(uint(limits.max_connections.unwrap_or(u32::MAX))),
        max_pending_requests: limits.max_pending_requests.map(uint),
        max_requests: Some(uint(limits.max_concurrent_requests.unwrap_or(u32::MAX))),
        retry_budget: Some(message!(thresholds::RetryBudget {
            budget_percent: Some(percent(retries.share.unwrap_or(2000))),
            min_retry_concurrency: Some(uint(retries.min_retries.unwrap_or(10))),
        })),
    });
    message!(CircuitBreakers { thresholds: vec![thresholds] })
}

/// By default, all endpoints may be ejected: if too few are left, requests go to all of them.
pub(super) fn outlier_detection(outliers: &plan::OutlierDetection) -> OutlierDetection {
    message!(OutlierDetection {
        interval: outliers.interval_ms.map(millis),
        consecutive_5xx: outliers.max_failures.map(uint),
        enforcing_consecutive_5xx: outliers.enforcing_percent.map(uint),
        max_ejection_percent: Some(uint(outliers.max_ejection_percent.unwrap_or(100))),
        base_ejection_time: outliers.base_ejection_ms.map(millis),
        max_ejection_time: outliers.max_ejection_ms.map(millis),
        consecutive_gateway_failure: outliers.gateway_failures.map(uint),
        enforcing_consecutive_gateway_failure: outliers.gateway_failures.map(|_| uint(100)),
        failure_percentage_threshold: outliers.failure_percent.map(uint),
        enforcing_failure_percentage: outliers.failure_percent.map(|_| uint(100)),
    })
}

pub(super) fn protocol_options(
    protocol: Protocol,
    keeps_header_case: bool,
    pool: &ConnectionPool,
) -> HashMap<String, Any> {
    http_options(protocol, keeps_header_case, pool, None, false)
}

/// The pings of a cluster without HTTP/2 options. The built-in proxy also uses HTTP/2 for such a cluster if the endpoint
/// offers it. Envoy ignores this metadata.
fn built_in_proxy_pings(pings: Pings) -> Metadata {
    let number = |ms: u64| {
        message!(Value { kind: Some(value::Kind::NumberValue(u32::try_from(ms).unwrap_or(u32::MAX).into())) })
    };
    let fields = [("interval_ms", pings.interval_ms), ("timeout_ms", pings.timeout_ms)];
    let fields = fields.into_iter().map(|(name, ms)| (name.to_owned(), number(ms))).collect();
    message!(Metadata { filter_metadata: [(PINGS_METADATA.to_owned(), message!(Struct { fields }))].into() })
}

/// The HTTP options of a cluster: its HTTP version, the limits of its connections, and HTTP/2 pings. Empty for TCP.
fn http_options(
    protocol: Protocol,
    keeps_header_case: bool,
    pool: &ConnectionPool,
    pings: Option<Pings>,
    ignores_shed: bool,
) -> HashMap<String, Any> {
    let config = match protocol {
        Protocol::Tcp => return HashMap::new(),
        Protocol::Http => ProtocolConfig::HttpProtocolOptions(http1_protocol_options(keeps_header_case)),
        Protocol::Http2 | Protocol::Grpc => ProtocolConfig::Http2ProtocolOptions(message!(Http2ProtocolOptions {
            connection_keepalive: pings.map(|pings| message!(KeepaliveSettings {
                interval: Some(millis(pings.interval_ms)),
                timeout: Some(millis(pings.timeout_ms)),
            })),
        })),
    };

    let common = message!(core::HttpProtocolOptions {
        idle_timeout: pool.idle_ms.map(millis),
        max_connection_duration: pool.age_ms.map(millis),
        max_requests_per_connection: pool.max_requests.map(uint),
    });

    let options = message!(HttpProtocolOptions {
        common_http_protocol_options: Some(common).filter(|common| *common != core::HttpProtocolOptions::default()),
        upstream_protocol_options: Some(UpstreamProtocolOptions::ExplicitHttpConfig(message!(ExplicitHttpConfig {
            protocol_config: Some(config),
        }))),
        outlier_detection: ignores_shed.then(marks::errors_without_shed),
    });
    HashMap::from([("envoy.extensions.upstreams.http.v3.HttpProtocolOptions".to_owned(), any(&options))])
}
