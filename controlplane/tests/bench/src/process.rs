//! Child processes: proxies that keep running, and commands that end.

use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::ensure;

use crate::server_log;

/// A running process with its log file; killed when dropped.
pub(crate) struct Process {
    pub(crate) child: Child,
    pub(crate) log: PathBuf,
}

impl Process {
    pub(crate) fn start(
        mut command: Command,
        log: PathBuf,
        spawn: impl FnOnce(&mut Command) -> anyhow::Result<Child>,
    ) -> anyhow::Result<Self> {
        server_log::capture_output(&mut command, &log)?;
        Ok(Self { child: spawn(&mut command)?, log })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Killing fails if the process has exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) async fn output(command: Command) -> anyhow::Result<Vec<u8>> {
    let output = tokio::process::Command::from(command).kill_on_drop(true).output().await?;
    let [errors, printed] = [&output.stderr, &output.stdout].map(|text| String::from_utf8_lossy(text));
    ensure!(output.status.success(), "{}: {errors}{printed}", output.status);
    Ok(output.stdout)
}
