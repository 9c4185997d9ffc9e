//! Envoy's JSON for addresses and static clusters.

use std::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};
use weft_client::Address;

const HTTP_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";

/// Envoy's JSON for an IP address with a port.
pub(super) fn socket(address: SocketAddr) -> Value {
    json!({ "socket_address": { "address": address.ip(), "port_value": address.port() } })
}

/// Envoy's JSON for a TCP or Unix socket address.
pub(super) fn address(address: &Address) -> Value {
    match address {
        Address::Tcp { host, port, .. } => json!({ "socket_address": { "address": host, "port_value": port } }),
        Address::Unix(path) => json!({ "pipe": { "path": path } }),
    }
}

/// Envoy's JSON for a cluster of interchangeable endpoints. Its type is `STRICT_DNS` if an address is a host name, else
/// `STATIC`.
pub(super) fn cluster(name: &str, targets: &[Address]) -> Value {
    let needs_dns = targets.iter().any(is_host_name);
    let endpoints: Vec<_> =
        targets.iter().map(|target| json!({ "endpoint": { "address": address(target) } })).collect();

    let mut cluster = json!({
        "name": name,
        "type": if needs_dns { "STRICT_DNS" } else { "STATIC" },
        "connect_timeout": "1s",
        "load_assignment": {
            "cluster_name": name,
            "endpoints": [{ "lb_endpoints": endpoints }],
        },
    });
    if needs_dns {
        // By default Envoy uses only a name's IPv6 addresses if it has any, but the control plane may listen on IPv4.
        cluster["dns_lookup_family"] = json!("ALL");
    }
    cluster
}

fn is_host_name(address: &Address) -> bool {
    matches!(address, Address::Tcp { host, .. } if host.parse::<IpAddr>().is_err())
}

/// Envoy's JSON for an HTTP/2 cluster with keepalive, which detects a peer that disappeared without closing the
/// connection.
pub(super) fn http2_cluster(name: &str, targets: &[Address]) -> Value {
    let mut cluster = cluster(name, targets);
    // The time includes the TLS handshake, which waits in a queue when all proxies of a server connect at once.
    cluster["connect_timeout"] = json!("5s");
    cluster["typed_extension_protocol_options"] = json!({
        HTTP_OPTIONS: {
            "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
            "explicit_http_config": {
                "http2_protocol_options": { "connection_keepalive": { "interval": "30s", "timeout": "10s" } },
            },
        },
    });
    cluster
}

/// Makes an HTTP/2 cluster add an ACL token to its requests. Access logs need this: they are configured in listeners,
/// which several proxies share and which therefore contain no token.
pub(super) fn add_token(cluster: &mut Value, token: &str) {
    if token.is_empty() {
        return;
    }

    // In the value of a header, `%` begins a command operator.
    let header = json!({ "key": "x-consul-token", "value": token.replace('%', "%%") });
    cluster["typed_extension_protocol_options"][HTTP_OPTIONS]["http_filters"] = json!([{
        "name": "envoy.filters.http.header_mutation",
        "typed_config": {
            "@type": "type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation",
            "mutations": { "request_mutations": [{ "append": { "header": header, "append_action": "ADD_IF_ABSENT" } }] },
        },
    }, {
        "name": "envoy.filters.http.upstream_codec",
        "typed_config": { "@type": "type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec" },
    }]);
}
