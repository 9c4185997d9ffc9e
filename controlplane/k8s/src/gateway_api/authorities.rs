//! The CA certificates in ConfigMaps, with which Gateways verify clients and backends.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use super::certificates::Certificates;
use super::{Reference, may_refer};
use crate::cluster::Cluster;
use crate::config::conditions::Fault;
use crate::kubernetes::api::{Gateway, ListenerSpec, ObjectRef, TlsMode, ValidationMode};
use crate::kubernetes::resource::{CONFIG_MAP, GATEWAY, SECRET};
use crate::kubernetes::{Key, Object, Resource};

const FIELD: &str = "ca.crt";
const BYTES_MAX: usize = 64 << 10;

/// The certificates of a ConfigMap or a Secret in PEM, without the other text of its field.
pub(super) fn read(resource: Resource, object: &Object) -> Result<String, String> {
    /// In base64, these are the 64 characters of a PEM line.
    const BYTES_PER_LINE: usize = 48;

    // ingress-nginx refuses the certificates in this list.
    if resource == SECRET && object.secret("ca.crl").is_some_and(|list| !list.is_empty()) {
        return Err("a revocation list in ca.crl is not supported".to_owned());
    }

    let of_secret = object.secret(FIELD).unwrap_or_default();
    let given = if resource == SECRET { &of_secret } else { object.config_value(FIELD) };
    let given = given.trim_start_matches('\u{feff}');
    let block = |der: Result<CertificateDer<'_>, _>| {
        let der = der.ok().filter(|der| x509_parser::parse_x509_certificate(der).is_ok())?;
        let lines: Vec<_> = der.chunks(BYTES_PER_LINE).map(|chunk| STANDARD.encode(chunk)).collect();
        Some(format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n")))
    };

    let pem: Option<String> = CertificateDer::pem_slice_iter(given.as_bytes()).map(block).collect();
    match pem {
        Some(pem) if (1..=BYTES_MAX).contains(&pem.len()) => Ok(pem),
        _ => Err(format!("expected certificates in PEM in {FIELD}, of at most {BYTES_MAX} bytes")),
    }
}

/// The `validation` of a Gateway or a BackendTLSPolicy.
pub(super) struct Validation<'a> {
    pub(super) resource: Resource,
    pub(super) namespace: &'a str,
    pub(super) references: &'a [ObjectRef],
    /// Only for Gateways.
    pub(super) mode: Option<&'a ValidationMode>,
}

impl<'a> Validation<'a> {
    /// The validation of the clients of a listener; `None` if they need no certificate.
    pub(super) fn of_clients(gateway: &'a Gateway, listener: &ListenerSpec) -> Option<Self> {
        if listener.tls.certificate_refs.is_empty() || listener.tls.mode == TlsMode::Passthrough {
            return None;
        }

        let frontend = &gateway.spec.tls.frontend;
        let of_port = frontend.per_port.iter().find(|settings| settings.port == listener.port);
        let validation = of_port.map_or(&frontend.default, |settings| &settings.tls).validation.as_ref()?;
        Some(Self {
            resource: GATEWAY,
            namespace: gateway.namespace(),
            references: &validation.ca_certificate_refs,
            mode: validation.mode.as_ref(),
        })
    }

    /// For each reference, its ConfigMap if the object may use it.
    pub(super) fn config_maps(&self, cluster: &Cluster) -> Vec<Result<Key, Fault>> {
        let key = |reference| {
            let reference = Reference::read(reference, self.namespace, "", CONFIG_MAP.kind);
            if !reference.is(&CONFIG_MAP) {
                let reason = if self.resource == GATEWAY { "InvalidCACertificateKind" } else { "InvalidKind" };
                return Err(Fault::new(reason, format!("a CA has the kind {}: expected a ConfigMap", reference.kind)));
            }
            let key = reference.key;
            if !may_refer(cluster, self.resource.kind, self.namespace, CONFIG_MAP.kind, &key) {
                let why = format!("no ReferenceGrant in the namespace {} allows the ConfigMap {key}", key.namespace);
                return Err(Fault::new("RefNotPermitted", why));
            }
            Ok(key)
        };
        self.references.iter().map(key).collect()
    }

    /// The certificates of all valid references, or the fault that there are none; and the first invalid reference.
    pub(super) fn resolve(&self, cluster: &Cluster, known: &Certificates) -> (Result<String, Fault>, Option<Fault>) {
        let mut pem = String::new();
        let mut unresolved = None;
        let invalid = Fault::with("InvalidCACertificateRef");
        for key in self.config_maps(cluster) {
            let found = key.and_then(|key| match known.authorities.get(&(CONFIG_MAP, key.clone())) {
                Some(found) => found.as_ref().map_err(|why| invalid(format!("the ConfigMap {key}: {why}"))),
                None => Err(invalid(format!("the ConfigMap {key} does not exist"))),
            });
            match found {
                Ok(found) => pem.push_str(found),
                Err(fault) => unresolved = unresolved.or(Some(fault)),
            }
        }

        if pem.is_empty() {
            let why = unresolved.as_ref().map_or("expected caCertificateRefs", |fault| &fault.message);
            return (Err(Fault::new("NoValidCACertificate", why)), unresolved);
        }
        (Ok(pem), unresolved)
    }
}
