//! `weft keyring`: Consul's command for gossip encryption keys. weft has no gossip.

use std::ffi::OsString;

use weft_client::failure::{CommandResult, Failure};

const REASON: &str = "\
there is no keyring, because weft has no gossip. Agents use TLS 1.3 between each other. Their certificates are based on
the join secret (the key \"encrypt\"; `weft keygen` creates one) and are renewed automatically, or you provide them (the
block tls.internal_rpc). Before you change the join secret, `weft operator join-secret` shows who would be locked out.";

/// Explain what replaces Consul's gossip encryption keys
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft keygen          # create a join secret, for the key \"encrypt\"
  weft tls ca create   # create a CA, to provide your own certificates")]
pub(crate) struct Keyring {
    /// Consul's arguments, which are ignored
    #[arg(value_name = "ARGUMENT", trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    _arguments: Vec<OsString>,
}

impl Keyring {
    pub(crate) fn run(&self) -> CommandResult {
        Err(Failure::new(format!("error: {REASON}")))
    }
}
