//! Envoy's bootstrap configuration: node identity, control plane address and statistics. ADS delivers everything else.
//!
//! ```text
//! Proxy (from the agent) + EnvoySettings (flags) -> Options (its envoy_* keys) -> build -> JSON
//! ```

mod advisor;
mod edges;
mod endpoint;
mod essential_stats;
mod options;
mod static_listener;
mod stats;
mod transport;

use std::net::SocketAddr;
use std::path::PathBuf;

use rustix::net::{AddressFamily, SocketType};
use serde_json::{Map, Value, json};
use weft_client::Address;
use weft_client::env::Env;
use weft_model::envoy::{EnvoyVersion, LISTENER_FORM};
use weft_model::secret::Secret;
use weft_names::namespace;

pub use options::ConfigError;
use options::Options;

/// The registered proxy that Envoy runs as.
#[derive(Clone, Debug)]
pub struct Proxy {
    /// The proxy's service ID, by which the control plane identifies it.
    pub id: String,
    /// The name of the service that the proxy serves.
    pub service: String,
    /// The node that the proxy is registered on.
    pub node: String,
    pub datacenter: String,
    /// `Proxy.Config` of the registration, merged over `Config` of the proxy-defaults.
    pub config: Map<String, Value>,
}

/// The bootstrap settings of an Envoy from the command line.
#[derive(Clone, Debug)]
pub struct EnvoySettings {
    pub version: EnvoyVersion,
    pub admin: SocketAddr,
    pub admin_access_log: String,
    /// The gRPC addresses of the control plane's servers. Envoy can use any of them.
    pub control_plane: Vec<Address>,
    /// The Unix socket through which Envoy gets its xDS resources, if it does not ask the control plane itself.
    pub relay: Option<PathBuf>,
    /// The Unix socket of Envoy's advisor, if it has one.
    pub advisor: Option<PathBuf>,
    pub tls: ControlPlaneTls,
    pub token: Secret,
    /// The result of [`kernel_lacks_ipv6`].
    pub lacks_ipv6: bool,
}

/// The settings for TLS connections from Envoy to the control plane.
#[derive(Clone, Debug, Default)]
pub struct ControlPlaneTls {
    /// The CA certificates that verify the control plane's certificate, in PEM.
    pub ca_certificates: String,
    /// The files of Envoy's client certificate and of its private key.
    pub client_certificate: Option<(PathBuf, PathBuf)>,
    /// The expected name in the control plane's certificate; `None` means the host of its address.
    pub server_name: Option<String>,
}

pub(crate) const AGENT_CLUSTER: &str = "local_agent";
pub(crate) const RELAY_CLUSTER: &str = "local_agent_relay";

/// The runtime guard with which Envoy ends internal connections with a reset, and the first version that has it. Earlier
/// versions log an error with a stack trace if it is set.
const RESET_GUARD: &str = "envoy.reloadable_features.enable_send_rst_on_user_space_socket";
const RESET_GUARD_SINCE: EnvoyVersion = EnvoyVersion { major: 1, minor: 40 };

/// Builds Envoy's bootstrap configuration.
///
/// # Errors
/// Names the key of the proxy's config that is invalid or not supported.
pub fn build(proxy: &Proxy, settings: &EnvoySettings, env: &Env) -> Result<Value, ConfigError> {
    let options = Options::read(&proxy.config, env)?;

    let mut bootstrap = json!({
        "admin": admin(settings),
        "node": node(proxy, settings),
        "static_resources": static_resources(settings, &options),
        "stats_config": options.stats_config.clone().unwrap_or_else(|| stats::config(proxy, &options)),
        "dynamic_resources": dynamic_resources(settings),
        "layered_runtime": layered_runtime(settings.version),
    });

    if settings.advisor.is_some() {
        advisor::add_streams(&mut bootstrap);
    }
    if settings.lacks_ipv6 {
        bootstrap["node"]["client_features"] = json!([weft_mesh::plan::without_ipv6::FEATURE]);
    }

    let has_default_stats = !options.keeps_all_stats && options.stats_config.is_none();
    if has_default_stats {
        bootstrap["deferred_stat_options"] = json!({ "enable_deferred_creation_stats": true });
    }

    // Besides the user's sinks, there is always one that reports calls to the control plane.
    let mut sinks = options.stats_sinks;
    sinks.push(edges::sink(proxy, settings.token.reveal(), options.report_interval_ms));
    bootstrap["stats_sinks"] = Value::Array(sinks);

    // A transparent proxy passes its first connections to an address through an internal listener.
    bootstrap["bootstrap_extensions"] = json!([{
        "name": "envoy.bootstrap.internal_listener",
        "typed_config": { "@type": "type.googleapis.com/envoy.extensions.bootstrap.internal_listener.v3.InternalListener" },
    }]);

    if let Some(interval) = options.stats_flush_interval {
        bootstrap["stats_flush_interval"] = json!(interval);
    }
    if let Some(tracing) = options.tracing {
        bootstrap["tracing"] = tracing;
    }
    Ok(bootstrap)
}

/// Whether this machine refuses IPv6 sockets, which is how Envoy decides too.
pub fn kernel_lacks_ipv6() -> bool {
    rustix::net::socket(AddressFamily::INET6, SocketType::STREAM, None).is_err()
}

fn admin(settings: &EnvoySettings) -> Value {
    json!({
        "access_log": [{
            "name": "envoy.access_loggers.file",
            "typed_config": {
                "@type": "type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog",
                "path": settings.admin_access_log,
            },
        }],
        "address": endpoint::socket(settings.admin),
    })
}

/// Envoy's runtime settings: a fixed layer, and above it one from the control plane.
fn layered_runtime(version: EnvoyVersion) -> Value {
    let mut fixed = Map::new();
    if version >= RESET_GUARD_SINCE {
        // The reset would discard the response to `Connection: close`.
        fixed.insert(RESET_GUARD.to_owned(), json!(false));
    }
    // Intentions compile to regular expressions that exceed Envoy's default program size.
    fixed.insert("re2.max_program_size.error_level".to_owned(), json!(1_048_576));

    json!({
        "layers": [{
            "name": "base",
            "static_layer": fixed,
        }, {
            "name": "weft",
            "rtds_layer": {
                "name": "weft",
                // The timeout is short because agents of version 0.1.0 never send this layer.
                "rtds_config": { "ads": {}, "resource_api_version": "V3", "initial_fetch_timeout": "1s" },
            },
        }],
    })
}

/// Whether the servers may choose the report interval of an Envoy with this config. All statistics sinks of an Envoy share
/// one interval, so they may not if the user has configured a sink.
pub fn takes_chosen_interval(config: &Map<String, Value>) -> bool {
    weft_mesh::report_interval::in_config(config).is_none() && !options::sets_flushes(config)
}

impl Proxy {
    /// The namespace of the proxy's registration.
    pub fn namespace(&self) -> &str {
        let (service_namespace, _) = namespace::split(&self.service);
        let (id_namespace, _) = namespace::split(&self.id);
        if id_namespace == service_namespace { service_namespace } else { namespace::DEFAULT }
    }
}

fn node(proxy: &Proxy, settings: &EnvoySettings) -> Value {
    json!({
        "id": proxy.id,
        "cluster": proxy.service,
        "metadata": {
            "namespace": proxy.namespace(),
            "partition": weft_names::PARTITION,
            "node_name": proxy.node,
            LISTENER_FORM: listener_form(settings),
            weft_names::on_demand::METADATA: "",
        },
    })
}

/// The number of the [form](weft_mesh::plan::ListenerForm) that Envoy's listeners keep for as long as it runs.
fn listener_form(settings: &EnvoySettings) -> u32 {
    if settings.advisor.is_some() { 8 } else { 7 }
}

/// The clusters and listeners that do not come over xDS: those for the control plane and for exposed admin pages, and the
/// user's own.
fn static_resources(settings: &EnvoySettings, options: &Options) -> Value {
    let mut clusters = vec![control_plane_cluster(settings)];
    if let Some(socket) = &settings.relay {
        clusters.push(endpoint::http2_cluster(RELAY_CLUSTER, &[Address::Unix(socket.clone())]));
    }
    if !options.exposed_pages.is_empty() {
        clusters.push(static_listener::admin_cluster(settings.admin));
    }
    clusters.extend_from_slice(&options.clusters);
    clusters.extend(settings.advisor.as_deref().map(advisor::cluster));

    let mut listeners: Vec<_> = options.exposed_pages.iter().map(static_listener::listener).collect();
    listeners.extend_from_slice(&options.listeners);

    if listeners.is_empty() {
        return json!({ "clusters": clusters });
    }
    json!({ "clusters": clusters, "listeners": listeners })
}

fn control_plane_cluster(settings: &EnvoySettings) -> Value {
    let mut cluster = endpoint::http2_cluster(AGENT_CLUSTER, &settings.control_plane);
    endpoint::add_token(&mut cluster, settings.token.reveal());
    if settings.control_plane.iter().any(Address::is_secure) {
        cluster["transport_socket"] = transport::socket(&settings.control_plane, &settings.tls);
    }
    cluster
}

/// Makes Envoy fetch its listeners and clusters over one incremental ADS stream, from the relay if there is one.
fn dynamic_resources(settings: &EnvoySettings) -> Value {
    let mut agent = agent_service(settings.token.reveal());
    if settings.relay.is_some() {
        agent["envoy_grpc"]["cluster_name"] = json!(RELAY_CLUSTER);
    }
    // By default, Envoy waits up to 30 seconds between attempts, and keeps its old intentions that long after an outage.
    agent["envoy_grpc"]["retry_policy"] = json!({"retry_back_off": {"base_interval": "0.5s", "max_interval": "5s"}});

    // Envoy waits without a timeout for its first listeners and clusters, because it serves nothing without them.
    let over_ads = json!({ "ads": {}, "resource_api_version": "V3", "initial_fetch_timeout": "0s" });
    json!({
        "lds_config": over_ads,
        "cds_config": over_ads,
        "ads_config": {
            "api_type": "DELTA_GRPC",
            // The node lists Envoy's extensions in 60 KB, which each acknowledgement would repeat.
            "set_node_on_first_message_only": true,
            "transport_api_version": "V3",
            "grpc_services": [agent],
        },
    })
}

/// Envoy's JSON for a gRPC service of the control plane.
fn agent_service(token: &str) -> Value {
    json!({
        "initial_metadata": [{ "key": "x-consul-token", "value": token }],
        "envoy_grpc": { "cluster_name": AGENT_CLUSTER },
    })
}

#[cfg(test)]
mod tests;
