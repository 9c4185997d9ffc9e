//! `weft validate`.

use std::path::PathBuf;

use weft_client::failure::{CommandResult, Context, DONE, Failure};
use weft_model::Faults;
use weft_server::certificates::{self, Report};
use weft_settings::{Config, Flags};

use crate::commands::agent::Format;
use crate::output;

const EXAMPLES: &str = "\
Examples:
  weft validate /etc/weft.d                    # all files in a directory
  weft validate base.hcl services.json && weft reload
  weft validate server.pem server-key.pem      # names and expiry of a certificate, and a check of its key";

/// Validate configuration files and certificates, without starting an agent
///
/// The files are read as "weft agent" reads them, certificates included, and must be sufficient to start an agent with
/// --data-dir and --retry-join. For files with certificates and keys, the command prints their content and checks that
/// they match.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Validate {
    /// Files and directories to validate, in the order in which they are read
    #[arg(value_name = "FILE|DIR")]
    config: Vec<PathBuf>,
    /// Format of the configuration files, regardless of their extension
    #[arg(long, value_name = "json|hcl|toml")]
    config_format: Option<Format>,
    /// Print nothing if the configuration is valid
    #[arg(long)]
    quiet: bool,
}

/// Loads the configuration files. Required settings that flags of `weft agent` can provide may be missing.
fn load(mut flags: Flags, quiet: bool) -> Result<Config, Faults> {
    let faults = match weft_settings::load(&flags) {
        Ok(config) => return Ok(config),
        Err(faults) => faults,
    };
    if !faults.0.iter().all(|fault| weft_settings::is_fixable_by_flag(&fault.message)) {
        return Err(faults);
    }
    if !quiet {
        faults.0.iter().for_each(|fault| eprintln!("Note: {}", fault.message));
    }
    flags.data_dir.get_or_insert_with(|| "/".into());
    flags.retry_join.push("127.0.0.1".to_owned());
    weft_settings::load(&flags)
}

impl Validate {
    pub(crate) fn run(&self) -> CommandResult {
        if self.config.is_empty() {
            return Err(Failure::new("Must specify at least one config file or directory"));
        }
        if self.config_format.is_none() && self.config.iter().all(|file| certificates::is_certificate_file(file)) {
            let report = certificates::of_files(&self.config);
            output::print(&report.found.join("\n"))?;
            return self.report_certificates(&report);
        }
        let (config, config_format) = (self.config.clone(), self.config_format.map(Into::into));
        let flags = Flags { config, config_format, ..Flags::default() };
        let config = load(flags, self.quiet)
            .map_err(|faults| faults.to_string().trim_end().to_owned())
            .context("Config validation failed")?;
        if !self.quiet {
            for words in config.warnings() {
                eprintln!("Note: {words}");
            }
        }
        self.report_certificates(&certificates::of_config(&config))?;
        if !self.quiet {
            output::print("Configuration is valid!")?;
        }
        Ok(DONE)
    }

    /// Prints the warnings about the validated certificates, and returns the certificates' faults as an error.
    fn report_certificates(&self, report: &Report) -> CommandResult {
        if !self.quiet {
            report.warnings.iter().for_each(|words| eprintln!("Note: {words}"));
        }
        if report.faults.is_empty() {
            return Ok(DONE);
        }
        Err(Failure::new(format!("Certificate validation failed: {}", report.faults.join("\n"))))
    }
}
