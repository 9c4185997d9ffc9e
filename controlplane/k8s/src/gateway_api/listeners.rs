//! The listeners of a Gateway: their faults, their certificates, and the routes that they allow.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_model::config_entry::{ApiGateway, ApiGatewayListener, ApiGatewayTls, BUILTIN_CA, ResourceReference};

use super::authorities::Validation;
use super::certificates::Certificates;
use super::class::is_own;
use super::hostnames::intersection;
use super::route::Route;
use super::{Reference, may_refer};
use crate::cluster::Cluster;
use crate::config::conditions::Fault;
use crate::config::kinds;
use crate::kubernetes::Key;
use crate::kubernetes::api::{
    FromNamespaces, Gateway, ListenerProtocol, ListenerSpec, ListenerTls, ObjectRef, RouteKind, RouteNamespaces,
    TlsMode, ValidationMode,
};
use crate::kubernetes::resource::{GATEWAY, GATEWAY_API, GRPC_ROUTE, HTTP_ROUTE, SECRET, TCP_ROUTE, TLS_ROUTE};
use crate::pod::{ADMIN_PORT, READY_PORT};
use crate::settings::Settings;

/// The keys of a listener's `tls.options`.
pub(crate) const MIN_VERSION_OPTION: &str = "weft.internal/tls-min-version";
pub(crate) const MAX_VERSION_OPTION: &str = "weft.internal/tls-max-version";
pub(crate) const CIPHER_SUITES_OPTION: &str = "weft.internal/cipher-suites";

/// A listener of a Gateway.
#[derive(Clone)]
pub(super) struct Listener {
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) hostname: String,
    pub(super) protocol: ListenerProtocol,
    terminates_tls: bool,
    /// What the listener demands from the handshakes of its clients: versions, cipher suites and certificates.
    pub(super) terms: ApiGatewayTls,
    /// The kinds of routes that the listener allows and weft supports.
    pub(super) kinds: Vec<&'static str>,
    namespaces: RouteNamespaces,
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
pub(crate) fn own_gateways<'a>(settings: &Settings, cluster: &'a Cluster) -> Vec<&'a Arc<Gateway>> {
    let has_own_class = |gateway: &Gateway| settings.gateways.enabled && cluster.class_of(gateway).is_some_and(is_own);
    let mut gateways: Vec<_> = cluster
        .gateways
        .values()
        .filter(|gateway| {
            settings.watches(gateway.namespace()) && !gateway.is_being_deleted() && has_own_class(gateway)
        })
        .collect();
    gateways.sort_by_cached_key(|gateway| gateway.age());
    gateways
}

/// Checks an `api-gateway` with one listener as the servers will, so that a fault in one of its parts stops no other part.
pub(super) fn check_gateway(complete: impl FnOnce(&mut ApiGateway)) -> Result<(), String> {
    let listener =
        ApiGatewayListener { name: "http".to_owned(), port: 80, protocol: "http".to_owned(), ..Default::default() };
    let mut gateway = ApiGateway { name: "gateway".to_owned(), listeners: vec![listener], ..ApiGateway::default() };
    complete(&mut gateway);
    kinds::check(&gateway.into())
}

/// The source of a Secret's `inline-certificate`.
pub(super) fn secret_source(secret: &Key) -> String {
    format!("Secret {secret}")
}

pub(super) fn secret(cluster: &Cluster, gateway: &Gateway, reference: &ObjectRef) -> Result<Key, Fault> {
    let reference = Reference::read(reference, gateway.namespace(), "", SECRET.kind);
    if !reference.is(&SECRET) {
        return Err(Fault::new(
            "InvalidCertificateRef",
            format!("the certificate has the kind {}: expected a Secret", reference.kind),
        ));
    }
    let key = reference.key;
    // An Ingress can only name the Secrets of its own namespace.
    if gateway.spec.ingress_class.is_none() && !may_refer(cluster, GATEWAY.kind, gateway.namespace(), SECRET.kind, &key)
    {
        return Err(Fault::new(
            "RefNotPermitted",
            format!("no ReferenceGrant in the namespace {} allows the Secret {key}", key.namespace),
        ));
    }
    Ok(key)
}

impl Listener {
    pub(super) fn all(cluster: &Cluster, gateway: &Gateway, certificates: &Certificates) -> Vec<Self> {
        gateway.spec.listeners.iter().map(|given| Self::read(cluster, gateway, certificates, given)).collect()
    }

    /// Checks one listener of a Gateway, and resolves its certificates and the CAs of its clients.
    fn read(cluster: &Cluster, gateway: &Gateway, certificates: &Certificates, given: &ListenerSpec) -> Self {
        let terminates_tls = given.protocol == ListenerProtocol::Https
            || (given.protocol == ListenerProtocol::Tls && given.tls.mode != TlsMode::Passthrough);
        let secrets =
            if terminates_tls { usable_secrets(cluster, gateway, certificates, given) } else { Ok(Vec::new()) };

        let (client_roots, unresolved_ca) = match Validation::of_clients(gateway, given) {
            None => {
                let roots = given.tls.client_ca.as_ref().map(|ca| certificates.ca_of_secret(&ca.secret));
                (roots.unwrap_or(Ok(String::new())), None)
            }
            Some(validation) if matches!(validation.mode, None | Some(ValidationMode::AllowValidOnly)) => {
                validation.resolve(cluster, certificates)
            }
            Some(_) => (Err(Fault::new("UnsupportedValue", "spec.tls.frontend needs the mode AllowValidOnly")), None),
        };
        let terms = client_roots.and_then(|roots| terms(&given.tls, roots, terminates_tls));
        let (kinds, unsupported_kind) = allowed_kinds(given);

        Self {
            name: given.name.clone(),
            port: given.port,
            hostname: given.hostname.clone(),
            protocol: given.protocol.clone(),
            terminates_tls,
            kinds,
            namespaces: given.allowed_routes.namespaces.clone(),
            unresolved: secrets.clone().err().or(unresolved_ca).or(unsupported_kind),
            secrets: secrets.unwrap_or_default(),
            refusal: refusal(given).or(terms.clone().err()),
            terms: terms.unwrap_or_default(),
            conflict: conflict(given, &gateway.spec.listeners),
            overlaps: overlap(given, &gateway.spec.listeners),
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
        let without_certificate =
            if self.terminates_tls && self.secrets.is_empty() { self.unresolved.as_ref() } else { None };
        self.refusal.as_ref().or(self.conflict.as_ref()).or(without_certificate)
    }

    /// Whether the listener allows the kind and the namespace of a route.
    pub(super) fn allows(&self, cluster: &Cluster, gateway: &Gateway, route: &Route) -> bool {
        if !self.kinds.contains(&route.resource.kind) {
            return false;
        }

        let namespace = route.object.namespace();
        match self.namespaces.from {
            Some(FromNamespaces::All) => true,
            Some(FromNamespaces::Same) | None => namespace == gateway.namespace(),
            Some(FromNamespaces::Selector) => cluster
                .namespace(namespace)
                .is_some_and(|namespace| self.namespaces.selector.selects(namespace.labels())),
            Some(FromNamespaces::Other(_)) => false,
        }
    }
}

/// Reads `tls.options`. Those of other implementations are ignored.
fn terms(tls: &ListenerTls, client_roots: String, terminates_tls: bool) -> Result<ApiGatewayTls, Fault> {
    let unsupported = |why: String| Fault::new("UnsupportedValue", format!("tls.options: {why}"));

    let mut terms = ApiGatewayTls::default();
    for (key, value) in tls.options.iter().filter(|(key, _)| key.starts_with("weft.internal/")) {
        match key.as_str() {
            _ if !terminates_tls => return Err(unsupported(format!("{key} needs a listener that terminates TLS"))),
            MIN_VERSION_OPTION => terms.min_version.clone_from(value),
            MAX_VERSION_OPTION => terms.max_version.clone_from(value),
            CIPHER_SUITES_OPTION => terms.cipher_suites = value.split(',').map(|name| name.trim().to_owned()).collect(),
            _ => return Err(unsupported(format!("{key} is not a known option"))),
        }
    }

    if terms != ApiGatewayTls::default() {
        let certificates = vec![ResourceReference { kind: BUILTIN_CA.to_owned(), ..ResourceReference::default() }];
        let tls = ApiGatewayTls { certificates, ..terms.clone() };
        check_gateway(|gateway| gateway.listeners[0].tls = tls).map_err(unsupported)?;
    }
    let client_verify_depth = tls.client_ca.as_ref().map_or(0, |ca| ca.verify_depth);
    Ok(ApiGatewayTls { client_ca_certificates: client_roots, client_verify_depth, ..terms })
}

/// The kinds of routes for the protocol of a listener; none if weft does not support the protocol.
const fn route_kinds(protocol: &ListenerProtocol) -> &'static [&'static str] {
    match protocol {
        ListenerProtocol::Http | ListenerProtocol::Https => &[HTTP_ROUTE.kind, GRPC_ROUTE.kind],
        ListenerProtocol::Tls => &[TLS_ROUTE.kind],
        ListenerProtocol::Tcp => &[TCP_ROUTE.kind],
        ListenerProtocol::Other(_) => &[],
    }
}

/// The kinds of routes that a listener allows and supports, and a fault for the first one that it allows but cannot support.
fn allowed_kinds(listener: &ListenerSpec) -> (Vec<&'static str>, Option<Fault>) {
    let listed = &listener.allowed_routes.kinds;
    let names = |item: &RouteKind, kind: &str| {
        item.kind == kind && item.group.as_ref().is_none_or(|group| group == GATEWAY_API)
    };

    let mut kinds = route_kinds(&listener.protocol).to_vec();
    if !listed.is_empty() {
        kinds.retain(|kind| listed.iter().any(|item| names(item, kind)));
    }

    let unsupported = listed.iter().find(|item| !kinds.iter().any(|kind| names(item, kind)));
    let fault =
        unsupported.map(|item| Fault::new("InvalidRouteKinds", format!("the kind {} is not supported", item.kind)));
    (kinds, fault)
}

/// Why a listener cannot have its protocol or its port.
fn refusal(listener: &ListenerSpec) -> Option<Fault> {
    let ListenerSpec { protocol, port, .. } = listener;
    if !is_supported(listener) {
        let why = format!("expected HTTP, HTTPS, TLS or TCP, found the protocol {protocol}");
        return Some(Fault::new("UnsupportedProtocol", why));
    }
    if [ADMIN_PORT, READY_PORT].contains(port) {
        return Some(Fault::new("PortUnavailable", format!("the proxy itself uses the port {port}")));
    }
    listener.tls.refusal.clone().map(Fault::with("UnsupportedValue"))
}

/// The Secrets with a listener's certificates, if it has some and can use them all.
fn usable_secrets(
    cluster: &Cluster,
    gateway: &Gateway,
    certificates: &Certificates,
    listener: &ListenerSpec,
) -> Result<Vec<Key>, Fault> {
    let invalid = Fault::with("InvalidCertificateRef");
    if listener.tls.certificate_refs.is_empty() {
        return Err(invalid("a listener that terminates TLS needs tls.certificateRefs".to_owned()));
    }

    let mut secrets = Vec::new();
    for reference in &listener.tls.certificate_refs {
        let key = secret(cluster, gateway, reference)?;
        match certificates.of_servers.get(&key) {
            Some(Ok(_)) => secrets.push(key),
            Some(Err(why)) => return Err(invalid(format!("the Secret {key}: {why}"))),
            None if key.name.is_empty() => {
                return Err(invalid(
                    "spec.tls needs a secretName, unless the chart sets ingress.defaultCertificate".to_owned(),
                ));
            }
            None => return Err(invalid(format!("the Secret {key} does not exist"))),
        }
    }
    Ok(secrets)
}

const fn is_supported(listener: &ListenerSpec) -> bool {
    !matches!(listener.protocol, ListenerProtocol::Other(_))
}

const fn has_tls(listener: &ListenerSpec) -> bool {
    matches!(listener.protocol, ListenerProtocol::Https | ListenerProtocol::Tls)
}

/// The other supported listeners on a listener's port.
fn neighbours<'a>(listener: &ListenerSpec, all: &'a [ListenerSpec]) -> impl Iterator<Item = &'a ListenerSpec> {
    all.iter().filter(move |other| is_supported(other) && other.name != listener.name && other.port == listener.port)
}

/// For a listener with TLS, the name of another one on its port that has a host in common with it.
fn overlap(listener: &ListenerSpec, all: &[ListenerSpec]) -> Option<String> {
    if !has_tls(listener) {
        return None;
    }
    let other = neighbours(listener, all)
        .find(|other| has_tls(other) && intersection(&listener.hostname, &other.hostname).is_some())?;
    Some(other.name.clone())
}

/// Why a listener cannot share its port with the others. HTTPS and TLS can share one, because the server name tells them apart.
fn conflict(listener: &ListenerSpec, all: &[ListenerSpec]) -> Option<Fault> {
    if !is_supported(listener) {
        return None;
    }

    let port = listener.port;
    let is_compatible =
        |other: &ListenerSpec| other.protocol == listener.protocol || (has_tls(other) && has_tls(listener));
    if !neighbours(listener, all).all(is_compatible) {
        let why = format!("the listeners of the port {port} have different protocols");
        return Some(Fault::new("ProtocolConflict", why));
    }
    if neighbours(listener, all).any(|other| other.hostname == listener.hostname) {
        let why = format!("two listeners of the port {port} have the same host name");
        return Some(Fault::new("HostnameConflict", why));
    }
    None
}
