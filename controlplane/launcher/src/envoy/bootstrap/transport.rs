//! TLS from Envoy to the control plane, whose certificate Envoy verifies by CA and name.

use std::net::IpAddr;
use std::path::Path;

use serde_json::{Value, json};
use weft_client::Address;

use super::ControlPlaneTls;

/// Envoy's TLS transport socket of the control plane's cluster.
pub(super) fn socket(addresses: &[Address], tls: &ControlPlaneTls) -> Value {
    // The server's certificate must have one of these names.
    let names: Vec<&str> = match &tls.server_name {
        Some(name) => vec![name],
        None => addresses.iter().filter_map(host).collect(),
    };

    let mut common = json!({
        "tls_params": { "tls_minimum_protocol_version": "TLSv1_2" },
        "alpn_protocols": ["h2"],
        "validation_context": {
            "trusted_ca": { "inline_string": tls.ca_certificates },
            "match_typed_subject_alt_names": names.iter().map(|name| san_matcher(name)).collect::<Vec<_>>(),
        },
    });
    if let Some((cert, key)) = &tls.client_certificate {
        common["tls_certificates"] = json!([{ "certificate_chain": file(cert), "private_key": file(key) }]);
    }

    let mut context = json!({
        "@type": "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext",
        "common_tls_context": common,
    });
    // All endpoints of a cluster share one SNI, and an SNI cannot be an IP address.
    if let [name] = names.as_slice()
        && name.parse::<IpAddr>().is_err()
    {
        context["sni"] = json!(name);
    }

    json!({ "name": "tls", "typed_config": context })
}

fn host(address: &Address) -> Option<&str> {
    match address {
        Address::Tcp { host, .. } => Some(host),
        Address::Unix(_) => None,
    }
}

fn san_matcher(name: &str) -> Value {
    let kind = if name.parse::<IpAddr>().is_ok() { "IP_ADDRESS" } else { "DNS" };
    json!({ "san_type": kind, "matcher": { "exact": name } })
}

fn file(path: &Path) -> Value {
    json!({ "filename": path })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use weft_client::{GRPC, Security};

    fn context(to: &[&str], tls: &ControlPlaneTls) -> Value {
        let parse = |text: &&str| Address::parse(text, "x", GRPC, Security::Tls).unwrap();
        let mut socket = socket(&to.iter().map(parse).collect::<Vec<_>>(), tls);
        socket["typed_config"].take()
    }

    #[test]
    fn the_control_plane_is_verified_by_address_or_server_name() {
        let hosts = context(&["10.0.0.1", "weft.example"], &ControlPlaneTls::default());
        let names = &hosts["common_tls_context"]["validation_context"]["match_typed_subject_alt_names"];
        assert_eq!(names[0], json!({ "san_type": "IP_ADDRESS", "matcher": { "exact": "10.0.0.1" } }));
        assert_eq!(names[1], json!({ "san_type": "DNS", "matcher": { "exact": "weft.example" } }));
        assert!(hosts.get("sni").is_none());
        let named = ControlPlaneTls { server_name: Some("server.dc1.consul".to_owned()), ..ControlPlaneTls::default() };
        assert_eq!(context(&["10.0.0.1"], &named)["sni"], "server.dc1.consul");
    }

    #[test]
    fn envoy_presents_its_client_certificate() {
        let tls = ControlPlaneTls {
            client_certificate: Some(("/c.pem".into(), "/k.pem".into())),
            ..ControlPlaneTls::default()
        };
        let shown = &context(&["10.0.0.1"], &tls)["common_tls_context"]["tls_certificates"];
        let wanted =
            json!([{ "certificate_chain": { "filename": "/c.pem" }, "private_key": { "filename": "/k.pem" } }]);
        assert_eq!(*shown, wanted);
        assert!(
            context(&["10.0.0.1"], &ControlPlaneTls::default())["common_tls_context"].get("tls_certificates").is_none()
        );
    }
}
