//! Finds Envoy's complaints about its configuration in a log. Envoy keeps running after each of them, so a test would
//! otherwise pass with a setting that has no effect.

use std::process::Command;

use serde_json::Value;

use super::{Scratch, envoy_binary};

/// The texts with which Envoy logs, at the level `warning` or above:
const COMPLAINTS: [&str; 4] = [
    // a field that this version does not have, in a resource from xDS. In the bootstrap, it ends Envoy;
    "Unknown field: ",
    "Deprecated field: ",
    // a runtime guard that this version does not have, among other failed assertions;
    "envoy bug failure",
    // a resource that it does not accept.
    " rejected: ",
];

/// Consul's key `envoy_tracing_json` is defined as the value of this deprecated field.
const BOOTSTRAP_TRACING: &str = "'envoy.config.bootstrap.v3.Bootstrap.tracing'";

/// The lines in which Envoy reports an unknown or deprecated field, an unknown runtime guard, or a rejected resource.
pub fn envoy_complaints(log: &str) -> Vec<&str> {
    let is_of_envoy =
        |line: &str| ["][warning][", "][error][", "][critical]["].iter().any(|level| line.contains(level));
    let is_complaint = |line: &str| COMPLAINTS.iter().any(|text| line.contains(text));

    log.lines().filter(|line| is_of_envoy(line) && is_complaint(line) && !line.contains(BOOTSTRAP_TRACING)).collect()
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
