//! The kinds of the Gateway API other than routes. Their status stays JSON, which is compared with the wanted status.

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{RouteFilter, Selector, Unread};
use crate::kubernetes::Object;
use crate::lenient::string_enum;

pub(crate) type GatewayClass = Object<GatewayClassSpec>;
pub(crate) type Gateway = Object<GatewaySpec>;
pub(crate) type ReferenceGrant = Object<ReferenceGrantSpec>;
pub(crate) type BackendTlsPolicy = Object<BackendTlsPolicySpec>;

/// A reference to another object. The defaults of the group and the kind depend on the field that has the reference.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ObjectRef {
    pub(crate) group: Option<String>,
    pub(crate) kind: Option<String>,
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
    pub(crate) section_name: Option<String>,
    pub(crate) port: Option<u16>,
    /// Only for the backends of a route.
    pub(crate) weight: Option<u64>,
    /// Only for the backends of a route.
    pub(crate) filters: Vec<RouteFilter>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct GatewayClassSpec {
    pub(crate) controller_name: String,
    pub(crate) parameters_ref: Option<Unread>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct GatewaySpec {
    pub(crate) gateway_class_name: String,
    pub(crate) listeners: Vec<ListenerSpec>,
    pub(crate) addresses: Vec<GatewayAddress>,
    pub(crate) infrastructure: Infrastructure,
    pub(crate) tls: GatewayTls,
    /// The IngressClass for which the controller has made up this Gateway. No real one can have it.
    #[serde(skip)]
    pub(crate) ingress_class: Option<String>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct GatewayAddress {
    #[serde(rename = "type")]
    pub(crate) kind: Option<GatewayAddressType>,
    pub(crate) value: String,
}

string_enum! {
    /// The type of an address that a Gateway requests. The default is an IP address.
    enum GatewayAddressType {
        Ip = "IPAddress",
    }
}

/// What a Gateway passes on to the objects that are created for it.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Infrastructure {
    pub(crate) labels: Map<String, Value>,
    pub(crate) annotations: Map<String, Value>,
    pub(crate) parameters_ref: Option<Unread>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct GatewayTls {
    pub(crate) frontend: FrontendTls,
    pub(crate) backend: BackendTls,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct BackendTls {
    pub(crate) client_certificate_ref: Option<Unread>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct FrontendTls {
    pub(crate) default: ClientTls,
    pub(crate) per_port: Vec<PortTls>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PortTls {
    pub(crate) port: u16,
    pub(crate) tls: ClientTls,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ClientTls {
    pub(crate) validation: Option<ClientValidation>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ClientValidation {
    pub(crate) ca_certificate_refs: Vec<ObjectRef>,
    pub(crate) mode: Option<ValidationMode>,
}

string_enum! {
    /// What happens to clients without a valid certificate. By default they are refused.
    enum ValidationMode {
        AllowValidOnly = "AllowValidOnly",
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListenerSpec {
    pub(crate) name: String,
    pub(crate) port: u16,
    pub(crate) hostname: String,
    pub(crate) protocol: ListenerProtocol,
    pub(crate) tls: ListenerTls,
    pub(crate) allowed_routes: AllowedRoutes,
}

string_enum! {
    /// The protocol of a listener.
    enum ListenerProtocol {
        Http = "HTTP",
        Https = "HTTPS",
        Tls = "TLS",
        Tcp = "TCP",
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListenerTls {
    pub(crate) mode: TlsMode,
    pub(crate) certificate_refs: Vec<ObjectRef>,
    pub(crate) options: crate::kubernetes::Labels,
    /// For the host of an Ingress, the CA of its clients.
    #[serde(skip)]
    pub(crate) client_ca: Option<ClientCa>,
    /// For such a host, why it cannot have its listener.
    #[serde(skip)]
    pub(crate) refusal: Option<String>,
}

#[derive(Clone, PartialEq)]
pub(crate) struct ClientCa {
    pub(crate) secret: crate::kubernetes::Key,
    /// The most CA certificates above that of a client.
    pub(crate) verify_depth: u32,
}

string_enum! {
    /// What a listener does with TLS. With every other value, it terminates TLS.
    enum TlsMode {
        Passthrough = "Passthrough",
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct AllowedRoutes {
    pub(crate) kinds: Vec<RouteKind>,
    pub(crate) namespaces: RouteNamespaces,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteKind {
    pub(crate) group: Option<String>,
    pub(crate) kind: String,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteNamespaces {
    pub(crate) from: Option<FromNamespaces>,
    pub(crate) selector: Selector,
}

string_enum! {
    /// The namespaces whose routes a listener allows. The default is the Gateway's own.
    enum FromNamespaces {
        All = "All",
        Same = "Same",
        Selector = "Selector",
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ReferenceGrantSpec {
    pub(crate) from: Vec<GrantSource>,
    pub(crate) to: Vec<GrantTarget>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct GrantSource {
    pub(crate) group: String,
    pub(crate) kind: String,
    pub(crate) namespace: String,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct GrantTarget {
    pub(crate) group: String,
    pub(crate) kind: String,
    /// `None` for all objects of the kind.
    pub(crate) name: Option<String>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct BackendTlsPolicySpec {
    pub(crate) target_refs: Vec<ObjectRef>,
    pub(crate) validation: BackendValidation,
    pub(crate) options: Map<String, Value>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct BackendValidation {
    pub(crate) ca_certificate_refs: Vec<ObjectRef>,
    #[serde(rename = "wellKnownCACertificates")]
    pub(crate) well_known_ca_certificates: String,
    pub(crate) hostname: Option<String>,
    pub(crate) subject_alt_names: Vec<SubjectAltName>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SubjectAltName {
    #[serde(rename = "type")]
    pub(crate) kind: SubjectAltNameType,
    pub(crate) hostname: Option<String>,
    pub(crate) uri: Option<String>,
}

string_enum! {
    /// The type of a subject alternative name. All other values mean a host name.
    enum SubjectAltNameType {
        Uri = "URI",
    }
}
