//! Replaces this process with Envoy.
//!
//! The bootstrap contains the ACL token, so it has no name in the file system: it is a deleted temporary file that
//! Envoy inherits as standard input and opens as `/dev/fd/0`.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, Seek, Write};
use std::os::unix::process::CommandExt;
use std::process::Command;

use weft_client::failure::{Failure, plain_io};

use super::drain::Drain;
use super::relay::Relay;
use super::socket::Socket;

/// Arguments that only make sense with Envoy's hot restart.
const HOT_RESTART: &[&str] =
    &["--restart-epoch", "--hot-restart-version", "--parent-shutdown-time-s", "--base-id", "--use-dynamic-base-id"];

const ADMIN_FILE: &str = "--admin-address-path";

const DRAIN_TIME: &str = "--drain-time-s";
/// How long connections stay open after the listener that accepted them was replaced. With Envoy's default of ten
/// minutes, a TCP connection would survive the intention that denies it for as long.
const DRAIN_SECONDS: &str = "1";
const DRAIN_STRATEGY: &str = "--drain-strategy";
/// Envoy's drain strategy. With `gradual` and a drain time of one second, Envoy would tell no HTTP client to reconnect,
/// and requests in progress at the end of the drain time would fail.
const IMMEDIATE: &str = "immediate";

/// The processes that run beside Envoy.
pub struct Children {
    pub drain: Drain,
    pub relay: Option<(Relay, Socket)>,
    /// The socket of the advisor, which runs in the process of `drain`.
    pub advisor: Option<Socket>,
}

/// Starts the helper processes, and replaces this process with Envoy. `extra` has the user's arguments for Envoy.
/// Returns only on failure.
pub fn replace_process(binary: &str, bootstrap: &str, extra: &[OsString], children: &Children) -> Failure {
    let Children { drain, relay, advisor } = children;
    let bootstrap_file = match bootstrap_file(bootstrap) {
        Ok(file) => file,
        Err(error) => return Failure::new(format!("==> cannot pass the bootstrap to Envoy: {}", plain_io(&error))),
    };

    let mut arguments = arguments(extra);
    // A hot restart rules out draining: the old Envoy gets SIGTERM when the admin interface already belongs to the new one.
    let drains = !drain.grace_period.is_zero() && !has_any_flag(extra, HOT_RESTART);
    let started = if drains { drain.start(advisor.as_ref()) } else { drain.start_for_probes(advisor.as_ref()) };
    match started {
        Ok(address_file) => {
            // If Envoy chooses its admin port, the child process learns it through this file.
            if drain.admin.port() == 0 && !has_any_flag(extra, &[ADMIN_FILE]) {
                arguments.extend([ADMIN_FILE.into(), address_file.into()]);
            }
        }
        Err(error) if drains => eprintln!("==> SIGTERM will end Envoy's running calls: {}", plain_io(&error)),
        Err(error) => eprintln!("==> `weft verify` cannot probe this Envoy: {}", plain_io(&error)),
    }

    // The relay starts second and inherits the blocked SIGTERM, so it keeps running while Envoy drains.
    if let Some((relay, socket)) = relay
        && let Err(error) = relay.start(socket)
    {
        return Failure::new(format!("==> cannot start the relay of Envoy's configuration: {}", plain_io(&error)));
    }

    let error = Command::new(binary).args(arguments).stdin(bootstrap_file).exec();
    if error.kind() == ErrorKind::NotFound && !binary.contains('/') {
        return Failure::new(format!(
            "==> Couldn't find {binary} on PATH: install Envoy, or name it with --envoy-binary"
        ));
    }
    Failure::new(format!("==> Failed to exec {binary}: {}", plain_io(&error)))
}

fn bootstrap_file(bootstrap: &str) -> io::Result<File> {
    let mut file = memory_file()?;
    file.write_all(bootstrap.as_bytes())?;
    file.rewind()?;
    Ok(file)
}

/// A file without a name that takes no space on a disk.
pub(crate) fn memory_file() -> io::Result<File> {
    Ok(rustix::fs::memfd_create("weft", rustix::fs::MemfdFlags::CLOEXEC)?.into())
}

/// Envoy's arguments: those of the user, and defaults for what the user did not set.
fn arguments(extra: &[OsString]) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = vec!["--config-path".into(), "/dev/fd/0".into()];

    // Hot restart shares memory between all Envoys of a host, so it is off unless the user sets it up.
    if !has_any_flag(extra, HOT_RESTART) && !has_any_flag(extra, &["--disable-hot-restart"]) {
        arguments.push("--disable-hot-restart".into());
    }

    if !has_any_flag(extra, &[DRAIN_TIME]) {
        arguments.extend([DRAIN_TIME.into(), DRAIN_SECONDS.into()]);
        if !has_any_flag(extra, &[DRAIN_STRATEGY]) {
            arguments.extend([DRAIN_STRATEGY.into(), IMMEDIATE.into()]);
        }
    }

    arguments.extend_from_slice(extra);
    arguments
}

/// Whether one of these flags is among the arguments, as `--flag` or `--flag=value`.
fn has_any_flag(arguments: &[OsString], flags: &[&str]) -> bool {
    arguments.iter().filter_map(|argument| argument.to_str()).any(|argument| {
        let name = argument.split_once('=').map_or(argument, |(name, _value)| name);
        flags.contains(&name)
    })
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;

    fn given(extra: &[&str]) -> String {
        let extra: Vec<_> = extra.iter().map(OsString::from).collect();
        arguments(&extra)[2..].join(OsStr::new(" ")).into_string().unwrap_or_default()
    }

    #[test]
    fn hot_restart_is_off_unless_asked_for() {
        assert_eq!(
            given(&["-l", "debug"]),
            "--disable-hot-restart --drain-time-s 1 --drain-strategy immediate -l debug"
        );
        assert_eq!(given(&["--base-id=7"]), "--drain-time-s 1 --drain-strategy immediate --base-id=7");
        assert_eq!(
            given(&["--disable-hot-restart"]),
            "--drain-time-s 1 --drain-strategy immediate --disable-hot-restart"
        );
    }

    #[test]
    fn the_drain_time_is_short_unless_another_is_given() {
        assert_eq!(given(&["--drain-time-s", "60"]), "--disable-hot-restart --drain-time-s 60");
        assert_eq!(given(&["--drain-time-s=60"]), "--disable-hot-restart --drain-time-s=60");
        let gradual = "--disable-hot-restart --drain-time-s 1 --drain-strategy gradual";
        assert_eq!(given(&["--drain-strategy", "gradual"]), gradual);
    }
}
