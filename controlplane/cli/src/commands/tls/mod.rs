//! `weft tls`: creates a CA and certificates in files, for agents and their clients.

mod ca;
mod cert;
mod files;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Subcommand;
use rcgen::{CertificateParams, DistinguishedName, DnType, date_time_ymd};
use weft_client::failure::{CommandResult, Context, Failure};

/// Create a CA and certificates for agents and their clients
#[derive(Debug, Subcommand)]
pub(crate) enum Tls {
    /// Create a certificate authority (CA)
    #[command(subcommand)]
    Ca(Ca),
    /// Create certificates that the CA signs
    #[command(subcommand)]
    Cert(Cert),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Ca {
    Create(ca::Create),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Cert {
    Create(cert::Create),
}

impl Tls {
    pub(crate) fn run(&self) -> CommandResult {
        match self {
            Self::Ca(Ca::Create(create)) => create.run(),
            Self::Cert(Cert::Create(create)) => create.run(),
        }
    }
}

/// The rcgen parameters of a certificate that is valid for this many days from now on.
fn params(common_name: &str, days: u32) -> Result<CertificateParams, Failure> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the system clock is before 1970")?;
    let date = |since: Duration| date_time_ymd(1970, 1, 1) + Duration::from_secs(since.as_secs());
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = date(now);
    params.not_after = date(now + Duration::from_secs(u64::from(days) * 24 * 3600));
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Refuses names of domains and datacenters that cannot be part of a file name.
fn check_name(what: &str, text: &str) -> Result<(), Failure> {
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if !text.is_empty() && text.chars().all(good) {
        return Ok(());
    }
    Err(Failure::new(format!("{what} {text:?}: expected only letters, digits, -, _ and .")))
}
