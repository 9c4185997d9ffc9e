//! Inspects certificate files: host names, expiry, and reasons why clients would refuse them. `weft validate` prints
//! the report, and an agent warns before its own certificates expire.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use weft_api::status::{Renewal, certificate_condition};
use weft_base::clock_jumps::ClockJumps;
use weft_host::now;
use weft_host::status::StatusBoard;
use weft_model::{Timestamp, rfc3339};
use weft_net::pem_files;
use weft_policy::status::{Code, Grade, Observation};
use weft_settings::{CertificateFiles, Config, TlsSettings};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;

use crate::listener_tls::TlsListeners;

const DAY: u64 = 24 * 3600;

/// How often an agent checks its certificates.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The findings about certificate files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// A description of each certificate and key.
    pub found: Vec<String>,
    /// Upcoming or possible problems with the certificates.
    pub warnings: Vec<String>,
    /// Errors.
    pub faults: Vec<String>,
}

/// Inspects the certificate files of a configuration. Files that cannot be loaded are left to `preflight`. Blocks.
#[must_use]
pub fn of_config(config: &Config) -> Report {
    let mut report = Report::default();
    for (name, settings) in [("HTTPS", &config.client_tls.https), ("gRPC TLS", &config.client_tls.grpc)] {
        if let Some(settings) = settings {
            report.check_port(name, settings);
        }
    }
    if let Some(files) = &config.security.certificates {
        report.check_validity(&files.cert);
    }
    // Several listeners may use the same file: report each of its problems once.
    for messages in [&mut report.warnings, &mut report.faults] {
        messages.sort();
        messages.dedup();
    }
    report
}

/// Inspects files with certificates and keys. Blocks.
#[must_use]
pub fn of_files(files: &[PathBuf]) -> Report {
    let mut report = Report::default();
    let mut leaves = Vec::new();
    let mut keys = Vec::new();

    for file in files {
        let name = file.display();
        let has_key = pem_files::private_key(file).is_ok();
        if has_key {
            report.found.push(format!("{name}: a private key"));
            keys.push(file);
        }

        match pem_files::certificates(file) {
            Ok(found) => {
                report.found.extend(found.iter().map(|der| format!("{name}: {}", describe(der))));
                report.check_validity(file);
                if found.first().and_then(|der| parse(der)).is_some_and(|leaf| !leaf.is_ca()) {
                    leaves.push(file);
                }
            }
            // A file that has only a private key is valid.
            Err(_) if has_key => {}
            Err(error) => report.faults.push(format!("{name}: {error:#}")),
        }
    }

    // With exactly one leaf certificate and one key, check that they belong together.
    if let ([leaf], [key]) = (leaves.as_slice(), keys.as_slice())
        && let Err(error) = pem_files::certified(leaf, key)
    {
        report.faults.push(format!("{error:#}"));
    }
    report
}

/// Whether a file contains certificates or keys rather than configuration.
#[must_use]
pub fn is_certificate_file(file: &Path) -> bool {
    let ending = file.extension().and_then(|ending| ending.to_str()).unwrap_or_default().to_ascii_lowercase();
    match ending.as_str() {
        "pem" | "crt" | "cer" | "cert" | "der" | "key" => true,
        "json" | "hcl" | "toml" => false,
        _ => pem_files::certificates(file).is_ok() || pem_files::private_key(file).is_ok(),
    }
}

/// Observes the agent's own certificates for the status, and logs a warning when that changes. Runs forever.
pub(crate) async fn watch_expiry(tls_listeners: TlsListeners, servers: Option<CertificateFiles>, status: StatusBoard) {
    let mut lifetimes = BTreeMap::new();
    let mut first_expiries = BTreeMap::new();
    let mut logged = BTreeSet::new();
    let mut clock = ClockJumps::subscribe();
    loop {
        let mut paths: BTreeSet<_> = tls_listeners.iter().map(|listener| listener.certificate()).collect();
        paths.extend(servers.iter().map(|files| files.cert.clone()));
        if paths.is_empty() {
            return std::future::pending().await;
        }

        // A panic while the certificates are inspected must not prevent the next inspection.
        let inspect = move || Vec::from_iter(paths.into_iter().map(|path| (lifetime(&path), path)));
        let mut observations = Vec::new();
        let mut report = Report::default();
        for (read, path) in weft_tasks::spawn_blocking(inspect).await.unwrap_or_default() {
            // While a file cannot be read, the agent goes on using the certificate that it had.
            lifetimes.extend(read.map(|read| (path.clone(), read)));
            let subject = path.display().to_string();
            let Some(&(not_before, not_after)) = lifetimes.get(&path) else {
                observations.push(Observation::new(Code::CertificateValid, &subject, Grade::Unknown, "cannot be read"));
                continue;
            };

            let is_renewed = *first_expiries.entry(path.clone()).or_insert(not_after) != not_after;
            let renewal = if is_renewed { Renewal::Automatic } else { Renewal::NotKnown };
            let (grade, evidence) = certificate_condition(not_before, not_after, renewal, now());
            observations.push(Observation::new(Code::CertificateValid, &subject, grade, evidence));

            if grade != Grade::Holds {
                report.add_validity(&path, not_before, not_after);
            }
        }
        status.replace(Code::CertificateValid, observations);

        // Each warning is repeated daily, because it contains the number of days left.
        let warnings: BTreeSet<_> = report.warnings.into_iter().chain(report.faults).collect();
        for warning in warnings.difference(&logged) {
            tracing::warn!("{warning}");
        }
        logged = warnings;
        clock.sleep(CHECK_INTERVAL).await;
    }
}

/// The time in which all certificates of a file are valid. Blocks.
fn lifetime(file: &Path) -> Option<(Timestamp, Timestamp)> {
    let all = pem_files::certificates(file).ok()?;
    let spans = all.iter().filter_map(parse).map(|certificate| span(&certificate));
    spans.reduce(|(start, end), (other_start, other_end)| (start.max(other_start), end.min(other_end)))
}

fn span(certificate: &X509Certificate<'_>) -> (Timestamp, Timestamp) {
    let validity = certificate.validity();
    let time = |time: x509_parser::time::ASN1Time| Timestamp(time.timestamp().saturating_mul(1_000_000_000));
    (time(validity.not_before), time(validity.not_after))
}

impl Report {
    fn check_port(&mut self, name: &str, settings: &TlsSettings) {
        let cert = settings.cert.display();
        let chain = pem_files::certificates(&settings.cert).unwrap_or_default();
        if let Some(why) = chain.first().and_then(|der| parse(der)).and_then(|leaf| unfit(&leaf)) {
            self.faults.push(format!("the {name} port: cert_file {cert}: {why}"));
        }
        self.check_validity(&settings.cert);
    }

    /// Records the certificates of a file that have expired or expire soon.
    fn check_validity(&mut self, file: &Path) {
        for certificate in pem_files::certificates(file).unwrap_or_default().iter().filter_map(parse) {
            let (not_before, not_after) = span(&certificate);
            self.add_validity(file, not_before, not_after);
        }
    }

    fn add_validity(&mut self, file: &Path, not_before: Timestamp, not_after: Timestamp) {
        let file = file.display();
        let [start, end] = [not_before, not_after].map(|time| format!("{:.10}", rfc3339(time)));
        let now = now();

        if now < not_before {
            self.faults.push(format!("{file}: the certificate is not valid before {start}: check the system clock"));
        } else if not_after < now {
            self.faults.push(format!("{file}: the certificate expired on {end}: {RENEW}"));
        } else if certificate_condition(not_before, not_after, Renewal::NotKnown, now).0 != Grade::Holds {
            let left = match not_after.since(now).as_secs() / DAY {
                0 => "in less than a day".to_owned(),
                1 => "in 1 day".to_owned(),
                days => format!("in {days} days"),
            };
            self.warnings.push(format!("{file}: the certificate expires on {end}, {left}: {RENEW}"));
        }
    }
}

const RENEW: &str = "replace the file; agents reload it without a restart";

/// Why clients refuse this certificate for a server, regardless of the CAs that they trust.
fn unfit(leaf: &X509Certificate<'_>) -> Option<String> {
    let purposes = leaf.extended_key_usage().ok().flatten();
    if leaf.is_ca() {
        return Some("it is a CA certificate, which clients refuse for a server: use one signed by this CA".to_owned());
    }
    if purposes.is_some_and(|purposes| !purposes.value.server_auth && !purposes.value.any) {
        return Some("it is not for servers: create one with \"weft tls cert create --server\"".to_owned());
    }
    names(leaf).is_empty().then(|| "it has no subject alternative names, so clients refuse it".to_owned())
}

fn describe(der: &CertificateDer<'_>) -> String {
    let Some(certificate) = parse(der) else { return "an invalid certificate".to_owned() };
    let end = date(&certificate.validity().not_after);
    if certificate.is_ca() {
        return format!("a CA certificate, {}, valid until {end}", certificate.subject());
    }
    let names = names(&certificate);
    let names = if names.is_empty() { "no host".to_owned() } else { names.join(", ") };
    format!("a certificate for {names}, signed by {}, valid until {end}", certificate.issuer())
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

#[allow(clippy::wildcard_enum_match_arm, reason = "other kinds of names are not hosts")]
fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let shown = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) | GeneralName::URI(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match (<[u8; 4]>::try_from(*bytes), <[u8; 16]>::try_from(*bytes)) {
            (Ok(bytes), _) => Some(Ipv4Addr::from(bytes).to_string()),
            (_, Ok(bytes)) => Some(Ipv6Addr::from(bytes).to_string()),
            _ => None,
        },
        _ => None,
    };
    names.filter_map(shown).collect()
}

fn date(time: &x509_parser::time::ASN1Time) -> String {
    time.to_datetime().date().to_string()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;

    use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd};
    use tempfile::TempDir;

    use super::*;
    use weft_settings::Flags;

    /// Writes a self-signed certificate to `NAME.pem` and its private key to `NAME-key.pem`.
    fn make(dir: &TempDir, name: &str, change: impl FnOnce(&mut CertificateParams)) -> [PathBuf; 2] {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned(), "10.0.0.1".to_owned()]).unwrap();
        change(&mut params);
        let files = [format!("{name}.pem"), format!("{name}-key.pem")].map(|file| dir.path().join(file));
        fs::write(&files[0], params.self_signed(&key).unwrap().pem()).unwrap();
        fs::write(&files[1], key.serialize_pem()).unwrap();
        files
    }

    fn of_port([cert, key]: &[PathBuf; 2]) -> Report {
        let text = format!(r#"tls {{ https {{ cert_file = "{}" key_file = "{}" }} }}"#, cert.display(), key.display());
        let file = cert.with_extension("hcl");
        fs::write(&file, text).unwrap();
        let flags = Flags { https_port: Some(0), config: vec![file], ..Flags::ephemeral() };
        of_config(&weft_settings::load(&flags).unwrap())
    }

    #[test]
    fn unusable_certificates_of_listeners_are_reported() {
        let dir = TempDir::new().unwrap();
        assert_eq!(of_port(&make(&dir, "good", |_| {})), Report::default());
        type Change = fn(&mut CertificateParams);
        let cases: [(&str, Change, &str); 4] = [
            ("old", |params| params.not_after = date_time_ymd(2021, 1, 1), "expired on 2021-01-01"),
            (
                "client",
                |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
                "not for servers",
            ),
            ("nameless", |params| params.subject_alt_names.clear(), "no subject alternative names"),
            ("ca", |params| params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained), "is a CA certificate"),
        ];
        for (name, change, why) in cases {
            let report = of_port(&make(&dir, name, change));
            assert!(matches!(report.faults.as_slice(), [fault] if fault.contains(why)), "{name}: {report:?}");
            assert!(report.faults[0].contains(&format!("{name}.pem")), "{report:?}");
        }
    }

    #[test]
    fn files_are_described_and_compared() {
        let dir = TempDir::new().unwrap();
        let [cert, key] = make(&dir, "agent", |params| params.not_after = date_time_ymd(2060, 1, 1));
        let report = of_files(&[cert.clone(), key.clone()]);
        assert!(report.found[0].contains("a certificate for localhost, 10.0.0.1, signed by "), "{report:?}");
        assert!(report.found[0].ends_with("until 2060-01-01"), "{report:?}");
        assert!(report.found[1].ends_with("a private key"), "{report:?}");
        assert!(report.faults.is_empty(), "{report:?}");
        let [_, other] = make(&dir, "other", |_| {});
        assert!(of_files(&[cert.clone(), other]).faults[0].contains("does not belong to"));
        assert!(
            is_certificate_file(&cert)
                && is_certificate_file(&key)
                && !is_certificate_file(Path::new("/no/such/agent.hcl"))
        );
        let without_ending = dir.path().join("agent");
        fs::copy(&cert, &without_ending).unwrap();
        assert!(is_certificate_file(&without_ending));
    }
}
