//! Keeps a certificate that Envoy has rejected from taking down the other certificates of its listener.
//!
//! Envoy stores a secret before it checks it, and then cannot build the TLS context of any listener with that secret. It
//! also acknowledges the same secret unchecked when it comes again. So a rejected certificate is at once replaced by its
//! former version, or by one that nobody trusts, and is offered again later, because its files may be mended by then.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weft_proto::Decode as _;
use weft_proto::envoy::core::DataSource;
use weft_proto::envoy::core::data_source::Specifier::InlineString;
use weft_proto::envoy::extension::tls::{Secret, secret};
use weft_proto::message;

use crate::session::{Change, Nack, Request, Response, Session};
use crate::set::{Name, Resource, ResourceType};

const RETRY: Duration = Duration::from_secs(5);

/// The rejected certificates of one stream.
#[derive(Default)]
pub(super) struct Substitutes {
    unsent: Option<Arc<Resource>>,
    rejected: BTreeSet<Name>,
    retry_at: Option<Instant>,
}

impl Substitutes {
    pub(super) fn note(&mut self, nack: &Nack, session: &Session) {
        // The relay of `weft connect envoy` rejects with this code, and has kept the secret from Envoy.
        let is_of_envoy = nack.error_detail.code != i32::from(tonic::Code::InvalidArgument);
        if !is_of_envoy || nack.of != ResourceType::Secret {
            return;
        }
        let [name] = &nack.names[..] else { return };
        let Some((rejected, former)) = session.isolated_certificate(name) else { return };
        self.unsent = former.cloned().or_else(|| Some(Arc::new(Resource::of(&placeholder(rejected.body())?))));
        self.rejected.insert(name.clone());
        self.retry_at.get_or_insert_with(|| Instant::now() + RETRY);
    }

    /// The response that has to precede the next one of the session, which ignores its acknowledgement.
    pub(super) fn poll_response(&mut self) -> Option<Response> {
        let resource = self.unsent.take()?;
        Some(Response {
            of: ResourceType::Secret,
            nonce: "substitute".to_owned(),
            version: resource.version(),
            index: 0,
            resources: vec![resource],
            removed: Vec::new(),
        })
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.retry_at
    }

    /// The request that makes the session send the rejected certificates again, if that is due.
    pub(super) fn poll_retry(&mut self, session: &Session) -> Option<Request> {
        self.retry_at.take_if(|at| *at <= Instant::now())?;
        let names = std::mem::take(&mut self.rejected).into_iter();
        let subscribe = names.filter(|name| session.isolated_certificate(name).is_some()).map(|name| name.to_string());
        let change = Change::Delta { subscribe: subscribe.collect(), unsubscribe: Vec::new(), initial: HashMap::new() };
        Some(Request { of: ResourceType::Secret, nonce: String::new(), error_detail: None, change })
    }
}

/// A secret with the name and the type of an encoded one, and with a new self-signed certificate for no real host.
#[must_use]
pub fn placeholder(rejected: &[u8]) -> Option<Secret> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).ok()?;
    let params = rcgen::CertificateParams::new(["unusable-certificate.invalid".to_owned()]).ok()?;
    let own = params.self_signed(&key).ok()?;

    let source = |text| Some(message!(DataSource { specifier: Some(InlineString(text)) }));
    let mut secret = Secret::from_slice(rejected).ok()?;
    match &mut secret.r#type {
        Some(secret::Type::TlsCertificate(certificate)) => {
            certificate.certificate_chain = source(own.pem());
            certificate.private_key = source(key.serialize_pem());
        }
        Some(secret::Type::ValidationContext(context)) => context.trusted_ca = source(own.pem()),
        Some(_) | None => return None,
    }
    Some(secret)
}
