//! Child processes that are killed when dropped, and `weft` commands.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use super::{SECOND, binary, envoy_complaints, until_ok};

/// The root of the source tree.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).unwrap()
}

/// A running process in its own process group, killed when dropped or when the test's process ends. If the test fails,
/// the last lines of its log are printed.
///
/// Dropping it fails the test if the process or one of its children is an Envoy that has [complained](envoy_complaints).
pub struct Process {
    name: String,
    command: Command,
    child: Child,
    watchdog: Child,
    log: PathBuf,
    /// The log, positioned at the first line of this process. It stays readable after its folder is removed.
    own_lines: File,
    expected_complaints: Vec<&'static str>,
}

impl Process {
    /// Takes the command and starts it. Its output is appended to `NAME.log` in `dir`.
    pub fn start(name: &str, command: &mut Command, dir: &Path) -> Self {
        let log = dir.join(format!("{}.log", name.replace('/', ".")));
        let file = File::options().create(true).append(true).open(&log).unwrap();
        let mut own_lines = File::open(&log).unwrap();
        own_lines.seek(SeekFrom::End(0)).unwrap();

        command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file).process_group(0);
        let child = command.spawn().unwrap_or_else(|error| panic!("cannot start {name} ({command:?}): {error}"));
        let command = std::mem::replace(command, Command::new(""));
        let watchdog = watchdog(&child);
        Self { name: name.to_owned(), command, child, watchdog, log, own_lines, expected_complaints: Vec::new() }
    }

    /// Allows Envoy's complaints that contain this text, for a test that gives it an invalid configuration on purpose.
    pub fn expect_complaint(&mut self, text: &'static str) {
        self.expected_complaints.push(text);
    }

    /// Kills the process if it runs, and starts its command again.
    pub fn restart(&mut self) {
        self.kill();
        self.child = self.command.spawn().unwrap();
        self.watchdog = watchdog(&self.child);
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The process's resident memory without mapped files, in KiB.
    pub fn memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    }

    /// Kills the process and its children with SIGKILL.
    pub fn kill(&mut self) {
        // `wait` closes the watchdog's standard input.
        self.watchdog.wait().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends a signal to this process, not to its children.
    pub fn signal(&self, signal: &str) {
        let command = format!("kill -{signal} {}", self.child.id());
        // `kill` fails if the process has exited already.
        Command::new("sh").args(["-c", &command]).stderr(Stdio::null()).status().unwrap();
        // On a busy machine, the other threads run on until the one that gets SIGSTOP is scheduled.
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(5);
        while signal == "STOP" && !self.is_stopped() && std::time::Instant::now() < deadline {
            std::thread::yield_now();
        }
    }

    /// Whether no thread of the process runs.
    fn is_stopped(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).into_iter().flatten().flatten();
        let mut lines = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
        lines.all(|line| line.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with(['T', 'Z'])))
    }

    /// The exit status, if the process has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    /// Waits until the process has exited.
    pub async fn exit(&mut self) -> ExitStatus {
        let what = format!("{} exits", self.name);
        until_ok(&what, 40 * SECOND, async || self.ended().ok_or_else(|| "it still runs".to_owned())).await.0
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The last lines of the log with a heading, for the message about a failure.
    pub fn end_of_log(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        format!("last lines of its log:\n{}", lines[lines.len().saturating_sub(40)..].join("\n"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let ended = self.ended();
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- {} ({ended:?}), {}", self.name, self.end_of_log());
            return;
        }

        let mut log = Vec::new();
        self.own_lines.read_to_end(&mut log).unwrap();
        let log = String::from_utf8_lossy(&log);
        let mut complaints = envoy_complaints(&log);
        complaints.retain(|line| !self.expected_complaints.iter().any(|text| line.contains(text)));
        assert!(complaints.is_empty(), "{}: Envoy objects to its configuration:\n{}", self.name, complaints.join("\n"));
    }
}

/// Starts a shell that kills the process group of `child` when the shell's standard input is closed. A killed test runs
/// no destructors, but the kernel closes its end of the pipe. The shell has its own process group, because nextest and
/// Ctrl-C signal the whole group of the test.
fn watchdog(child: &Child) -> Child {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("read -r line; kill -KILL -{}", child.id())]).process_group(0);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

/// The exit code and the output of a `weft` command.
pub struct Output {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

/// Runs `weft` with these arguments and waits until it exits.
pub async fn run(arguments: &[&str]) -> Output {
    let output = tokio::process::Command::new(binary()).args(arguments).output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Output {
        code: output.status.code().unwrap_or_else(|| -output.status.signal().unwrap()),
        stdout: text(output.stdout),
        stderr: text(output.stderr),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scratch;

    #[test]
    fn a_process_is_killed_when_the_pipe_to_its_watchdog_is_closed() {
        let scratch = Scratch::new();
        let mut process = Process::start("sleep", Command::new("sleep").arg("60"), scratch.path());
        process.restart();
        assert_eq!(process.ended(), None);
        drop(process.watchdog.stdin.take());
        assert_eq!(process.child.wait().unwrap().signal(), Some(9));
    }
}
