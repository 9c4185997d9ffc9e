//! Finds Envoy's complaints about its configuration in a log. Envoy keeps running after each of them, so a test would
//! otherwise pass with a setting that has no effect.

use std::process::Command;

use serde_json::Value;

use super::{Scratch, envoy_binary};

/// The levels of complaints. Their form tells Envoy's lines from those of an agent that quotes them.
const LEVELS: [&str; 3] = ["][warning][", "][error][", "][critical]["];

/// The texts with which Envoy logs:
const COMPLAINTS: [&str; 4] = [
    // a field that this version does not have, in a resource from xDS. In the bootstrap, it ends Envoy;
    "Unknown field: ",
    "Deprecated field: ",
    // a runtime guard that this version does not have, among other failed assertions;
    "envoy bug failure",
    // a resource that it does not accept.
    " rejected: ",
];

/// The deprecated fields that have no replacement.
const NEEDED: [&str; 2] = [
    // Consul's key `envoy_tracing_json` is defined as the value of this field.
    "'envoy.config.bootstrap.v3.Bootstrap.tracing'",
    // No other principal follows the PROXY protocol and ignores `x-forwarded-for`.
    "'envoy.config.rbac.v3.Principal.source_ip'",
];

/// The lines in which Envoy reports an unknown or deprecated field, an unknown runtime guard, or a rejected resource.
pub fn envoy_complaints(log: &str) -> Vec<&str> {
    let has_any = |line: &str, texts: &[&str]| texts.iter().any(|text| line.contains(text));
    log.lines().filter(|line| has_any(line, &LEVELS) && has_any(line, &COMPLAINTS) && !has_any(line, &NEEDED)).collect()
}

/// Lets Envoy validate a bootstrap configuration.
///
/// # Errors
/// Envoy's log, if it rejects the configuration or [complains](envoy_complaints).
pub fn validate_with_envoy(bootstrap: &Value) -> Result<(), String> {
    let scratch = Scratch::new();
    let file = scratch.path().join("bootstrap.json");
    std::fs::write(&file, bootstrap.to_string()).unwrap();

    let mut envoy = Command::new(envoy_binary());
    envoy.args(["--mode", "validate", "--log-level", "warn", "--config-path"]).arg(file);
    let ended = envoy.output().unwrap();
    let log = String::from_utf8_lossy(&ended.stderr);
    if ended.status.success() && envoy_complaints(&log).is_empty() { Ok(()) } else { Err(log.into_owned()) }
}
