//! `weft tls cert create`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use rcgen::string::Ia5String;
use rcgen::{ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType};
use weft_client::failure::{CommandResult, Context, Failure};
use weft_client::input;
use weft_model::decode;
use weft_net::pem_files;

use super::files::{self, Readers};
use super::{check_name, params};
use crate::output;

const EXAMPLES: &str = "\
Examples:
  weft tls cert create --server --node s1 --additional-ipaddress 10.0.0.1       # for a server, with its address
  weft tls cert create --client                                                # for an agent or a sidecar
  weft tls cert create --cli                                                   # for the command line";

const WARNING: &str = "\
==> WARNING: Server Certificates grants authority to become a
    server and access all state in the cluster including root keys
    and all ACL tokens. Do not distribute them to production hosts
    that are not server nodes. Store them as securely as CA keys.";

/// Create a certificate and its private key, signed by the CA of "weft tls ca create"
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Create {
    /// Create a server certificate, for server.DATACENTER.DOMAIN
    #[arg(long)]
    server: bool,
    /// Create a client certificate, for client.DATACENTER.DOMAIN
    #[arg(long)]
    client: bool,
    /// Create a certificate for the command line, for cli.DATACENTER.DOMAIN
    #[arg(long)]
    cli: bool,
    /// Certificate of the CA [default: DOMAIN-agent-ca.pem]
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
    /// Private key of the CA [default: DOMAIN-agent-ca-key.pem]
    #[arg(long, value_name = "FILE")]
    key: Option<String>,
    /// Validity of the certificate in days
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36500))]
    days: u32,
    /// Name of the datacenter
    #[arg(long, value_name = "NAME", default_value = "dc1")]
    dc: String,
    /// DNS domain of the agents, the last part of the names in the certificate
    #[arg(long, value_name = "NAME", default_value = "consul")]
    domain: String,
    /// With --server: add the name NODE.server.DATACENTER.DOMAIN
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Additional DNS name besides localhost; may be given several times
    #[arg(long, value_name = "NAME")]
    additional_dnsname: Vec<String>,
    /// IP address to add to the certificate besides 127.0.0.1; may be given several times
    #[arg(long, value_name = "IP")]
    additional_ipaddress: Vec<String>,
}

/// The kind of program that uses a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CertificateRole {
    Server,
    Client,
    Cli,
}

impl CertificateRole {
    fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
            Self::Cli => "cli",
        }
    }

    /// The extended key usages of a certificate. Agents are both TLS clients and TLS servers.
    fn purposes(self) -> Vec<ExtendedKeyUsagePurpose> {
        match self {
            Self::Server | Self::Client => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
            Self::Cli => vec![ExtendedKeyUsagePurpose::ClientAuth],
        }
    }
}

impl Create {
    pub(crate) fn run(&self) -> CommandResult {
        let role = self.role()?;
        check_name("--domain", &self.domain)?;
        check_name("--dc", &self.dc)?;
        let names = self.names(role)?;
        let ca = self.ca.clone().unwrap_or_else(|| format!("{}-agent-ca.pem", self.domain));
        let ca_key = self.key.clone().unwrap_or_else(|| format!("{}-agent-ca-key.pem", self.domain));
        if role == CertificateRole::Server {
            output::print(WARNING)?;
        }
        let issuer = issuer(&ca, &ca_key)?;
        output::print(&format!("==> Using {ca} and {ca_key}"))?;

        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).context("cannot generate a key")?;
        let mut params = params(&self.own_name(role), self.days)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages = role.purposes();
        params.subject_alt_names = names;
        let certificate = params.signed_by(&pair, &issuer).context("cannot sign the certificate")?;
        let (cert, key) = self.free_names(role);
        files::create(&cert, &certificate.pem(), Readers::All)?;
        output::print(&format!("==> Saved {cert}"))?;
        files::create(&key, &pair.serialize_pem(), Readers::Owner)?;
        output::finish(&format!("==> Saved {key}"))
    }

    fn role(&self) -> Result<CertificateRole, Failure> {
        let role = match (self.server, self.client, self.cli) {
            (true, false, false) => CertificateRole::Server,
            (false, true, false) => CertificateRole::Client,
            (false, false, true) => CertificateRole::Cli,
            _ => return Err(Failure::new("Please provide either -server, -client, or -cli")),
        };
        if self.node.is_some() && role != CertificateRole::Server {
            return Err(Failure::new("-node requires -server"));
        }
        Ok(role)
    }

    fn own_name(&self, role: CertificateRole) -> String {
        format!("{}.{}.{}", role.name(), self.dc, self.domain)
    }

    /// The subject alternative names of a certificate: DNS names first, then IP addresses.
    fn names(&self, role: CertificateRole) -> Result<Vec<SanType>, Failure> {
        let own = self.own_name(role);
        let node = self.node.as_ref().map(|node| format!("{node}.{own}"));
        let names = self.additional_dnsname.iter().cloned().chain(node).chain([own, "localhost".to_owned()]);

        let mut alt_names = Vec::new();
        for name in names {
            let text = Ia5String::try_from(name.as_str())
                .map_err(|_| Failure::new(format!("{name:?} is not a valid DNS name")))?;
            alt_names.push(SanType::DnsName(text));
        }

        for address in &self.additional_ipaddress {
            let address: IpAddr =
                address.parse().map_err(|_| Failure::new(format!("{address:?} is not an IP address")))?;
            alt_names.push(SanType::IpAddress(address));
        }
        if role != CertificateRole::Cli {
            alt_names.push(SanType::IpAddress(Ipv4Addr::LOCALHOST.into()));
        }
        Ok(alt_names)
    }

    /// The file names for a new certificate and its key, with the first number for which neither file exists.
    fn free_names(&self, role: CertificateRole) -> (String, String) {
        let stem = |number: u32| format!("{}-{}-{}-{number}", self.dc, role.name(), self.domain);
        let mut pairs = (0..).map(|number| (format!("{}.pem", stem(number)), format!("{}-key.pem", stem(number))));
        let free = |(cert, key): &(String, String)| !files::exists(cert) && !files::exists(key);
        pairs.find(free).unwrap_or_else(|| (format!("{}.pem", stem(0)), format!("{}-key.pem", stem(0))))
    }
}

fn issuer(ca: &str, key: &str) -> Result<Issuer<'static, KeyPair>, Failure> {
    let read = |what: &str, file: &str| {
        let bytes = input::bytes(file).context(format!("Error reading {what}: {file}"))?;
        Ok::<_, Failure>(String::from_utf8_lossy(&decode::pem(&bytes)).into_owned())
    };
    let certificate = read("CA", ca)?;
    let private = read("CA key", key)?;
    pem_files::certified(Path::new(ca), Path::new(key)).map_err(|error| Failure::new(format!("{error:#}")))?;
    // The error's text is left out, because it could contain the private key.
    let pair = KeyPair::from_pem(&private).map_err(|_| Failure::new(format!("{key}: invalid private key")))?;
    Issuer::from_ca_cert_pem(&certificate, pair).context(ca)
}
