//! The certificates in the Secrets and ConfigMaps that Gateways, Ingresses and BackendTLSPolicies refer to.

use std::collections::{BTreeMap, BTreeSet};

use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use weft_model::config_entry::InlineCertificate;

use super::authorities::{self, Validation};
use super::listeners::{own_gateways, secret};
use super::{ingress, tls_policy};
use crate::bootstrap::{CERTIFICATE, PRIVATE_KEY};
use crate::cluster::Cluster;
use crate::config::conditions::Fault;
use crate::http::Error;
use crate::kubernetes::resource::{CONFIG_MAP, SECRET};
use crate::kubernetes::{Key, Kubernetes, Object, Resource};
use crate::settings::Settings;

/// The most objects with CA certificates of one namespace that a round reads.
pub(super) const AUTHORITIES_MAX: usize = 64;

/// The content of each object that exists, or why it cannot be used.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Certificates {
    pub(super) of_servers: BTreeMap<Key, Result<InlineCertificate, String>>,
    /// CA certificates in PEM.
    pub(super) authorities: BTreeMap<(Resource, Key), Result<String, String>>,
}

/// An object that the plan needs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Needed {
    pub(crate) resource: Resource,
    pub(crate) key: Key,
    /// Whether the plan needs its CA certificates, and not a certificate with its key.
    pub(super) is_authority: bool,
}

impl Certificates {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Adds an object, or the reason why it cannot be read.
    pub(crate) fn add(&mut self, needed: Needed, object: Result<&Object, String>) {
        let Needed { resource, key, is_authority } = needed;
        if is_authority {
            self.authorities.insert((resource, key), object.and_then(|object| authorities::read(resource, object)));
        } else {
            self.of_servers.insert(key, object.and_then(with_key));
        }
    }

    /// Adds a valid certificate in the place of one that a prediction cannot read.
    pub(crate) fn assume(&mut self, needed: Needed, stand_in: &InlineCertificate) {
        if needed.is_authority {
            self.authorities.insert((needed.resource, needed.key), Ok(stand_in.certificate.clone()));
        } else {
            self.of_servers.insert(needed.key, Ok(stand_in.clone()));
        }
    }

    /// The CA certificates with which the host of an Ingress verifies its clients.
    pub(super) fn ca_of_secret(&self, key: &Key) -> Result<String, Fault> {
        let why = match self.authorities.get(&(SECRET, key.clone())) {
            Some(Ok(pem)) => return Ok(pem.clone()),
            Some(Err(why)) => format!("the Secret {key}: {why}"),
            None => format!(
                "the Secret {key} does not exist, or the Ingresses of the namespace name over {AUTHORITIES_MAX} CAs"
            ),
        };
        Err(Fault::new("NoValidCACertificate", why))
    }
}

/// Reads the Secrets and ConfigMaps that Gateways may use. The controller cannot list or watch these kinds.
///
/// A missing object is left out of the result. One that is invalid, or that the API server refuses, is listed with the
/// reason.
pub(crate) async fn read_certificates(
    kubernetes: &Kubernetes,
    settings: &Settings,
    cluster: &Cluster,
) -> Result<Certificates, Error> {
    let mut certificates = Certificates::new();
    let mut counts = BTreeMap::<String, usize>::new();
    for needed in needed_certificates(settings, cluster) {
        // The Secrets of Ingresses count for the namespaces that name them, which need not be their own.
        if needed.resource == CONFIG_MAP {
            let count = counts.entry(needed.key.namespace.clone()).or_default();
            *count += 1;
            if *count > AUTHORITIES_MAX {
                let why = format!("a namespace can have {AUTHORITIES_MAX} objects with CA certificates");
                certificates.add(needed, Err(why));
                continue;
            }
        }

        match kubernetes.get(&needed.resource, &needed.key).await {
            Ok(Some(object)) => certificates.add(needed, Ok(&object)),
            Ok(None) => {}
            Err(error) if error.is_refusal() => certificates.add(needed, Err(error.to_string())),
            Err(error) => return Err(error),
        }
    }
    Ok(certificates)
}

/// The Secrets and ConfigMaps that the Gateways, the Ingresses and the TLS policies refer to.
pub(crate) fn needed_certificates(settings: &Settings, cluster: &Cluster) -> BTreeSet<Needed> {
    let mut gateways = own_gateways(settings, cluster);
    gateways.retain(|gateway| cluster.mesh_namespace(settings, gateway.namespace()).is_some());

    let has_gateways = !gateways.is_empty() || settings.gateways.ingress.is_some();
    let policies = cluster.tls_policies.values().filter(|policy| has_gateways && settings.watches(policy.namespace()));
    let mut validations: Vec<_> = policies.map(|policy| tls_policy::validation(policy)).collect();

    let mut objects = BTreeSet::from_iter(ingress::secrets(settings, cluster));
    for gateway in gateways {
        for listener in &gateway.spec.listeners {
            let secrets =
                listener.tls.certificate_refs.iter().flat_map(|reference| secret(cluster, gateway, reference));
            objects.extend(secrets.map(|key| Needed { resource: SECRET, key, is_authority: false }));
            validations.extend(Validation::of_clients(gateway, listener));
        }
    }

    let config_maps = validations.iter().flat_map(|validation| validation.config_maps(cluster)).flatten();
    objects.extend(config_maps.map(|key| Needed { resource: CONFIG_MAP, key, is_authority: true }));
    objects
}

/// The certificate and the key of a Secret.
fn with_key(secret: &Object) -> Result<InlineCertificate, String> {
    let [certificate, private_key] = [CERTIFICATE, PRIVATE_KEY].map(|field| secret.secret(field).unwrap_or_default());
    let chain = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect::<Result<Vec<_>, _>>();
    let parts = chain.ok().zip(PrivateKeyDer::from_pem_slice(private_key.as_bytes()).ok());
    match parts.map(|(chain, key)| CertifiedKey::from_der(chain, key, &rustls::crypto::aws_lc_rs::default_provider())) {
        Some(Ok(_)) => {
            Ok(InlineCertificate { certificate, private_key: private_key.as_str().into(), ..Default::default() })
        }
        Some(Err(_)) | None => {
            Err(format!("expected a certificate in {CERTIFICATE} and its key in {PRIVATE_KEY}, both in PEM"))
        }
    }
}
