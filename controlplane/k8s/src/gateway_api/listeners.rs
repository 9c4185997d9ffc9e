//! The listeners of a Gateway: their faults, their certificates, and the routes that they allow.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};

use super::route::Route;
use super::{Reference, is_own, may_refer};
use crate::bootstrap::{CERTIFICATE, PRIVATE_KEY};
use crate::cluster::Cluster;
use crate::config::conditions::Fault;
use crate::http::Error;
use crate::kubernetes::resource::{GATEWAY, GATEWAY_API, GATEWAY_CLASS, GRPC_ROUTE, HTTP_ROUTE, SECRET};
use crate::kubernetes::{Key, Kubernetes, Object, items, selects, text};
use crate::pod::{ADMIN_PORT, READY_PORT};
use crate::settings::Settings;

/// The fields of the `inline-certificate` of each Secret that a Gateway may use, or why the Secret has none.
pub(crate) type Certificates = BTreeMap<Key, Result<Value, String>>;

/// A listener of a Gateway.
#[derive(Clone)]
pub(super) struct Listener {
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) hostname: String,
    pub(super) is_https: bool,
    /// The kinds of routes that the listener allows and weft supports.
    pub(super) kinds: Vec<&'static str>,
    namespaces: Value,
    /// The Secrets with the certificates.
    pub(super) secrets: Vec<Key>,
    /// Why the listener is not accepted.
    pub(super) refusal: Option<Fault>,
    pub(super) conflict: Option<Fault>,
    pub(super) unresolved: Option<Fault>,
    /// The number of routes that are attached.
    pub(super) attached: usize,
}

/// The Gateways of weft's classes, from the oldest to the newest.
pub(crate) fn own_gateways<'a>(settings: &Settings, cluster: &'a Cluster) -> Vec<&'a Arc<Object>> {
    let has_own_class = |gateway: &Object| {
        settings.gateways.enabled
            && cluster.get(&GATEWAY_CLASS, &Key::new("", text(&gateway.spec["gatewayClassName"]))).is_some_and(is_own)
    };
    let mut gateways: Vec<_> = cluster
        .all(&GATEWAY)
        .filter(|it| settings.watches(it.namespace()) && !it.is_being_deleted() && has_own_class(it))
        .collect();
    gateways.sort_by_cached_key(|gateway| gateway.age());
    gateways
}

/// Reads the Secrets that Gateways refer to and may use. The controller cannot list or watch Secrets.
pub(crate) async fn read_certificates(
    kubernetes: &Kubernetes,
    settings: &Settings,
    cluster: &Cluster,
) -> Result<Certificates, Error> {
    let mut certificates = Certificates::new();
    for gateway in own_gateways(settings, cluster)
        .into_iter()
        .filter(|it| cluster.mesh_namespace(settings, it.namespace()).is_some())
    {
        let references =
            items(&gateway.spec["listeners"]).iter().flat_map(|listener| items(&listener["tls"]["certificateRefs"]));
        let keys: Vec<_> = references.filter_map(|reference| secret(cluster, gateway, reference).ok()).collect();
        for key in keys {
            if !certificates.contains_key(&key) {
                let found = match kubernetes.get(&SECRET, &key).await {
                    Err(error) if error.is_refusal() => Some(Err(error.to_string())),
                    found => found?.map(|secret| certificate(&secret)),
                };
                certificates.extend(found.map(|found| (key, found)));
            }
        }
    }
    Ok(certificates)
}

/// The fields of the `inline-certificate` of a Secret.
pub(super) fn certificate(secret: &Object) -> Result<Value, String> {
    let [chain, key] = [CERTIFICATE, PRIVATE_KEY].map(|field| secret.secret(field).unwrap_or_default());
    let certificates = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>();
    let parts = certificates.ok().zip(PrivateKeyDer::from_pem_slice(key.as_bytes()).ok());
    match parts.map(|(chain, key)| CertifiedKey::from_der(chain, key, &rustls::crypto::aws_lc_rs::default_provider())) {
        Some(Ok(_)) => Ok(json!({"Certificate": chain, "PrivateKey": key})),
        Some(Err(_)) | None => {
            Err(format!("expected a certificate in {CERTIFICATE} and its key in {PRIVATE_KEY}, both in PEM"))
        }
    }
}

/// The source of a Secret's `inline-certificate`.
pub(super) fn secret_source(secret: &Key) -> String {
    format!("Secret {secret}")
}

fn secret(cluster: &Cluster, gateway: &Object, reference: &Value) -> Result<Key, Fault> {
    let reference = Reference::read(reference, gateway, ("", SECRET.kind));
    if !reference.is(&SECRET) {
        return Err(Fault::new(
            "InvalidCertificateRef",
            format!("the certificate has the kind {}: expected a Secret", reference.kind),
        ));
    }
    let key = reference.key;
    if !may_refer(cluster, (GATEWAY.kind, gateway.namespace()), (SECRET.kind, &key)) {
        return Err(Fault::new(
            "RefNotPermitted",
            format!("no ReferenceGrant in the namespace {} allows the Secret {key}", key.namespace),
        ));
    }
    Ok(key)
}

impl Listener {
    pub(super) fn all(cluster: &Cluster, gateway: &Object, certificates: &Certificates) -> Vec<Self> {
        let given = items(&gateway.spec["listeners"]);
        given
            .iter()
            .map(|one| Self { conflict: conflict(one, given), ..Self::read(cluster, gateway, certificates, one) })
            .collect()
    }

    fn read(cluster: &Cluster, gateway: &Object, certificates: &Certificates, given: &Value) -> Self {
        let port = given["port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or_default();
        let (protocol, allowed) = (text(&given["protocol"]), items(&given["allowedRoutes"]["kinds"]));
        let refusal = match protocol {
            "HTTP" | "HTTPS" if [ADMIN_PORT, READY_PORT].contains(&port) => {
                Some(Fault::new("PortUnavailable", format!("Envoy itself uses the port {port}")))
            }
            "HTTP" | "HTTPS" => None,
            other => {
                Some(Fault::new("UnsupportedProtocol", format!("expected the protocol HTTP or HTTPS, found {other}")))
            }
        };
        let is = |one: &Value, kind: &str| {
            one["kind"] == kind && one["group"].as_str().unwrap_or(GATEWAY_API) == GATEWAY_API
        };
        let supported = [HTTP_ROUTE.kind, GRPC_ROUTE.kind].into_iter().filter(|_| protocol.starts_with("HTTP"));
        let kinds: Vec<_> =
            supported.filter(|kind| allowed.is_empty() || allowed.iter().any(|one| is(one, kind))).collect();
        let other_kind = allowed.iter().find(|one| !kinds.iter().any(|kind| is(one, kind)));
        let other_kind = other_kind
            .map(|one| Fault::new("InvalidRouteKinds", format!("the kind {} is not supported", text(&one["kind"]))));
        let usable = |reference| {
            let key = secret(cluster, gateway, reference)?;
            match certificates.get(&key) {
                Some(Ok(_)) => Ok(key),
                Some(Err(why)) => Err(Fault::new("InvalidCertificateRef", format!("the Secret {key}: {why}"))),
                None => Err(Fault::new("InvalidCertificateRef", format!("the Secret {key} does not exist"))),
            }
        };
        let secrets = match items(&given["tls"]["certificateRefs"]) {
            [] if protocol == "HTTPS" => {
                Err(Fault::new("InvalidCertificateRef", "an HTTPS listener needs tls.certificateRefs"))
            }
            references => references.iter().map(usable).collect::<Result<Vec<_>, _>>(),
        };
        Self {
            name: text(&given["name"]).to_owned(),
            port,
            hostname: text(&given["hostname"]).to_owned(),
            is_https: protocol == "HTTPS",
            kinds,
            namespaces: given["allowedRoutes"]["namespaces"].clone(),
            unresolved: secrets.clone().err().or(other_kind),
            secrets: secrets.unwrap_or_default(),
            refusal,
            conflict: None,
            attached: 0,
        }
    }

    /// The listener after the servers have refused the entries of these sources.
    pub(super) fn after(&self, refused: &BTreeMap<String, String>) -> Self {
        let fault = |secret: &Key| {
            Some(Fault::new(
                "InvalidCertificateRef",
                format!("the Secret {secret}: {}", refused.get(&secret_source(secret))?),
            ))
        };
        match self.secrets.iter().find_map(fault) {
            Some(fault) => Self { unresolved: Some(fault), secrets: Vec::new(), ..self.clone() },
            None => self.clone(),
        }
    }

    /// Why the gateway does not serve this listener.
    pub(super) fn fault(&self) -> Option<&Fault> {
        let without_certificate = self.unresolved.as_ref().filter(|_| self.is_https && self.secrets.is_empty());
        self.refusal.as_ref().or(self.conflict.as_ref()).or(without_certificate)
    }

    /// Whether the listener allows the kind and the namespace of a route.
    pub(super) fn allows(&self, cluster: &Cluster, gateway: &Object, route: &Route) -> bool {
        let is_selected = || {
            let selector = serde_json::from_value(self.namespaces["selector"].clone()).ok()?;
            Some(selects(&selector, cluster.namespace(route.object.namespace())?.labels()))
        };
        self.kinds.contains(&route.resource.kind)
            && match self.namespaces["from"].as_str().unwrap_or("Same") {
                "All" => true,
                "Same" => route.object.namespace() == gateway.namespace(),
                "Selector" => is_selected() == Some(true),
                _ => false,
            }
    }
}

fn conflict(listener: &Value, all: &[Value]) -> Option<Fault> {
    let port = &listener["port"];
    let is_http = |one: &&Value| text(&one["protocol"]).starts_with("HTTP");
    let others =
        || all.iter().filter(is_http).filter(|other| other["name"] != listener["name"] && other["port"] == *port);
    if !is_http(&listener) {
        return None;
    }
    if others().any(|other| other["protocol"] != listener["protocol"]) {
        return Some(Fault::new(
            "ProtocolConflict",
            format!("the listeners of the port {port} have different protocols"),
        ));
    }
    let same = others().find(|other| other["hostname"] == listener["hostname"]);
    same.map(|_| Fault::new("HostnameConflict", format!("two listeners of the port {port} have the same host name")))
}
