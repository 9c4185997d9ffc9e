//! Which configuration keys a reload applies, and which need a restart.

use weft_settings::Config;

/// Configuration keys that a reload applies. A trailing dot stands for all keys of a block.
const RELOADED: &[&str] = &[
    "acl.tokens.",
    "check",
    "check_update_interval",
    "checks",
    "discard_check_output",
    "dns_config.",
    "limits.http_max_conns_per_client",
    "limits.request_limits.",
    "limits.state_max_bytes",
    "log_level",
    "node_meta",
    "recursor",
    "recursors",
    "service",
    "services",
    "transparent_sidecars",
    "watches",
];

/// TLS keys of the listeners for clients, which a reload applies. The same keys may set the certificates for traffic
/// between agents, which need a restart: `need_restart` compares those separately.
const TLS: &[&str] = &[
    "ca_file",
    "ca_path",
    "cert_file",
    "key_file",
    "tls.",
    "tls_min_version",
    "verify_incoming",
    "verify_incoming_https",
    "verify_incoming_rpc",
    "verify_outgoing",
    "verify_server_hostname",
];

/// The changed settings that apply only after a restart.
pub(super) fn need_restart(started: &Config, config: &Config) -> Vec<String> {
    let differing = config.written.differing(&started.written).into_iter();
    let mut keys: Vec<_> =
        differing.filter(|key| !is_in(RELOADED, key) && !is_in(TLS, key)).map(str::to_owned).collect();
    if config.security.certificates != started.security.certificates {
        keys.push("tls.internal_rpc (certificate files)".to_owned());
    }

    // A reload can replace the certificates of a TLS port, but cannot open or close it.
    if started.client_tls.https.is_some() != config.client_tls.https.is_some() {
        keys.push("ports.https".to_owned());
    }
    if started.client_tls.grpc.is_some() != config.client_tls.grpc.is_some() {
        keys.push("ports.grpc_tls".to_owned());
    }

    // `verify_incoming` changes these listeners without a change of their own keys.
    if started.client_tls.requires_client_certificates != config.client_tls.requires_client_certificates {
        let plain = [
            ("ports.http", &started.listen.http, &config.listen.http),
            ("ports.grpc", &started.listen.grpc, &config.listen.grpc),
            ("ports.dns", &started.listen.dns, &config.listen.dns),
        ];
        keys.extend(plain.into_iter().filter(|(_, bound, wanted)| bound != wanted).map(|(key, ..)| key.to_owned()));
    }

    keys.sort();
    keys.dedup();
    keys
}

/// The ports that other machines can still reach, although the agent requires client certificates and would not
/// expose them after a restart.
pub(super) fn still_exposed(started: &Config, config: &Config) -> Vec<&'static str> {
    if !config.client_tls.requires_client_certificates {
        return Vec::new();
    }
    let ports = [
        ("ports.http", &started.listen.http, &config.listen.http),
        ("ports.grpc", &started.listen.grpc, &config.listen.grpc),
        ("ports.grpc_tls", &started.listen.grpc_tls, &config.listen.grpc_tls),
    ];
    let exposed = ports.into_iter().filter(|(_, bound, wanted)| bound.is_exposed() && !wanted.is_exposed());
    exposed.map(|(key, ..)| key).collect()
}

fn is_in(table: &[&str], key: &str) -> bool {
    table.iter().any(|row| if row.ends_with('.') { key.starts_with(row) } else { *row == key })
}
