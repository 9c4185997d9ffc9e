//! What the agent tries before it changes how a node starts pods. All functions block.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, unshare};

use super::Agent;

const SAMPLE_FLAGS: [&str; 2] = ["--proxy-uid=5995", "--proxy-inbound-port=20000"];
const SAMPLE_RESULT: &str = r#"{"cniVersion":"1.0.0","ips":[{"address":"192.0.2.1/24"}]}"#;

/// Runs the plugin as a runtime would for a pod outside the mesh.
pub(super) fn try_plugin(program: &Path) -> io::Result<()> {
    let mut command = Command::new(program);
    command.env_clear().env("CNI_COMMAND", "ADD").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn()?;
    if let Some(mut input) = child.stdin.take() {
        write!(input, r#"{{"cniVersion":"1.0.0","prevResult":{SAMPLE_RESULT}}}"#)?;
    }

    let output = child.wait_with_output()?;
    if !output.status.success() || output.stdout.trim_ascii() != SAMPLE_RESULT.as_bytes() {
        return Err(io::Error::other(format!("it has not returned the previous plugin's result ({})", output.status)));
    }
    Ok(())
}

/// Writes the rules of a sample pod in a network namespace that ends with the trial, and then those of the node.
pub(super) fn try_rules(agent: &Agent) -> io::Result<()> {
    let in_new_network = || {
        unshare(CloneFlags::CLONE_NEWNET)?;
        (agent.redirect)(&SAMPLE_FLAGS.map(str::to_owned))?;
        agent.proxies.as_ref().map_or(Ok(()), super::Proxies::write_sample_rules)
    };
    let outcome = std::thread::scope(|scope| scope.spawn(in_new_network).join());
    outcome.map_err(|_| io::Error::other("the trial has panicked"))??;

    agent.proxies.as_ref().map_or(Ok(()), super::Proxies::rewrite_probe_rules)
}

/// The error of a failed trial. It has one line, because `weft k8s check` shows the last line of the agent's log.
pub(super) fn failure(what: &str, error: &io::Error) -> io::Error {
    io::Error::other(format!("{what}: {}", error.to_string().lines().next().unwrap_or_default()))
}
