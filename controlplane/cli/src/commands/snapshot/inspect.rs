//! `weft snapshot inspect`.

use std::path::PathBuf;

use super::verify;
use crate::failure::CommandResult;
use crate::output;

/// Verify a snapshot file and print its metadata
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft snapshot inspect backup.snap")]
pub(crate) struct Inspect {
    /// Snapshot file to verify
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

impl Inspect {
    pub(crate) fn run(&self) -> CommandResult {
        let meta = verify(&self.file)?;
        let lines = [
            ("ID", meta.id),
            ("Size", meta.size.to_string()),
            ("Index", meta.index.to_string()),
            ("Term", meta.term.to_string()),
            ("Version", meta.version.to_string()),
            ("Sealed", meta.sealed.to_string()),
        ];
        output::finish(&lines.map(|(name, value)| format!("{name:<13}{value}\n")).concat())
    }
}
