//! Hands a snapshot to a command of the user, such as rclone.

use std::path::Path;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use weft_client::env::Env;
use weft_client::failure::{Context, Failure};
use weft_model::GoDuration;

/// Runs a shell command with the snapshot's path in `$1` and its content on standard input.
///
/// The cluster stores the error, so that contains neither the command nor its output, which may have credentials.
pub(super) async fn run(script: &str, snapshot: &Path, limit: GoDuration) -> Result<(), Failure> {
    let path = std::path::absolute(snapshot).context(snapshot.display())?;
    let mut command = Command::new("/bin/sh");
    command.args(["-ec", script, "sh"]).arg(path).stdin(super::open(snapshot)?).process_group(0);
    for prefix in Env::PREFIXES {
        for name in ["HTTP_TOKEN", "HTTP_TOKEN_FILE", "HTTP_AUTH"] {
            command.env_remove(format!("{prefix}_{name}"));
        }
    }

    let mut group = ProcessGroup(command.spawn().context("cannot start /bin/sh for --command")?);
    let Ok(status) = timeout(limit.0, group.0.wait()).await else {
        return Err(Failure::new(format!("--command did not end within {limit}, and was killed")));
    };
    let status = status.context("cannot wait for --command")?;
    if !status.success() {
        return Err(Failure::new(format!("--command failed with {status}")));
    }
    Ok(())
}

/// A shell and its children, which are killed if this is dropped before the shell has ended.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // This fails if all have just exited.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}
