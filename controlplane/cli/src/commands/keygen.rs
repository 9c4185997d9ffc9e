//! `weft keygen`.

use weft_client::failure::CommandResult;

use crate::output;

const EXAMPLES: &str = "\
Examples:
  weft keygen                                                            # 32 random bytes in base64, as in Consul
  echo \"encrypt = \\\"$(weft keygen)\\\"\" > /etc/weft.d/join-secret.hcl   # copy this file to every server
  (umask 077; weft keygen > /etc/weft.d/ca-seal.key)                   # for --ca-seal-key-file";

/// Generate a join secret, with which servers authenticate each other
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Keygen {}

impl Keygen {
    pub(crate) fn run(&self) -> CommandResult {
        output::finish(&weft_settings::join_secret::generate())
    }
}
