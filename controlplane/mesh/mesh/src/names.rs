//! The names of listeners, upstreams and local clusters in proxies. `weft-names` has the names of the mesh's services.

use weft_model::catalog::{DestinationType, Upstream};
use weft_model::discovery_chain::{Target, digest};
use weft_names::cluster_name::{ClusterName, Prefix};

use crate::address::Bind;
use crate::plan::Passthrough;

/// The name of a sidecar's public listener: `public_listener:<ip>:<port>`.
#[must_use]
pub fn public_listener(bind: &Bind) -> String {
    format!("public_listener:{bind}")
}

/// The cluster of the application behind a sidecar: `local_app`, and `local_app_<port>` for a named port.
#[must_use]
pub fn local_app(port: &str) -> String {
    if port.is_empty() { "local_app".to_owned() } else { format!("local_app_{port}") }
}

/// The name of the listener to which the connections of an application are redirected, as in Consul.
#[must_use]
pub fn transparent_listener(bind: &Bind) -> String {
    format!("outbound_listener:{bind}")
}

/// The name of the listener of upstreams that TLS clients choose by a server name.
#[must_use]
pub fn server_name_listener(bind: &Bind) -> String {
    format!("server_names:{bind}")
}

/// The name of the cluster for connections that a transparent proxy does not balance, as in Consul.
#[must_use]
pub fn passthrough(to: &Passthrough, trust_domain: &str) -> String {
    let of_instance = |target: &Target, key: &str| {
        let prefixes = vec![Prefix::Passthrough, Prefix::Customized(digest(key))];
        ClusterName { prefixes, ..target.cluster_name(trust_domain) }.to_string()
    };
    match to {
        Passthrough::Anywhere => weft_names::outside::CLUSTER.to_owned(),
        Passthrough::Instance(target) => {
            ClusterName { prefixes: vec![Prefix::Passthrough], ..target.cluster_name(trust_domain) }.to_string()
        }
        Passthrough::Sidecar(target, address) => of_instance(target, &address.to_string()),
        Passthrough::Requests(to) => of_instance(&to.target, &format!("{:?} {}", to.protocol, to.listener)),
        Passthrough::Loopback(port) => format!("loopback-{port}"),
        Passthrough::Nowhere => "no-destination".to_owned(),
        Passthrough::Bound(source, to) => {
            let name = format!("{}-from-{source}", passthrough(to, trust_domain));
            match to.target() {
                Some(target) => of_instance(target, &name),
                None => name,
            }
        }
    }
}

/// Stands for the default filter chain of a transparent proxy, which has no name, in [`bound_chain`].
pub const DEFAULT_CHAIN: &str = "outside?default";
pub(crate) const SOURCE_PARAMETER: &str = "&source=";

/// The name of a filter chain's copy that connects from this address.
#[must_use]
pub fn bound_chain(chain: &str, source: std::net::IpAddr) -> String {
    format!("{chain}{SOURCE_PARAMETER}{source}")
}

/// The header of a refusal that names its rule.
pub const RULE_HEADER: &str = "x-weft-rule";

/// How the names of the filter chains begin with which a transparent proxy refuses denied calls.
pub const DENIED_CHAIN: &str = "denied ";

/// The name of the listener of an exposed path: `exposed_path_health:<ip>:<port>`. It is also the name of its routes.
#[must_use]
pub fn exposed_listener(path: &str, bind: &Bind) -> String {
    let word = |byte: char| if byte.is_ascii_alphanumeric() { byte } else { '_' };
    format!("exposed_path_{}:{bind}", path.trim_matches('/').chars().map(word).collect::<String>())
}

/// The name of an upstream: `api`, `api?port=grpc`, `api?dc=dc2`, `api?peer=east`, `prepared_query:api`.
#[must_use]
pub fn upstream(upstream: &Upstream) -> String {
    let name = &upstream.destination_name;
    let kind = match upstream.destination_type {
        DestinationType::Service => "",
        DestinationType::PreparedQuery => "prepared_query:",
    };
    let place = match (upstream.destination_peer.as_str(), upstream.datacenter.as_str()) {
        ("", "") => None,
        ("", datacenter) => Some(format!("dc={datacenter}")),
        (peer, _) => Some(format!("peer={peer}")),
    };
    let port = Some(&upstream.destination_port).filter(|port| !port.is_empty()).map(|port| format!("port={port}"));
    let parts: Vec<String> = port.into_iter().chain(place).collect();
    let mark = if parts.is_empty() { "" } else { "?" };
    format!("{kind}{name}{mark}{}", parts.join("&"))
}

/// The name of an upstream's listener: `<upstream>:<ip>:<port>`.
#[must_use]
pub fn upstream_listener(upstream: &str, bind: &Bind) -> String {
    format!("{upstream}:{bind}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn names_equal_consuls() {
        let bind = Bind::tcp("127.0.0.1", 9191).unwrap();
        let api = Upstream { destination_name: "api".into(), ..Upstream::default() };
        assert_eq!(public_listener(&Bind::tcp("0.0.0.0", 21000).unwrap()), "public_listener:0.0.0.0:21000");
        assert_eq!(upstream_listener(&upstream(&api), &bind), "api:127.0.0.1:9191");
        let far = Upstream { datacenter: "dc2".into(), ..api.clone() };
        assert_eq!(upstream_listener(&upstream(&far), &bind), "api?dc=dc2:127.0.0.1:9191");
        let port = Upstream { destination_port: "grpc".into(), ..far.clone() };
        assert_eq!(upstream(&port), "api?port=grpc&dc=dc2");
        let query = Upstream { destination_type: DestinationType::PreparedQuery, ..api };
        assert_eq!(upstream(&query), "prepared_query:api");
    }
}
