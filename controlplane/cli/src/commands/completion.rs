//! `weft completion`.

use clap_complete::{Shell, generate};
use weft_client::failure::CommandResult;

use crate::cli::Cli;
use crate::output;

/// Print a completion script for a shell
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft completion bash > /etc/bash_completion.d/weft
  weft completion zsh > \"${fpath[1]}/_weft\"
  weft completion fish > ~/.config/fish/completions/weft.fish")]
pub(crate) struct Completion {
    /// Name of the shell
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

impl Completion {
    pub(crate) fn run(&self) -> CommandResult {
        let mut script = Vec::new();
        generate(self.shell, &mut <Cli as clap::CommandFactory>::command(), "weft", &mut script);
        output::finish(&String::from_utf8_lossy(&script))
    }
}
