//! `weft exec`: Consul's command for running commands on other nodes, which weft does not do.

use std::ffi::OsString;

use weft_client::failure::{CommandResult, Failure};

const REASON: &str = "\
weft does not run commands on other nodes: anyone who may write a key would be root on all of them. Use ssh, or run
`weft watch --type event --name NAME COMMAND` on the nodes, and send the event with `weft event --name NAME`.";

/// Explain why weft does not run commands on other nodes, and what to do instead
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft watch --type event --name deploy ./deploy.sh   # on each node
  weft event --name deploy                            # on any node")]
pub(crate) struct Exec {
    /// Consul's arguments, which are ignored
    #[arg(value_name = "ARGUMENT", trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    _arguments: Vec<OsString>,
}

impl Exec {
    pub(crate) fn run(&self) -> CommandResult {
        Err(Failure::new(REASON))
    }
}
