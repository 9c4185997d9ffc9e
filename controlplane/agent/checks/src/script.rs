//! Script checks: the exit code of a command is the status. 0 is passing, 1 warning, anything else critical.

use std::os::fd::OwnedFd;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};
use tokio::time::timeout;
use weft_model::health::CheckStatus;

use super::check_result::CheckResult;

/// After the command of a script check exits, how long its output is read while background processes keep the pipe
/// open.
const OUTPUT_GRACE: Duration = Duration::from_millis(100);

pub(super) async fn run(command: &[String], output_max: usize) -> CheckResult {
    match execute(command, &[], "", output_max).await {
        Ok((status, output)) => CheckResult::new(check_status(status), output),
        Err(error) => CheckResult::critical(format!("{}: {error}", command.first().map_or("", String::as_str))),
    }
}

fn check_status(status: ExitStatus) -> CheckStatus {
    match status.code() {
        Some(0) => CheckStatus::Passing,
        Some(1) => CheckStatus::Warning,
        Some(_) | None => CheckStatus::Critical,
    }
}

/// Runs a command with additional environment variables and with `input` on its standard input, which it need not read.
/// Returns its exit status and the last `output_max` bytes of its output. Dropping the future kills the command and its
/// child processes.
pub async fn execute(
    command: &[String],
    environment: &[(&str, String)],
    input: &str,
    output_max: usize,
) -> std::io::Result<(ExitStatus, String)> {
    let stdin = if input.is_empty() { Stdio::null() } else { Stdio::piped() };
    let (mut running, mut reader) = spawn(command, environment, stdin)?;

    // The input is written while the output is read, because either pipe can fill up.
    let mut stdin = running.0.stdin.take();
    let mut write_input = pin!(async {
        if let Some(mut stdin) = stdin.take() {
            drop(stdin.write_all(input.as_bytes()).await);
        }
    });
    let mut is_input_written = false;

    let mut output = Tail::new(output_max);
    let mut buffer = [0; 4096];
    let status = loop {
        tokio::select! {
            () = &mut write_input, if !is_input_written => is_input_written = true,
            read = reader.read(&mut buffer) => match read? {
                0 => break running.0.wait().await?,
                length => output.push(&buffer[..length]),
            },
            status = running.0.wait() => {
                // Read the rest of the output. A background process may keep the pipe open, so do not wait for its end.
                while let Ok(Ok(length @ 1..)) = timeout(OUTPUT_GRACE, reader.read(&mut buffer)).await {
                    output.push(&buffer[..length]);
                }
                break status?;
            }
        }
    };
    Ok((status, output.text()))
}

/// Starts a command, and returns it with the one pipe that gets both its standard output and its standard error.
fn spawn(command: &[String], environment: &[(&str, String)], stdin: Stdio) -> std::io::Result<(Running, Receiver)> {
    let Some((program, arguments)) = command.split_first() else {
        return Err(std::io::Error::other("the command is empty"));
    };
    let (reader, writer) = std::io::pipe()?;
    let reader = Receiver::from_owned_fd(OwnedFd::from(reader))?;

    let mut command = Command::new(program);
    command.args(arguments).stdin(stdin).stdout(writer.try_clone()?).stderr(writer);
    command.envs(environment.iter().map(|(name, value)| (name, value)));
    // A process group of its own, so that `Running` can also kill the child processes.
    let child = command.process_group(0).spawn()?;
    Ok((Running(child), reader))
}

/// A running command. Dropping it kills its process group.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let group = self.0.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        if let Some(group) = group {
            // Killing the process group fails if its processes have already exited.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// The last `max` bytes of a command's output, and its total length.
struct Tail {
    bytes: Vec<u8>,
    max: usize,
    total: usize,
}

impl Tail {
    fn new(max: usize) -> Self {
        Self { bytes: Vec::new(), max, total: 0 }
    }

    fn push(&mut self, bytes: &[u8]) {
        self.total += bytes.len();
        self.bytes.extend_from_slice(bytes);
        let over = self.bytes.len().saturating_sub(self.max);
        self.bytes.drain(..over);
    }

    fn text(self) -> String {
        let text = String::from_utf8_lossy(&self.bytes);
        if self.total == self.bytes.len() {
            return text.into_owned();
        }
        format!("Captured {} of {} bytes\n...\n{text}", self.bytes.len(), self.total)
    }
}
