//! The process of one server under test.

use std::fs::OpenOptions;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

/// The reason for which the exit of a server process is expected.
pub type ExitReason = String;

/// A running process.
#[derive(Debug)]
pub struct Process {
    child: Child,
    pub pid: u32,
    /// Why the server process may exit now; `None`: an exit is an error.
    pub exit_reason: Option<ExitReason>,
    pub paused: bool,
    /// When the harness sent SIGTERM, if it did.
    pub sigterm_ns: Option<u64>,
}

/// How a server process ended: its exit code, or the signal that ended it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    pub code: Option<i32>,
    pub signal: Option<i32>,
    pub exit_reason: Option<ExitReason>,
    pub sigterm_ns: Option<u64>,
}

impl Process {
    /// The beginning of a command line that runs in this network namespace. `nsenter` enters the namespace and then
    /// executes the program in the same process.
    #[must_use]
    pub fn entering(netns: Option<&Path>) -> Vec<String> {
        netns.iter().flat_map(|netns| ["nsenter".to_owned(), format!("--net={}", netns.display())]).collect()
    }

    /// Starts a server program and appends its stdout and stderr to its log file.
    ///
    /// # Errors
    /// When the log cannot be opened or the program cannot be started.
    pub fn start(command_line: &[String], env: &[(String, String)], log: &Path) -> Result<Self> {
        let (program, args) = command_line.split_first().context("the command line is empty")?;
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(log)
            .with_context(|| format!("open the log {}", log.display()))?;
        let mut command = Command::new(program);
        command.args(args).envs(env.iter().map(|(name, value)| (name, value))).stdin(Stdio::null());
        command.stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        let child = command.spawn().with_context(|| format!("start {program}"))?;
        let pid = child.id().context("the process exited immediately")?;
        Ok(Self { child, pid, exit_reason: None, paused: false, sigterm_ns: None })
    }

    /// How the server process ended; `None`: it is still running.
    pub fn ended(&mut self) -> Option<End> {
        use std::os::unix::process::ExitStatusExt as _;

        let status = self.child.try_wait().ok().flatten()?;
        Some(End {
            code: status.code(),
            signal: status.signal(),
            exit_reason: self.exit_reason.clone(),
            sigterm_ns: self.sigterm_ns,
        })
    }

    /// Sends a signal to the server process. Errors are ignored, because the process may have exited.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw) {
            let _ = kill_process(pid, signal);
        }
    }
}
