//! The log files of the measured processes. If a process does not start, the error shows the last lines of its log.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::Context;

/// The number of last log lines that an error shows.
const SHOWN: usize = 20;

/// Appends stdout and stderr of a command to a file.
pub(crate) fn capture_output(command: &mut Command, file: &Path) -> anyhow::Result<()> {
    let log = File::options().create(true).append(true).open(file).with_context(|| file.display().to_string())?;
    command.stdout(log.try_clone()?).stderr(log);
    Ok(())
}

/// The last lines of a log file.
pub(crate) fn last_lines(file: &Path) -> String {
    let text = fs::read(file).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<_> = text.lines().collect();
    let shown = &lines[lines.len().saturating_sub(SHOWN)..];
    format!("last lines of its log:\n{}", shown.join("\n"))
}
