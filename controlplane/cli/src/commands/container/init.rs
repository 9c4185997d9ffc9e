//! The duties of PID 1: forwards signals to the container's command, and reaps orphaned processes, such as those that
//! `sh -c 'sleep 1 &'` in a script check leaves behind.
//!
//! The command runs in a child process. An agent waits for its own children, and would lose their exit statuses if the
//! same process reaped all children.

use std::io::{self, stdin};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, kill_process_group, wait};
use rustix::termios::tcsetpgrp;
use tokio::signal::unix::{SignalKind, signal};
use weft_client::failure::{CommandResult, Context, FAILED, Failure, plain_io};

/// The signals that are forwarded to the container's command. PID 1 ignores every signal for which it has no handler.
const PASSED_ON: [Signal; 6] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2];

/// As in a shell, the exit code of a command that a signal has ended is 128 plus the signal's number.
const ENDED_BY_SIGNAL: i32 = 128;

/// Runs the container's command and returns its exit code, which becomes that of the container.
pub(super) async fn run(mut command: Command) -> CommandResult {
    let mut child_ended = signal(SignalKind::child()).context("cannot watch for signals")?;
    let stream = |number: Signal| Ok((number, signal(SignalKind::from_raw(number.as_raw()))?));
    let signals: Vec<_> =
        PASSED_ON.into_iter().map(stream).collect::<io::Result<_>>().context("cannot watch for signals")?;

    // The command runs in a separate process group, so that Ctrl-C in a terminal reaches it once and not twice.
    let started = command.process_group(0).spawn();
    let child = started.map_err(|error| Failure::new(format!("cannot run weft: {}", plain_io(&error))))?;
    let child = Pid::from_child(&child);
    if tcsetpgrp(stdin(), child).is_ok() {
        // The command may have read from the terminal already, which stops a process in the background: SIGCONT
        // continues it.
        let _ = kill_process_group(child, Signal::CONT);
    }

    for (number, mut stream) in signals {
        weft_tasks::spawn(async move {
            while stream.recv().await.is_some() {
                // Forwarding a signal cannot fail: the child exists until it is reaped, and then this process ends.
                let _ = kill_process(child, number);
            }
        });
    }

    loop {
        if let Some(status) = reap(child).context("cannot wait for weft")? {
            return Ok(exit_code(status));
        }
        child_ended.recv().await;
    }
}

/// Reaps all ended child processes. Returns the status of `child` if it is one of them.
fn reap(child: Pid) -> Result<Option<WaitStatus>, Errno> {
    while let Some((ended, status)) = wait(WaitOptions::NOHANG)? {
        if ended == child {
            return Ok(Some(status));
        }
    }
    Ok(None)
}

fn exit_code(status: WaitStatus) -> u8 {
    let code = status.exit_status().or_else(|| Some(ENDED_BY_SIGNAL + status.terminating_signal()?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(FAILED)
}
