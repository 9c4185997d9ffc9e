//! The listeners of a Gateway: their faults, their certificates, and the routes that they allow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};

use super::authorities::{self, Validation};
use super::class::is_own;
use super::hostnames::intersection;
use super::route::Route;
use super::{Reference, may_refer, tls_policy};
use crate::bootstrap::{CERTIFICATE, PRIVATE_KEY};
use crate::cluster::Cluster;
use crate::config::conditions::Fault;
use crate::http::Error;
use crate::kubernetes::resource::{
    BACKEND_TLS_POLICY, CONFIG_MAP, GATEWAY, GATEWAY_API, GATEWAY_CLASS, GRPC_ROUTE, HTTP_ROUTE, SECRET, TCP_ROUTE,
    TLS_ROUTE,
};
use crate::kubernetes::{Key, Kubernetes, Object, Resource, items, selects, text};
use crate::pod::{ADMIN_PORT, READY_PORT};
use crate::settings::Settings;

/// The most ConfigMaps of one namespace that a round reads.
const CONFIG_MAPS_MAX: usize = 64;

/// The fields of the `inline-certificate` of each Secret that a Gateway may use, and the CA certificates of each
/// ConfigMap; or why the object has none.
pub(crate) type Certificates = BTreeMap<(Resource, Key), Result<Value, String>>;

/// A listener of a Gateway.
#[derive(Clone)]
pub(super) struct Listener {
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) hostname: String,
    pub(super) protocol: String,
    terminates_tls: bool,
    /// The CA certificates that verify clients; empty: clients need no certificate.
    pub(super) client_roots: String,
    /// The kinds of routes that the listener allows and weft supports.
    pub(super) kinds: Vec<&'static str>,
    namespaces: Value,
    /// The Secrets with the certificates.
    pub(super) secrets: Vec<Key>,
    /// Why the listener is not accepted.
    pub(super) refusal: Option<Fault>,
    pub(super) conflict: Option<Fault>,
    pub(super) unresolved: Option<Fault>,
    /// Another listener of the port with TLS that has a host in common with this one.
    pub(super) overlaps: Option<String>,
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

/// Reads the Secrets and ConfigMaps that Gateways may use. The controller cannot list or watch these kinds.
pub(crate) async fn read_certificates(
    kubernetes: &Kubernetes,
    settings: &Settings,
    cluster: &Cluster,
) -> Result<Certificates, Error> {
    let mut certificates = Certificates::new();
    let mut counts = BTreeMap::<String, usize>::new();
    for (resource, key) in referenced(settings, cluster) {
        if resource == CONFIG_MAP
            && *counts.entry(key.namespace.clone()).and_modify(|it| *it += 1).or_insert(1) > CONFIG_MAPS_MAX
        {
            let why = format!("a namespace can have {CONFIG_MAPS_MAX} ConfigMaps with CA certificates");
            certificates.insert((resource, key), Err(why));
            continue;
        }
        let read = if resource == SECRET { certificate } else { authorities::read };
        let found = match kubernetes.get(&resource, &key).await {
            Err(error) if error.is_refusal() => Some(Err(error.to_string())),
            found => found?.map(|object| read(&object)),
        };
        certificates.extend(found.map(|found| ((resource, key), found)));
    }
    Ok(certificates)
}

fn referenced(settings: &Settings, cluster: &Cluster) -> BTreeSet<(Resource, Key)> {
    let mut gateways = own_gateways(settings, cluster);
    gateways.retain(|gateway| cluster.mesh_namespace(settings, gateway.namespace()).is_some());
    let policies =
        cluster.all(&BACKEND_TLS_POLICY).filter(|it| !gateways.is_empty() && settings.watches(it.namespace()));
    let mut validations: Vec<_> = policies.map(|policy| tls_policy::validation(policy)).collect();
    let mut found = BTreeSet::new();
    for gateway in gateways {
        for listener in items(&gateway.spec["listeners"]) {
            let secrets = items(&listener["tls"]["certificateRefs"]).iter().flat_map(|it| secret(cluster, gateway, it));
            found.extend(secrets.map(|key| (SECRET, key)));
            validations.extend(Validation::of_clients(gateway, listener));
        }
    }
    found.extend(validations.iter().flat_map(|it| it.config_maps(cluster)).flatten().map(|key| (CONFIG_MAP, key)));
    found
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
            .map(|one| Self {
                conflict: conflict(one, given),
                overlaps: overlap(one, given),
                ..Self::read(cluster, gateway, certificates, one)
            })
            .collect()
    }

    fn read(cluster: &Cluster, gateway: &Object, certificates: &Certificates, given: &Value) -> Self {
        let port = given["port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or_default();
        let protocol = text(&given["protocol"]);
        let allowed = items(&given["allowedRoutes"]["kinds"]);
        let refusal = if route_kinds(protocol).is_empty() {
            Some(Fault::new(
                "UnsupportedProtocol",
                format!("expected HTTP, HTTPS, TLS or TCP, found the protocol {protocol}"),
            ))
        } else {
            let is_taken = [ADMIN_PORT, READY_PORT].contains(&port);
            is_taken.then(|| Fault::new("PortUnavailable", format!("Envoy itself uses the port {port}")))
        };
        let terminates_tls = protocol == "HTTPS" || (protocol == "TLS" && given["tls"]["mode"] != "Passthrough");
        let (client_roots, of_clients) = match Validation::of_clients(gateway, given) {
            None => (Ok(String::new()), None),
            Some(validation) if validation.fields["mode"].as_str().is_none_or(|mode| mode == "AllowValidOnly") => {
                validation.resolve(cluster, certificates)
            }
            Some(_) => (Err(Fault::new("UnsupportedValue", "spec.tls.frontend needs the mode AllowValidOnly")), None),
        };
        let is = |one: &Value, kind: &str| {
            one["kind"] == kind && one["group"].as_str().unwrap_or(GATEWAY_API) == GATEWAY_API
        };
        let supported = route_kinds(protocol).iter().copied();
        let kinds: Vec<_> =
            supported.filter(|kind| allowed.is_empty() || allowed.iter().any(|one| is(one, kind))).collect();
        let other_kind = allowed.iter().find(|one| !kinds.iter().any(|kind| is(one, kind)));
        let other_kind = other_kind
            .map(|one| Fault::new("InvalidRouteKinds", format!("the kind {} is not supported", text(&one["kind"]))));
        let usable = |reference| {
            let key = secret(cluster, gateway, reference)?;
            match certificates.get(&(SECRET, key.clone())) {
                Some(Ok(_)) => Ok(key),
                Some(Err(why)) => Err(Fault::new("InvalidCertificateRef", format!("the Secret {key}: {why}"))),
                None => Err(Fault::new("InvalidCertificateRef", format!("the Secret {key} does not exist"))),
            }
        };
        let secrets = match items(&given["tls"]["certificateRefs"]) {
            _ if !terminates_tls => Ok(Vec::new()),
            [] => Err(Fault::new("InvalidCertificateRef", "a listener that terminates TLS needs tls.certificateRefs")),
            references => references.iter().map(usable).collect::<Result<Vec<_>, _>>(),
        };
        Self {
            name: text(&given["name"]).to_owned(),
            port,
            hostname: text(&given["hostname"]).to_owned(),
            protocol: protocol.to_owned(),
            terminates_tls,
            kinds,
            namespaces: given["allowedRoutes"]["namespaces"].clone(),
            unresolved: secrets.clone().err().or(of_clients).or(other_kind),
            secrets: secrets.unwrap_or_default(),
            refusal: refusal.or(client_roots.clone().err()),
            client_roots: client_roots.unwrap_or_default(),
            conflict: None,
            overlaps: None,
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
        let without_certificate = self.unresolved.as_ref().filter(|_| self.terminates_tls && self.secrets.is_empty());
        self.refusal.as_ref().or(self.conflict.as_ref()).or(without_certificate)
    }

    /// Whether the listener allows the kind and the namespace of a route.
    pub(super) fn allows(&self, cluster: &Cluster, gateway: &Object, route: &Route) -> bool {
        let is_selected = || {
            let selector = weft_codec::json::from_value(&self.namespaces["selector"].clone()).ok()?;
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

/// The kinds of routes for the protocol of a listener; none if weft does not support the protocol.
fn route_kinds(protocol: &str) -> &'static [&'static str] {
    match protocol {
        "HTTP" | "HTTPS" => &[HTTP_ROUTE.kind, GRPC_ROUTE.kind],
        "TLS" => &[TLS_ROUTE.kind],
        "TCP" => &[TCP_ROUTE.kind],
        _ => &[],
    }
}

fn has_tls(listener: &Value) -> bool {
    matches!(text(&listener["protocol"]), "HTTPS" | "TLS")
}

fn overlap(listener: &Value, all: &[Value]) -> Option<String> {
    let mut others = all.iter().filter(|other| other["name"] != listener["name"] && other["port"] == listener["port"]);
    let has_common = |other: &Value| intersection(text(&listener["hostname"]), text(&other["hostname"])).is_some();
    let found = others.find(|other| has_tls(listener) && has_tls(other) && has_common(other));
    found.map(|other| text(&other["name"]).to_owned())
}

fn conflict(listener: &Value, all: &[Value]) -> Option<Fault> {
    let port = &listener["port"];
    let is_supported = |one: &&Value| !route_kinds(text(&one["protocol"])).is_empty();
    let others =
        || all.iter().filter(is_supported).filter(|other| other["name"] != listener["name"] && other["port"] == *port);
    if !is_supported(&listener) {
        return None;
    }
    if others().any(|other| other["protocol"] != listener["protocol"] && !(has_tls(other) && has_tls(listener))) {
        return Some(Fault::new(
            "ProtocolConflict",
            format!("the listeners of the port {port} have different protocols"),
        ));
    }
    let same = others().find(|other| other["hostname"] == listener["hostname"]);
    same.map(|_| Fault::new("HostnameConflict", format!("two listeners of the port {port} have the same host name")))
}
