//! `weft man`: writes manual pages, for packages.

use std::path::PathBuf;

use clap_mangen::generate_to;
use weft_client::failure::{CommandResult, DONE, Failure};

use crate::cli::Cli;

/// Write a manual page for each command
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft man /usr/local/share/man/man1
  man weft-agent")]
pub(crate) struct Man {
    /// Directory for the manual pages, which is created if it does not exist
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

impl Man {
    pub(crate) fn run(&self) -> CommandResult {
        // The version is given without a "v", because the manual pages add one.
        let command = <Cli as clap::CommandFactory>::command().version(env!("CARGO_PKG_VERSION"));
        std::fs::create_dir_all(&self.dir)
            .and_then(|()| generate_to(command, &self.dir))
            .map_err(|error| Failure::new(format!("{}: {error}", self.dir.display())))?;
        Ok(DONE)
    }
}
