//! Hosts in network namespaces, the links between them, and the commands that run on them.
//!
//! A test with hosts runs [`in_own_network`](crate::in_own_network), so that it cannot change the network or the mounts
//! of the real machine. Its namespace is [`Host::OWN`], where agents, sidecars and backends of the test run too.

use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use super::isolation::has_own_network;
use super::{Process, SECOND, until_ok};

/// The result of [`Host::curl`] if the connection was refused, as at a port without a listener.
pub const REFUSED: &str = "<connection refused>";
/// The result if the connection was accepted, and closed or reset without an HTTP response. A proxy denies TCP in this
/// way, and a TLS listener does so after an alert.
pub const CLOSED: &str = "<connection closed>";
/// The result if nothing has arrived in time, as when a firewall drops the packets.
pub const TIMED_OUT: &str = "<timed out>";

/// A network namespace, and the user that runs commands in it. All hosts share the file system and the processes of
/// the test, and exist until it ends.
///
/// Commands are scripts for `sh -e`.
#[derive(Clone, Copy, Debug)]
pub struct Host {
    /// The process that keeps the namespace alive; `None`: the namespace of the test.
    holder: Option<u32>,
    /// `None`: root.
    user: Option<u32>,
}

/// Making hosts.
impl Host {
    /// Root in the namespace of the test.
    pub const OWN: Self = Self { holder: None, user: None };

    /// Creates a host that has only its loopback interface.
    pub fn new() -> Self {
        let mut holder = Self::OWN.command("exec unshare --net sh -ec 'ip link set lo up; echo; read -r _'");
        let mut holder = holder.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        holder.stdout.take().unwrap().read_exact(&mut [0]).expect("the holder of the namespace prints a line");

        let host = Self { holder: Some(holder.id()), user: None };
        // The holder exits when the kernel closes its standard input, at the end of the test's process.
        std::mem::forget(holder);
        host
    }

    /// Creates a host, and [links](Self::link) this one to it.
    pub fn neighbour(self, number: u8) -> Self {
        let neighbour = Self::new();
        self.link(neighbour, number);
        neighbour
    }

    /// Connects two hosts by an interface that both call `toNUMBER`. This host gets `10.NUMBER.0.1/24` and
    /// `fdNUMBER::1/64`, and the other one the addresses that end in 2. The number has two digits.
    pub fn link(self, other: Self, number: u8) {
        self.sh(&format!("ip link add to{number} type veth peer name to{number} netns {}", other.netns()));
        for (host, last) in [(self, 1), (other, 2)] {
            host.sh(&format!(
                "ip addr add 10.{number}.0.{last}/24 dev to{number}
                ip addr add fd{number}::{last}/64 dev to{number} nodad
                ip link set to{number} up"
            ));
        }
    }

    /// The same host, with commands that run as this user.
    pub const fn as_user(self, uid: u32) -> Self {
        Self { user: Some(uid), ..self }
    }

    /// The path of the network namespace.
    pub fn netns(self) -> String {
        format!("/proc/{}/ns/net", self.holder.unwrap_or_else(std::process::id))
    }
}

/// Running commands.
impl Host {
    /// Runs a script that must succeed, and returns its standard output. It blocks the test's thread, so a script that
    /// needs an answer from the test's own process belongs in [`Self::run`].
    #[track_caller]
    pub fn sh(self, script: &str) -> String {
        match result_of(self.command(script).output().unwrap()) {
            Ok(printed) => printed,
            Err(printed) => panic!("{self:?}: {script}: {printed}"),
        }
    }

    /// Runs a script, and returns its standard output.
    ///
    /// # Errors
    /// All that the script has printed, if it fails.
    pub async fn run(self, script: &str) -> Result<String, String> {
        result_of(tokio::process::Command::from(self.command(script)).output().await.unwrap())
    }

    /// Runs a script that must fail and print this reason, and returns all that it has printed.
    pub async fn fails_with(self, script: &str, reason: &str) -> String {
        match self.run(script).await {
            Err(printed) if printed.contains(reason) => printed,
            other => panic!("{self:?}: {script}: expected a failure with {reason:?}, found {other:?}"),
        }
    }

    /// Starts the one command of `line`, whose process is the returned one.
    pub fn start(self, name: &str, line: &str, dir: &Path) -> Process {
        Process::start(name, &mut self.command(&format!("exec {line}")), dir)
    }

    /// Calls a URL with curl, and accepts any certificate. Returns the body of the response, or [`REFUSED`], [`CLOSED`]
    /// or [`TIMED_OUT`], or curl's message about any other failure.
    pub async fn curl(self, arguments: &str) -> String {
        let printed = match self.run(&format!("curl -vsSgk --noproxy '*' --max-time 5 {arguments}")).await {
            Ok(body) => return body,
            Err(printed) => printed,
        };

        let has_code = |code: u8| printed.contains(&format!("curl: ({code})"));
        // A reset that immediately follows the handshake makes `connect` fail too. curl takes a TLS alert for HTTP/0.9.
        let is_closed = ["Connection reset", "Received HTTP/0.9"].iter().any(|text| printed.contains(text));
        if is_closed || [35, 52, 55, 56].into_iter().any(has_code) {
            CLOSED.to_owned()
        } else if has_code(7) && printed.contains("Connection refused") {
            REFUSED.to_owned()
        } else if has_code(28) {
            TIMED_OUT.to_owned()
        } else {
            printed
        }
    }

    /// Waits until [`Self::curl`] has this result.
    pub async fn until_curl(self, arguments: &str, wanted: &str) {
        until_ok(&format!("curl {arguments} gives {wanted:?} to {self:?}"), 10 * SECOND, async || {
            let result = self.curl(arguments).await;
            if result == wanted { Ok(()) } else { Err(result) }
        })
        .await;
    }

    /// `nsenter` and `setpriv` replace themselves by the next program, so the shell is the started process.
    fn command(self, script: &str) -> Command {
        assert!(has_own_network(), "a test with hosts must begin with `in_own_network`");

        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.netns()));
        if let Some(uid) = self.user {
            command.args(["setpriv", "--clear-groups", &format!("--reuid={uid}")]);
        }
        command.args(["/bin/sh", "-ec", script]).stdin(Stdio::null());
        command
    }
}

fn result_of(ended: Output) -> Result<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if ended.status.success() { Ok(text(&ended.stdout)) } else { Err(text(&[ended.stdout, ended.stderr].concat())) }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::in_own_network;

    #[tokio::test]
    async fn a_failed_call_names_its_reason() {
        if !in_own_network() {
            return;
        }
        let user = Host::OWN.neighbour(77).as_user(2001);
        assert_eq!(user.sh("id -u; ip -br -4 addr show to77 | grep -o '10.*/24'"), "2001\n10.77.0.2/24\n");
        user.fails_with("ip link set lo down", "Operation not permitted").await;
        assert_eq!(user.curl("10.77.0.1").await, REFUSED);

        let listener = TcpListener::bind("10.77.0.1:80").await.unwrap();
        let (result, ()) = tokio::join!(user.curl("10.77.0.1"), async { drop(listener.accept().await) });
        assert_eq!(result, CLOSED);
        assert_eq!(user.curl("10.77.0.1 --max-time 0.2").await, TIMED_OUT);
        assert!(user.curl("--misspelled").await.contains("is unknown"));
    }

    #[test]
    #[should_panic(expected = "in_own_network")]
    fn no_command_runs_in_the_network_of_the_machine() {
        Host::OWN.sh("true");
    }
}
