//! DNS settings. The fields are those of Consul's `dns_config`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use hickory_proto::rr::Name;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use weft_model::NodeName;

/// DNS settings. Client agents serialize them for the servers that answer their requests. The recursors are left out,
/// because agents ask them directly.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The DNS domain whose names weft answers, like `consul.`.
    #[serde(serialize_with = "write_name", deserialize_with = "read_name")]
    pub domain: Name,
    /// A second domain whose names weft answers.
    #[serde(serialize_with = "write_other_name", deserialize_with = "read_other_name")]
    pub alt_domain: Option<Name>,
    /// The Kubernetes clusters whose Services have their usual names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kubernetes_zones: Vec<KubernetesZone>,
    pub datacenter: String,
    /// The name of the agent's own node.
    pub node: NodeName,
    pub staleness: Staleness,
    /// Whether DNS answers leave out service instances with a check in state warning, not only those with a critical
    /// one.
    pub only_passing: bool,
    /// The TTL of DNS answers about nodes, in seconds.
    pub node_ttl: u32,
    pub service_ttl: Ttls,
    pub soa: Soa,
    /// The maximum number of service instances in a DNS answer over UDP without EDNS.
    pub udp_answer_limit: usize,
    /// The maximum number of address records in any DNS answer; 0 means no limit.
    pub a_record_limit: usize,
    /// Whether shortened DNS answers are marked as truncated, so that clients repeat the request over TCP.
    pub enable_truncate: bool,
    /// Whether a single label after `service` is a namespace, and not a datacenter.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prefer_namespace: bool,
    /// Whether DNS responses contain names without compression.
    pub disable_compression: bool,
    /// Whether DNS answers that contain a node also contain its metadata.
    pub node_meta_txt: bool,
    /// Whether DNS answers have the WAN addresses of nodes and instances, for a client in another datacenter.
    pub has_wan_addresses: bool,
    /// The servers that resolve names outside weft's domain.
    #[serde(skip)]
    pub recursors: Vec<SocketAddr>,
    #[serde(skip)]
    pub recursor_timeout: Duration,
    #[serde(skip)]
    pub recursor_order: Order,
}

/// The zone with the Services of a Kubernetes cluster, such as `svc.cluster.local.`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KubernetesZone {
    /// The chart's `global.clusterName`.
    pub cluster: String,
    #[serde(serialize_with = "write_name", deserialize_with = "read_name")]
    pub name: Name,
}

impl Default for Settings {
    fn default() -> Self {
        Self::new(Name::root(), String::new())
    }
}

impl Settings {
    pub(crate) fn kubernetes_zone_of(&self, name: &Name) -> Option<&KubernetesZone> {
        self.kubernetes_zones.iter().find(|zone| zone.name.zone_of(name))
    }

    /// Consul's default DNS settings.
    #[must_use]
    pub fn new(domain: Name, datacenter: String) -> Self {
        Self {
            domain,
            alt_domain: None,
            kubernetes_zones: Vec::new(),
            datacenter,
            node: NodeName::default(),
            staleness: Staleness::default(),
            only_passing: false,
            node_ttl: 0,
            service_ttl: Ttls::default(),
            soa: Soa::default(),
            udp_answer_limit: 3,
            a_record_limit: 0,
            enable_truncate: false,
            prefer_namespace: false,
            disable_compression: false,
            has_wan_addresses: false,
            node_meta_txt: true,
            recursors: Vec::new(),
            recursor_timeout: Duration::from_secs(2),
            recursor_order: Order::default(),
        }
    }
}

/// How old the state may be from which a DNS answer is computed: `allow_stale` and `max_stale`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Staleness {
    /// Answer DNS requests from the server's own state if its last contact with a leader was at most this long ago.
    Allowed(Duration),
    /// Before each DNS answer, confirm with the leader that the state is current.
    Refused,
}

impl Default for Staleness {
    /// Allows a state that is up to ten years old, so that names are resolved even without a leader.
    fn default() -> Self {
        Self::Allowed(Duration::from_secs(10 * 365 * 24 * 3600))
    }
}

/// The order in which recursors are asked: `recursor_strategy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    Sequential,
    Random,
}

/// The times in the SOA record of weft's domain, in seconds: `dns_config.soa`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Soa {
    pub refresh: u32,
    pub retry: u32,
    pub expire: u32,
    pub min_ttl: u32,
}

impl Default for Soa {
    fn default() -> Self {
        Self { refresh: 3600, retry: 600, expire: 86400, min_ttl: 0 }
    }
}

/// `dns_config.service_ttl`: the TTL of DNS answers in seconds by service name. `web*` matches a prefix, `*` all other
/// services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ttls(pub BTreeMap<String, u32>);

impl Ttls {
    /// The TTL of DNS answers about a service: that of its exact name, else that of the longest matching prefix.
    #[must_use]
    pub fn of(&self, service: &str) -> u32 {
        if let Some(seconds) = self.0.get(service) {
            return *seconds;
        }
        let prefixes = self.0.iter().filter_map(|(name, seconds)| Some((name.strip_suffix('*')?, *seconds)));
        let fitting = prefixes.filter(|(prefix, _)| service.starts_with(prefix));
        fitting.max_by_key(|(prefix, _)| prefix.len()).map_or(0, |(_, seconds)| seconds)
    }
}

fn write_name<S: Serializer>(name: &Name, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(name)
}

fn read_name<'a, D: Deserializer<'a>>(from: D) -> Result<Name, D::Error> {
    Name::from_ascii(String::deserialize(from)?).map_err(serde::de::Error::custom)
}

#[allow(clippy::ref_option, reason = "serde hands over a reference to the field")]
fn write_other_name<S: Serializer>(name: &Option<Name>, to: S) -> Result<S::Ok, S::Error> {
    name.as_ref().map(Name::to_string).serialize(to)
}

fn read_other_name<'a, D: Deserializer<'a>>(from: D) -> Result<Option<Name>, D::Error> {
    let name = Option::<String>::deserialize(from)?;
    name.map(Name::from_ascii).transpose().map_err(serde::de::Error::custom)
}
