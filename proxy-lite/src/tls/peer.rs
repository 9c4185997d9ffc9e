//! The identity of a peer, from its verified certificate.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::rc::{Rc, Weak};
use std::time::{Duration, SystemTime};

use rustls::pki_types::CertificateDer;
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

/// The identity of a service in the mesh, from its certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Peer {
    /// `spiffe://…`: the only URI of the certificate.
    pub(crate) id: String,
    /// The description of the certificate in `x-forwarded-client-cert`, without the `By` part.
    pub(crate) description: String,
    /// The trust domain and the [holder](weft_names::holder), if the certificate can be revoked.
    pub(crate) holder: Option<String>,
    /// When the certificate expires.
    pub(crate) ends: Option<SystemTime>,
    /// The certificate chain of the peer.
    pub(crate) chain: Vec<CertificateDer<'static>>,
}

thread_local! {
    /// The connected peers, by a hash of their certificate chains: each chain is parsed once for all its connections.
    static KNOWN: RefCell<HashMap<u64, Weak<Peer>>> = RefCell::default();
}

impl Peer {
    /// # Errors
    /// The certificate has no SPIFFE id, or several.
    pub(crate) fn of(chain: &[CertificateDer<'_>]) -> Result<Rc<Self>, String> {
        let mut hasher = DefaultHasher::new();
        chain.iter().for_each(|certificate| certificate.as_ref().hash(&mut hasher));
        let hash = hasher.finish();
        KNOWN.with_borrow_mut(|known| {
            if let Some(peer) = known.get(&hash).and_then(Weak::upgrade).filter(|peer| peer.chain == chain) {
                return Ok(peer);
            }
            known.retain(|_, peer| peer.strong_count() > 0);
            let peer = Rc::new(Self::read(chain)?);
            known.insert(hash, Rc::downgrade(&peer));
            Ok(peer)
        })
    }

    /// Reads the SPIFFE id, the expiry and the fields for `x-forwarded-client-cert` from the leaf of a chain. It does
    /// not verify the chain.
    ///
    /// # Errors
    /// The leaf is missing or malformed, or does not have a SPIFFE id as its only URI.
    pub(super) fn read(chain: &[CertificateDer<'_>]) -> Result<Self, String> {
        let certificate = chain.first().ok_or("there is no certificate")?;
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| "the certificate cannot be read")?;
        let names = parsed.subject_alternative_name().map_err(|_| "the subject alternative names cannot be read")?;
        let names = names.map_or(&[][..], |names| names.value.general_names.as_slice());
        let uris: Vec<&str> = names.iter().filter_map(uri).collect();
        let [id] = uris.as_slice() else { return Err("the certificate needs exactly one URI".to_owned()) };
        if !id.starts_with(weft_names::spiffe::SCHEME) || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("the URI {id:?} of the certificate is not a SPIFFE id"));
        }

        let mut description = String::from("Hash=");
        for byte in Sha256::digest(certificate) {
            // Writing to a string cannot fail.
            let _ = write!(description, "{byte:02x}");
        }
        let _ = write!(description, ";Subject=\"{}\";URI={}", escaped(&parsed.subject().to_string()), value(id));
        for name in names.iter().filter_map(dns) {
            let _ = write!(description, ";DNS={}", value(name));
        }

        let ends = u64::try_from(parsed.validity().not_after.timestamp()).ok();
        let ends = ends.map(|ends| SystemTime::UNIX_EPOCH + Duration::from_secs(ends));
        let chain = chain.iter().map(|certificate| certificate.clone().into_owned()).collect();
        // Certificates are revoked by holder: a hash of the ACL token that requested them, in the subject's OU.
        let unit = parsed.subject().iter_organizational_unit().find_map(|unit| unit.as_str().ok());
        let holder = weft_names::spiffe::trust_domain_of(id).zip(unit).map(|(domain, unit)| format!("{domain} {unit}"));
        Ok(Self { id: (*id).to_owned(), holder, description, ends, chain })
    }

    /// The value of `x-forwarded-client-cert` in a request from this client to the service `called`.
    pub(crate) fn header(&self, called: &Self) -> String {
        format!("By={};{}", value(&called.id), self.description)
    }

    /// Like [`Self::header`], with the certificate and its chain as percent-encoded PEM, in the place where Envoy has them.
    pub(crate) fn header_with_chain(&self, called: &Self) -> String {
        let certificates: Vec<_> = self.chain.iter().map(|der| super::pem::percent_encoded(der)).collect();
        let (hash, rest) = self.description.split_once(';').unwrap_or_default();
        let leaf = certificates.first().map_or("", String::as_str);
        let chain = certificates.concat();
        format!("By={};{hash};Cert=\"{leaf}\";Chain=\"{chain}\";{rest}", value(&called.id))
    }
}

fn uri<'a>(name: &GeneralName<'a>) -> Option<&'a str> {
    if let GeneralName::URI(uri) = name { Some(uri) } else { None }
}

pub(super) fn dns<'a>(name: &GeneralName<'a>) -> Option<&'a str> {
    if let GeneralName::DNSName(name) = name { Some(name) } else { None }
}

/// Quotes a part of `x-forwarded-client-cert` if it holds separators.
fn value(text: &str) -> String {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() && !b",;=\"\\".contains(&byte));
    if is_plain { text.to_owned() } else { format!("\"{}\"", escaped(text)) }
}

fn escaped(text: &str) -> String {
    let visible = |c: char| if c == ' ' || c.is_ascii_graphic() { c } else { '?' };
    text.replace('\\', "\\\\").replace('"', "\\\"").chars().map(visible).collect()
}
