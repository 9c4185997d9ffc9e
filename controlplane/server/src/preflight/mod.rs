//! The first step of an agent's start, which `weft validate` runs too: all checks that need no network. It writes no
//! file, takes no lock and listens on no port, so it also works beside a running agent.
//!
//! ```text
//! Config ─check─> Findings ─┬─ the start ends at any problem
//!                           └─ `weft validate` adds the rehearsal of the first writes, and prints them
//! ```

mod documents;
mod paths;
mod ports;
mod rehearsal;

use anyhow::bail;
use weft_access::Acl;
use weft_membership::agent_tls::{self, NoCredentials};
use weft_settings::Config;

use crate::joining::is_alone;
use crate::listener_tls::TlsListeners;

/// What the checks have found.
#[derive(Debug, Default)]
pub struct Findings {
    /// The reasons why the agent does not start.
    pub problems: Vec<Problem>,
    pub warnings: Vec<String>,
}

/// A reason why the agent does not start.
#[derive(Debug)]
pub struct Problem {
    pub cause: Cause,
    pub message: String,
}

/// What has to change so that the agent starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A setting, or the content of a file that it names.
    Invalid,
    /// The configuration lacks something that another file or a flag can add.
    Incomplete,
    /// The files, permissions or addresses of this machine. The agent may start elsewhere, or as another user.
    Machine,
}

/// Checks a configuration as the start does, and makes the agent's first writes to a state in memory. Blocks.
pub async fn dry_run(config: &Config) -> Findings {
    let mut findings = check(config);
    rehearsal::run(config, &mut findings).await;
    findings
}

/// Checks the configuration of an agent that is starting, and logs the warnings. Blocks.
///
/// # Errors
/// All reasons why the agent cannot start.
pub(crate) fn before_start(config: &Config) -> anyhow::Result<()> {
    let findings = check(config);
    for warning in &findings.warnings {
        tracing::warn!("{warning}");
    }

    let messages: Vec<_> = findings.problems.into_iter().map(|problem| problem.message).collect();
    if !messages.is_empty() {
        bail!("{}", messages.join("\n"));
    }
    Ok(())
}

fn check(config: &Config) -> Findings {
    let mut findings = Findings::default();
    ports::check(config, &mut findings);
    paths::check(config, &mut findings);
    documents::check(config, &mut findings);
    findings.record(Cause::Machine, Acl::new(config).map(drop));

    if let Err(error) = TlsListeners::load(config.client_tls.clone()) {
        findings.record(cause_of_tls_error(&error), Err(error));
    }

    // A machine with a join token gets its credentials from the servers.
    if config.machine.is_none() {
        match agent_tls::check(config, is_alone(config)) {
            Ok(warnings) => findings.warnings.extend(warnings.into_iter().map(str::to_owned)),
            Err(error) => findings.record(cause_of_tls_error(&error), Err(error)),
        }
    }
    findings
}

fn cause_of_tls_error(error: &anyhow::Error) -> Cause {
    if error.is::<NoCredentials>() {
        Cause::Incomplete
    } else if error.chain().any(<dyn std::error::Error>::is::<std::io::Error>) {
        Cause::Machine
    } else {
        Cause::Invalid
    }
}

impl Findings {
    fn record(&mut self, cause: Cause, checked: anyhow::Result<()>) {
        if let Err(error) = checked {
            self.problems.push(Problem { cause, message: format!("{error:#}") });
        }
    }
}
