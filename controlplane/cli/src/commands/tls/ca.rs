//! `weft tls ca create`.

use rcgen::{BasicConstraints, GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints};
use weft_client::failure::{CommandResult, Context};

use super::files::{self, Readers};
use super::{check_name, params};
use crate::output;

const EXAMPLES: &str = "\
Examples:
  weft tls ca create                                   # consul-agent-ca.pem and consul-agent-ca-key.pem
  weft tls ca create --days 3650 --name-constraint --additional-name-constraint internal.example";

/// Create a certificate authority (CA): its certificate and its private key
///
/// Anyone with the private key can act as a server: keep it off the machines that run agents.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Create {
    /// DNS domain, which is part of the file names and permitted by --name-constraint
    #[arg(long, value_name = "NAME", default_value = "consul")]
    domain: String,
    /// Validity of the certificate in days
    #[arg(long, value_name = "DAYS", default_value_t = 1825, value_parser = clap::value_parser!(u32).range(1..=36500))]
    days: u32,
    /// Restrict the CA to certificates for localhost and names in the domain
    #[arg(long)]
    name_constraint: bool,
    /// Additional domain for which the CA may issue certificates; may be given several times
    #[arg(long, value_name = "NAME", requires = "name_constraint")]
    additional_name_constraint: Vec<String>,
}

impl Create {
    pub(crate) fn run(&self) -> CommandResult {
        check_name("--domain", &self.domain)?;
        let cert = format!("{}-agent-ca.pem", self.domain);
        let key = format!("{}-agent-ca-key.pem", self.domain);
        // If the file of the certificate or of the key exists, neither is written.
        if let Some(name) = [&cert, &key].into_iter().find(|name| files::exists(name)) {
            return Err(files::already_exists(name));
        }

        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).context("cannot generate a key")?;
        let mut params = params(&format!("Weft Agent CA {:x}", rand::random::<u64>()), self.days)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages =
            vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        if self.name_constraint {
            let names = self.additional_name_constraint.iter().chain([&self.domain]).cloned();
            let permitted = names.chain(["localhost".to_owned()]).map(GeneralSubtree::DnsName).collect();
            params.name_constraints =
                Some(NameConstraints { permitted_subtrees: permitted, excluded_subtrees: Vec::new() });
        }
        let certificate = params.self_signed(&pair).context("cannot create the certificate")?;

        files::create(&cert, &certificate.pem(), Readers::All)?;
        output::print(&format!("==> Saved {cert}"))?;
        files::create(&key, &pair.serialize_pem(), Readers::Owner)?;
        output::finish(&format!("==> Saved {key}"))
    }
}
