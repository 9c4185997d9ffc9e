//! Reads certificates and CRLs from PEM, with all labels that OpenSSL writes for them.
//!
//! No library fits. The reader of rustls skips `TRUSTED CERTIFICATE` and `X509 CERTIFICATE`. The `pem` crate
//! silently drops an incomplete last block, which may be a CRL in a file that is still being written.

use ::pem::{EncodeConfig, LineEnding, Pem};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::pki_types::CertificateDer;

use super::der;
use crate::decode::Fault;

/// What a PEM text holds besides keys.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Bundle {
    /// Never empty.
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// The certificates that `openssl x509 -addreject` has marked, each followed by its trust settings.
    pub(super) distrusted: Vec<Vec<u8>>,
    pub(super) crls: Vec<Vec<u8>>,
}

impl Bundle {
    pub(super) fn read(pem: &[u8]) -> Result<Self, Fault> {
        let text = String::from_utf8_lossy(pem);
        let mut bundle = Self::default();
        let mut lines = text.split(['\n', '\r']).map(str::trim);

        while let Some(label) = lines.find_map(|line| line.strip_prefix("-----BEGIN ")?.strip_suffix("-----")) {
            let mut content = || decode(label, &mut lines);
            match label {
                "CERTIFICATE" | "X509 CERTIFICATE" => bundle.certificates.push(content()?.into()),
                "TRUSTED CERTIFICATE" => bundle.add_with_trust(&content()?)?,
                "X509 CRL" => bundle.crls.push(content()?),
                _ => {}
            }
        }

        if bundle.certificates.is_empty() {
            return Err("expected a certificate in PEM, found none".to_owned());
        }
        Ok(bundle)
    }

    pub(super) fn to_pem(&self) -> String {
        let certificates = self.certificates.iter().map(|der| match self.distrust_of(der) {
            Some(block) => encode("TRUSTED CERTIFICATE", block),
            None => encode("CERTIFICATE", der),
        });
        certificates.chain(self.crls.iter().map(|der| encode("X509 CRL", der))).collect()
    }

    pub(super) fn distrust_of(&self, certificate: &[u8]) -> Option<&Vec<u8>> {
        self.distrusted.iter().find(|block| block.starts_with(certificate))
    }

    /// Adds a certificate that OpenSSL's trust settings may follow.
    fn add_with_trust(&mut self, block: &[u8]) -> Result<(), Fault> {
        const REJECTED_USES: u8 = 0xa0;
        /// The encoded OIDs of `serverAuth` and `anyExtendedKeyUsage`.
        const OF_SERVERS: [&[u8]; 2] = [&[6, 8, 43, 6, 1, 5, 5, 7, 3, 1], &[6, 4, 85, 29, 37, 0]];

        let damaged = "a TRUSTED CERTIFICATE is damaged";
        let (certificate, settings) = der::split(block).ok_or(damaged)?;
        let settings = if settings.is_empty() { Vec::new() } else { der::children(settings).ok_or(damaged)? };
        for uses in settings.into_iter().filter(|setting| setting.starts_with(&[REJECTED_USES])) {
            if der::children(uses).ok_or(damaged)?.iter().any(|oid| OF_SERVERS.contains(oid)) {
                self.distrusted.push(block.to_vec());
            }
        }
        self.certificates.push(certificate.to_vec().into());
        Ok(())
    }
}

/// Takes the lines until the end of a block.
fn decode<'a>(label: &str, lines: &mut impl Iterator<Item = &'a str>) -> Result<Vec<u8>, Fault> {
    let end = format!("-----END {label}-----");
    let mut body = String::new();
    for line in lines {
        if line.starts_with(&end) {
            return STANDARD.decode(body).map_err(|_| format!("a {label} is not valid base64"));
        }
        body.extend(line.split_ascii_whitespace());
    }
    Err(format!("a {label} is incomplete"))
}

/// A block of PEM.
pub(super) fn encode(label: &str, der: &[u8]) -> String {
    ::pem::encode_config(&Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}

/// A certificate in PEM with percent-encoding, as Envoy passes it in headers and to authorization services.
pub(crate) fn percent_encoded(certificate: &[u8]) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');
    utf8_percent_encode(&encode("CERTIFICATE", certificate), ESCAPED).to_string()
}

/// The text of a file in which each block begins a line, because readers skip any other. Such a block follows a byte order
/// mark, indentation, or a block without a final line break to which `cat` has appended it.
pub(crate) fn normalize(bytes: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ");
    Vec::from_iter(text.split('\n').map(str::trim)).join("\n").into_bytes()
}
