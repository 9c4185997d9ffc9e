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
    let opens = |former: bool, now: bool, port: &str| (former != now).then(|| port.to_owned());
    keys.extend(opens(started.client_tls.https.is_some(), config.client_tls.https.is_some(), "ports.https"));
    keys.extend(opens(started.client_tls.grpc.is_some(), config.client_tls.grpc.is_some(), "ports.grpc_tls"));
    keys.sort();
    keys.dedup();
    keys
}

fn is_in(table: &[&str], key: &str) -> bool {
    table.iter().any(|row| if row.ends_with('.') { key.starts_with(row) } else { *row == key })
}
