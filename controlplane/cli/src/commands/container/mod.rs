//! `weft container`, the entry point of the container image.
//!
//! ```text
//! arguments, environment ─> command line ─┬─> this process executes the command
//!                                         └─> as PID 1: `init` runs the command in a child process
//! ```
//!
//! Arguments and variables have the same meaning as for the entry point of Consul's image.

mod init;

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, Failure, plain_io};

use crate::cli::run_async;

const DATA_DIR: &str = "/var/lib/weft";
const CONFIG_DIR: &str = "/etc/weft.d";

/// Flags of weft itself, which need no command.
const ROOT_FLAGS: [&[u8]; 5] = [b"h", b"help", b"v", b"V", b"version"];

/// Run a command as the entry point of a container
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft container -- agent --server --bootstrap-expect 1
  weft container -- --dev --client 0.0.0.0                # flags without a command are for weft agent
  weft container -- members")]
pub(crate) struct Container {
    /// The weft command to run, and its arguments
    #[arg(value_name = "ARGUMENT", trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

impl Container {
    pub(crate) fn run(&self, env: &Env) -> CommandResult {
        let mut command = Command::new(std::env::current_exe().context("cannot find the weft binary")?);
        command.args(command_line(&self.arguments, env));
        if std::process::id() == 1 {
            return run_async(init::run(command));
        }
        Err(Failure::new(format!("cannot run weft: {}", plain_io(&command.exec()))))
    }
}

/// Builds the arguments of the `weft` command that runs in the container. For `weft agent`, given flags win over
/// environment variables.
fn command_line(given: &[OsString], env: &Env) -> Vec<OsString> {
    let caller = match given.split_first() {
        Some((first, rest)) if first == "agent" => rest,
        Some((first, _)) if is_flag_of_an_agent(first.as_bytes()) => given,
        Some(_) | None => return given.to_vec(),
    };
    let mut line = vec!["agent".to_owned(), format!("--config-dir={}", env.get("CONFIG_DIR").unwrap_or(CONFIG_DIR))];
    // With --dev, the agent would warn that it does not use the data directory.
    if !caller.iter().any(|word| word == "-dev" || word == "--dev") {
        line.push(format!("--data-dir={}", env.get("DATA_DIR").unwrap_or(DATA_DIR)));
    }
    line.extend(env.get("BIND_INTERFACE").map(|name| format!("--bind={}", address_of(name))));
    line.extend(env.get("CLIENT_INTERFACE").map(|name| format!("--client={}", address_of(name))));
    line.extend(env.named("LOCAL_CONFIG").map(|(name, _)| format!("--config-variable={name}")));
    line.into_iter().map(OsString::from).chain(caller.iter().cloned()).collect()
}

fn is_flag_of_an_agent(word: &[u8]) -> bool {
    let name = word.strip_prefix(b"--").or_else(|| word.strip_prefix(b"-"));
    name.is_some_and(|name| !ROOT_FLAGS.contains(&name))
}

/// Returns a go-sockaddr template for the first IPv4 address of an interface, 127.0.0.1 included.
fn address_of(interface: &str) -> String {
    let name = regex::escape(interface);
    format!("{{{{ GetAllInterfaces | include \"name\" `^{name}$` | include \"type\" \"ipv4\" | attr \"address\" }}}}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line<const N: usize>(given: &str, env: [(&str, &str); N]) -> String {
        let given: Vec<OsString> = given.split_whitespace().map(OsString::from).collect();
        let words = command_line(&given, &Env::from(env));
        words.iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn an_agent_gets_its_directories_and_flags_imply_an_agent() {
        let wanted = "agent --config-dir=/etc/weft.d --data-dir=/var/lib/weft -server -client 0.0.0.0";
        assert_eq!(line("agent -server -client 0.0.0.0", []), wanted);
        assert_eq!(line("-server -client 0.0.0.0", []), wanted);
        assert_eq!(line("agent", []), "agent --config-dir=/etc/weft.d --data-dir=/var/lib/weft");
        assert_eq!(line("agent -dev", []), "agent --config-dir=/etc/weft.d -dev");
    }

    #[test]
    fn other_commands_are_not_changed() {
        for given in ["members", "kv put agent -dev", "--version", "-v", "-h", "--help", ""] {
            assert_eq!(line(given, [("CONSUL_LOCAL_CONFIG", "{}"), ("CONSUL_BIND_INTERFACE", "eth0")]), given);
        }
    }

    #[test]
    fn variables_become_flags_before_those_of_the_caller() {
        let env = [
            ("CONSUL_DATA_DIR", "/consul/data"),
            ("CONSUL_CONFIG_DIR", "/consul/config"),
            ("WEFT_BIND_INTERFACE", "eth0.7"),
            ("CONSUL_BIND_INTERFACE", "eth1"),
            ("CONSUL_CLIENT_INTERFACE", "lo"),
            ("CONSUL_LOCAL_CONFIG", "{\"encrypt\": \"secret\"}"),
        ];
        let address = |name: &str| {
            format!(
                "{{{{ GetAllInterfaces | include \"name\" `^{name}$` | include \"type\" \"ipv4\" | attr \"address\" }}}}"
            )
        };
        let wanted = format!(
            "agent --config-dir=/consul/config --data-dir=/consul/data --bind={} --client={} \
             --config-variable=CONSUL_LOCAL_CONFIG --server --bind 10.0.0.1",
            address("eth0\\.7"),
            address("lo")
        );
        assert_eq!(line("agent --server --bind 10.0.0.1", env), wanted);
    }

    #[test]
    fn empty_variables_are_ignored() {
        let env = [("CONSUL_LOCAL_CONFIG", ""), ("CONSUL_BIND_INTERFACE", ""), ("CONSUL_DATA_DIR", "")];
        assert_eq!(line("agent", env), line("agent", []));
    }
}
