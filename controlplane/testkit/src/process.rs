//! Child processes that are killed when dropped, and `weft` commands.

use std::fs::File;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

/// A running process in its own process group, killed when dropped. If the test fails, the last lines of its log are
/// printed.
pub(crate) struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    pub(crate) fn start(name: &str, command: &mut Command, dir: &Path) -> Self {
        let log = dir.join(format!("{name}.log"));
        let file = File::options().create(true).append(true).open(&log).unwrap();
        let child = command
            .stdin(Stdio::null())
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .process_group(0)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {name} ({command:?}): {error}"));
        Self { name: name.to_owned(), child, log }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// The process's resident memory without mapped files, in KiB.
    pub(crate) fn memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    }

    /// Kills the process and its children with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.kill_with(&format!("-KILL -{}", self.child.id()));
        self.child.wait().unwrap();
    }

    /// Sends a signal to this process, not to its children.
    pub(crate) fn signal(&self, signal: &str) {
        self.kill_with(&format!("-{signal} {}", self.child.id()));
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

    fn kill_with(&self, arguments: &str) {
        let command = format!("kill {arguments}");
        // `kill` fails if the process has exited already.
        Command::new("sh").args(["-c", &command]).stderr(Stdio::null()).status().unwrap();
    }

    /// The exit status, if the process has exited.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let ended = self.ended();
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(40)..].join("\n");
            eprintln!("--- {} ({ended:?}), last lines of its log:\n{tail}", self.name);
        }
    }
}

/// The exit code and the output of a `weft` command.
pub(crate) struct Output {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs `weft` with these arguments and waits until it exits.
pub(crate) async fn run(arguments: &[&str]) -> Output {
    let output = tokio::process::Command::new(env!("CARGO_BIN_EXE_weft")).args(arguments).output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Output {
        code: output.status.code().unwrap_or_else(|| -output.status.signal().unwrap()),
        stdout: text(output.stdout),
        stderr: text(output.stderr),
    }
}
