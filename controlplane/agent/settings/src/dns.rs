//! `dns_config`, the domains and the recursors: from configured values to the settings of the DNS server.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use serde_json::Value;
use weft_dns::{KubernetesZone, Name, Order, Settings, Soa, Staleness, Ttls};
use weft_model::{Datacenter, Faults, NodeName};

use super::{read, sockaddr};

const DOMAIN: &str = "consul.";

/// The default port of recursors.
const DNS_PORT: u16 = 53;

/// The configured values of the DNS keys; `None`: the key is not set.
#[derive(Debug, Default)]
pub(super) struct DnsDraft {
    pub(super) domain: Option<Name>,
    pub(super) alt_domain: Option<Name>,
    /// The zone of the Services of each Kubernetes cluster.
    pub(super) kubernetes_zones: BTreeMap<String, Name>,
    pub(super) recursors: Vec<SocketAddr>,
    pub(super) allow_stale: Option<bool>,
    pub(super) max_stale: Option<Duration>,
    pub(super) only_passing: Option<bool>,
    pub(super) node_ttl: Option<u32>,
    pub(super) service_ttl: BTreeMap<String, u32>,
    pub(super) soa: Soa,
    pub(super) udp_answer_limit: Option<usize>,
    pub(super) a_record_limit: Option<usize>,
    pub(super) enable_truncate: Option<bool>,
    pub(super) prefer_namespace: Option<bool>,
    pub(super) disable_compression: Option<bool>,
    pub(super) node_meta_txt: Option<bool>,
    pub(super) recursor_timeout: Option<Duration>,
    pub(super) recursor_order: Option<Order>,
}

/// The settings of the DNS server, with defaults filled in.
pub(super) fn settings(draft: DnsDraft, datacenter: &Datacenter, node: &NodeName, faults: &mut Faults) -> Settings {
    let domain = draft.domain.or_else(|| name(&Value::from(DOMAIN)).ok()).unwrap_or_else(Name::root);
    if draft.alt_domain.as_ref() == Some(&domain) {
        faults.say(format!("alt_domain: {domain} is already the value of domain: set another one"));
    }

    let mut kubernetes_zones = Vec::<KubernetesZone>::new();
    for (cluster, name) in draft.kubernetes_zones {
        if let Some(other) = kubernetes_zones.iter().find(|other| other.name == name) {
            faults.say(format!("kubernetes_domains: {} and {cluster} have the same domain: change one", other.cluster));
        }
        kubernetes_zones.push(KubernetesZone { cluster, name });
    }

    let default = Settings::new(domain, datacenter.as_str().to_owned());
    let staleness = match (draft.allow_stale, draft.max_stale) {
        (Some(false), _) => Staleness::Refused,
        (_, Some(max_age)) => Staleness::Allowed(max_age),
        (_, None) => default.staleness,
    };

    Settings {
        alt_domain: draft.alt_domain,
        kubernetes_zones,
        node: node.clone(),
        staleness,
        only_passing: draft.only_passing.unwrap_or(default.only_passing),
        node_ttl: draft.node_ttl.unwrap_or(default.node_ttl),
        service_ttl: Ttls(draft.service_ttl),
        soa: draft.soa,
        udp_answer_limit: draft.udp_answer_limit.unwrap_or(default.udp_answer_limit),
        a_record_limit: draft.a_record_limit.unwrap_or(default.a_record_limit),
        prefer_namespace: draft.prefer_namespace.unwrap_or(default.prefer_namespace),
        enable_truncate: draft.enable_truncate.unwrap_or(default.enable_truncate),
        disable_compression: draft.disable_compression.unwrap_or(default.disable_compression),
        node_meta_txt: draft.node_meta_txt.unwrap_or(default.node_meta_txt),
        recursors: draft.recursors,
        recursor_timeout: draft.recursor_timeout.unwrap_or(default.recursor_timeout),
        recursor_order: draft.recursor_order.unwrap_or(default.recursor_order),
        ..default
    }
}

/// Reads a DNS domain; the final dot is optional.
pub(super) fn name(value: &Value) -> Result<Name, String> {
    let written = read::text(value)?;
    let mut name = Name::from_ascii(written.to_ascii_lowercase()).map_err(|error| format!("{written:?}: {error}"))?;
    name.set_fqdn(true);
    if name.is_root() { Err(format!("{written:?} is the DNS root: set a domain like \"consul\"")) } else { Ok(name) }
}

/// Reads `kubernetes_domains`, and returns the zone of each cluster's Services.
pub(super) fn kubernetes_zones(value: &Value) -> Result<BTreeMap<String, Name>, String> {
    let mut zones = BTreeMap::new();
    for (cluster, domain) in read::map(value)? {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if cluster.is_empty() || !cluster.bytes().all(is_plain) {
            return Err(format!(
                "{cluster:?}: expected the chart's global.clusterName, as in {{ k8s = \"cluster.local\" }}"
            ));
        }

        let domain = name(&domain).map_err(|reason| format!("{cluster}: {reason}"))?;
        let zone = domain.prepend_label("svc").map_err(|error| format!("{cluster}: {error}"))?;
        zones.insert(cluster, zone);
    }
    Ok(zones)
}

/// Reads a DNS TTL in whole seconds, as DNS uses them.
pub(super) fn ttl(value: &Value) -> Result<u32, String> {
    seconds(read::duration(value)?.as_secs())
}

pub(super) fn ttls(value: &Value) -> Result<BTreeMap<String, u32>, String> {
    let fault = |name: &str, fault: String| format!("{name}: {fault}");
    let rows = read::map(value)?.into_iter();
    rows.map(|(name, value)| Ok((name.to_ascii_lowercase(), ttl(&value).map_err(|reason| fault(&name, reason))?)))
        .collect()
}

fn seconds(seconds: u64) -> Result<u32, String> {
    u32::try_from(seconds).map_err(|_| format!("{seconds}s is too long: a DNS TTL is at most {}s", u32::MAX))
}

/// Reads recursors as `HOST` or `HOST:PORT`; one or a list.
pub(super) fn recursors(value: &Value) -> Result<Vec<SocketAddr>, String> {
    let mut addresses = Vec::new();
    for written in read::texts(value)?.iter().filter(|text| !text.is_empty()) {
        for word in sockaddr::expand(written).map_err(|error| error.to_string())?.split_whitespace() {
            addresses.push(recursor_address(word)?);
        }
    }
    Ok(addresses)
}

fn recursor_address(text: &str) -> Result<SocketAddr, String> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, DNS_PORT));
    }
    if let Ok(address) = text.parse() {
        return Ok(address);
    }

    let invalid = || format!("{text:?} is not an address: expected HOST or HOST:PORT, like 192.0.2.1:53");
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, port.parse::<u16>().map_err(|_| invalid())?),
        None => (text, DNS_PORT),
    };
    // The resolver would read a mistyped address such as 10.0.1 as another one.
    let is_name = host.bytes().any(|byte| byte.is_ascii_alphabetic())
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if !is_name {
        return Err(invalid());
    }

    // As in Consul, the name is resolved once, and IPv4 is preferred.
    let resolved = (host, port).to_socket_addrs().map_err(|error| format!("cannot resolve {host:?}: {error}"))?;
    resolved.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| format!("{host:?} has no address"))
}

pub(super) fn order(value: &Value) -> Result<Order, String> {
    match read::text(value)?.as_str() {
        "sequential" => Ok(Order::Sequential),
        "random" => Ok(Order::Random),
        other => Err(format!("{other:?} is neither \"sequential\" nor \"random\"")),
    }
}

/// Reads a limit on the number of DNS records; -1 counts as 0.
pub(super) fn limit(value: &Value) -> Result<usize, String> {
    let number = read::integer(value)?;
    usize::try_from(number.max(0)).map_err(|_| format!("{value} is too large"))
}
