//! The plugin as a program. CRI-O deletes a pod with the plugins that created it, so this program stays on the node after weft
//! is removed, and then only passes results on.

mod json;
mod operation;

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::{env, io};

use operation::{Invocation, SOCKET, argument, plugin};

/// The error code of the CNI specification for "try again later".
const TRANSIENT: u8 = 11;

fn main() -> ExitCode {
    match run() {
        Ok(None) => {}
        Ok(Some(result)) => println!("{result}"),
        Err(error) => {
            println!(r#"{{"cniVersion":"1.0.0","code":{TRANSIENT},"msg":{:?}}}"#, error.to_string());
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

fn run() -> io::Result<Option<String>> {
    let variable = |name: &str| env::var(name).unwrap_or_default();
    let program = env::args().next().unwrap_or_default();
    let arguments = variable("CNI_ARGS");

    // A pod with such a file has no init container that would wait for its proxy.
    let uid = argument(&arguments, "K8S_POD_UID");
    let is_required = uid.is_some_and(|uid| Path::new(&format!("{program}.pods/{uid}")).is_file());

    // The full path of the socket could be too long for an address.
    let has_agent = env::set_current_dir(format!("{program}.d")).is_ok();

    // This is the startup probe of the agent, which opens the socket after its trials.
    if env::args().nth(1).as_deref() == Some("--ping") {
        UnixStream::connect(SOCKET)?;
        return Ok(None);
    }

    plugin(&Invocation {
        command: &variable("CNI_COMMAND"),
        arguments: &arguments,
        netns: &variable("CNI_NETNS"),
        config: &io::read_to_string(io::stdin())?,
        is_required,
        has_agent,
    })
}
