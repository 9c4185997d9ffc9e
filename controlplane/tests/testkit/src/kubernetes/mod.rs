//! For tests with a Kubernetes cluster: commands of the shell, and an installation whose controller runs outside it.

mod faults;
mod installation;

use std::process::Command;
use std::time::Duration;

pub use faults::Fault;
pub use installation::Installation;

use super::{SECOND, binary, repository, until_ok};

/// A command of bash that runs in the root of the repository, with `weft` on PATH.
pub fn bash(script: &str) -> Command {
    let binary = binary();
    let programs = binary.parent().unwrap();
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", script]).current_dir(repository());
    command.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
    command
}

/// Runs a script, and returns its output, or if it fails also its errors.
pub async fn try_sh(script: &str) -> Result<String, String> {
    let running = tokio::process::Command::from(bash(script)).kill_on_drop(true).output();
    let ended = tokio::time::timeout(900 * SECOND, running).await.expect(script).unwrap();
    let [output, errors] = [ended.stdout, ended.stderr].map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned());
    if ended.status.success() { Ok(output) } else { Err(format!("{output}\n{errors}")) }
}

pub async fn sh(script: &str) -> String {
    try_sh(script).await.unwrap_or_else(|error| panic!("{script}\n{error}"))
}

pub async fn try_apply(namespace: &str, yaml: &str) -> Result<String, String> {
    try_sh(&format!("kubectl -n {namespace} apply -f - 2>&1 <<'YAML'\n{yaml}\nYAML")).await
}

pub async fn apply(namespace: &str, yaml: &str) -> String {
    try_apply(namespace, yaml).await.unwrap_or_else(|error| panic!("{yaml}\n{error}"))
}

/// Repeats a script until its output, or that of its failure, has this text.
pub async fn until_prints(script: &str, wanted: &str) {
    until_ok(&format!("{script} prints {wanted:?}"), 30 * SECOND, async || {
        let output = try_sh(script).await.unwrap_or_else(|error| error);
        if output.contains(wanted) {
            return Ok(());
        }
        // A process for each try would take the cores from the cluster.
        tokio::time::sleep(Duration::from_millis(200)).await;
        Err(output)
    })
    .await;
}
