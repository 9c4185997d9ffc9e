//! The signals that end this process, and the commands of users that it starts.

use std::ffi::{OsStr, OsString};

use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use crate::env::Env;
use crate::failure::{Context, Failure};

/// Handles SIGINT and SIGTERM from now on. The future ends at the first one, with "interrupted" or "terminated".
pub fn stop_signal() -> Result<impl Future<Output = &'static str>, Failure> {
    let mut interrupted = signal(SignalKind::interrupt()).context("cannot watch for signals")?;
    let mut terminated = signal(SignalKind::terminate()).context("cannot watch for signals")?;
    Ok(async move {
        tokio::select! { _ = interrupted.recv() => "interrupted", _ = terminated.recv() => "terminated" }
    })
}

/// The command of a user, which is killed when it is dropped. `words` must not be empty.
pub fn user_command(words: &[OsString], in_shell: bool, env: &Env) -> Command {
    let shell = OsStr::new(env.plain("SHELL").unwrap_or("/bin/sh"));
    let mut command = Command::new(if in_shell { shell } else { words[0].as_os_str() });
    if in_shell {
        command.arg("-c").arg(words.join(OsStr::new(" ")));
    } else {
        command.args(&words[1..]);
    }
    command.kill_on_drop(true);
    command
}
