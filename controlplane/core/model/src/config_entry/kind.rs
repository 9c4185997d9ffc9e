//! The table of config entry kinds. Macros derive the code that depends on the kind from its rows.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    ApiGateway, Canary, ClusterDefaults, Entry, ExportedServices, FileSystemCertificate, Grant, HttpRoute,
    IngressGateway, InlineCertificate, Invariant, JwtProvider, MESH_NAME, Mesh, NetworkIntentions, ProxyDefaults,
    ServiceDefaults, ServiceIntentions, ServiceResolver, ServiceRouter, ServiceSplitter, TcpRoute, TerminatingGateway,
};
use crate::acl::{AccessLevel, GlobalResource, NamedResource, Permission};
use crate::catalog::Meta;
use crate::decode::{self, DecodeError};
use crate::filter::schema::{self, Schema};

/// The kinds that send the calls of a name elsewhere, in the order in which they apply.
pub const CHAIN_KINDS: [Kind; 3] = [Kind::ServiceRouter, Kind::ServiceSplitter, Kind::ServiceResolver];

/// A config entry of one kind. Each file of this folder defines one.
pub trait Document: Into<ConfigEntry> {
    /// The kind of the config entry.
    const KIND: Kind;

    /// Returns the config entry as this type; `None` if it is of another kind.
    fn of(entry: &ConfigEntry) -> Option<&Self>;
}

/// A kind of config entry: a row of [`KINDS`].
pub struct KindRow {
    pub kind: Kind,
    /// The config entry kind's name in URLs and in the `Kind` field.
    pub name: &'static str,
    access: Access,
    /// The discovery chains that a config entry of this kind affects.
    pub(crate) chains: Chains,
    /// The fields by which config entries of this kind can be filtered.
    pub(crate) schema: &'static Schema,
    pub(super) decode: fn(Value) -> Result<ConfigEntry, DecodeError>,
}

/// The ACL permission that requests need for config entries of a kind.
#[derive(Clone, Copy)]
enum Access {
    /// `service:read` and `service:write` on the name of the config entry.
    Service,
    /// Reading the config entry needs `service:read` on the name of the gateway, and writing it needs `mesh:write`.
    Gateway,
    /// `intention:read` and `intention:write` on the name of the config entry.
    Intention,
    /// `grant:read` and `grant:write` on the destination in the name of the config entry.
    Grant,
    /// Reading the config entry needs `mesh:read`, and writing it needs `mesh:write`.
    Mesh,
    /// Reading the config entry needs no permission, because every proxy uses it, and writing it needs `mesh:write`.
    AllProxies,
}

/// The discovery chains that depend on config entries of a kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Chains {
    /// All discovery chains.
    All,
    /// The discovery chain of the service that has the config entry's name, and the chains that lead to this service.
    OfService,
    /// No discovery chain.
    None,
}

macro_rules! kinds {
    ($($document:ident: $name:literal, $access:ident, $chains:ident, $schema:expr;)+) => {
        /// The kinds of config entries.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Kind {
            $(
                #[doc = concat!("`", $name, "`.")]
                #[serde(rename = $name)]
                $document,
            )+
        }

        /// A normalized config entry of any kind.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        pub enum ConfigEntry {
            $(
                #[doc = concat!("`", $name, "`.")]
                $document($document),
            )+
        }

        /// The kinds of config entries, with their names and decoders.
        pub const KINDS: &[KindRow] = &[
            $(KindRow {
                kind: Kind::$document,
                name: $name,
                access: Access::$access,
                chains: Chains::$chains,
                schema: $schema,
                decode: decode_as::<$document>,
            },)+
        ];

        impl Kind {
            /// The JSON Schema of the kind's type.
            #[cfg(feature = "schema")]
            pub fn json_schema(self, generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                match self {
                    $(Self::$document => <$document as schemars::JsonSchema>::json_schema(generator),)+
                }
            }

            /// The shape of the kind's documents, from which tests list the stored fields.
            #[inline]
            #[must_use]
            pub fn shape(self) -> crate::decode::shape::Tracer {
                match self {
                    $(Self::$document => crate::decode::shape::asked::<$document>,)+
                }
            }
        }

        impl ConfigEntry {
            /// The kind of the config entry.
            #[must_use]
            pub const fn kind(&self) -> Kind {
                match self {
                    $(Self::$document(_) => Kind::$document,)+
                }
            }

            /// The config entry's name, which is unique among the entries of its kind.
            #[must_use]
            pub fn name(&self) -> &str {
                let written = match self {
                    $(Self::$document(document) => document.name.as_str(),)+
                };
                // The name of the mesh entry is optional, and is not stored.
                if matches!(self, Self::Mesh(_)) { MESH_NAME } else { written }
            }

            pub(super) fn meta_mut(&mut self) -> &mut Meta {
                match self {
                    $(Self::$document(document) => &mut document.meta,)+
                }
            }

            /// The metadata that the user gave the config entry.
            #[must_use]
            pub fn meta(&self) -> &Meta {
                match self {
                    $(Self::$document(document) => &document.meta,)+
                }
            }

            /// The fields of the config entry as a JSON object, without its kind, as in API responses.
            #[must_use]
            pub fn to_json(&self) -> serde_json::Value {
                if let Self::Canary(canary) = self {
                    return weft_codec::json::value(&canary.with_status());
                }
                match self {
                    $(Self::$document(document) => weft_codec::json::value(document),)+
                }
            }

            pub(super) fn inner(&self) -> &dyn Entry {
                match self {
                    $(Self::$document(document) => document,)+
                }
            }

            pub(super) fn inner_mut(&mut self) -> &mut dyn Entry {
                match self {
                    $(Self::$document(document) => document,)+
                }
            }
        }

        $(
            impl From<$document> for ConfigEntry {
                fn from(document: $document) -> Self {
                    Self::$document(document)
                }
            }

            impl Document for $document {
                const KIND: Kind = Kind::$document;

                fn of(entry: &ConfigEntry) -> Option<&Self> {
                    if let ConfigEntry::$document(document) = entry { Some(document) } else { None }
                }
            }
        )+
    };
}

kinds! {
    ServiceDefaults: "service-defaults", Service, OfService, &schema::DEFAULTS;
    ProxyDefaults: "proxy-defaults", AllProxies, All, &schema::DEFAULTS;
    ServiceIntentions: "service-intentions", Intention, None, &schema::INTENTIONS;
    Mesh: "mesh", AllProxies, None, &schema::ENTRY;
    ServiceRouter: "service-router", Service, OfService, &schema::ENTRY;
    ServiceSplitter: "service-splitter", Service, OfService, &schema::ENTRY;
    ServiceResolver: "service-resolver", Service, OfService, &schema::RESOLVER;
    IngressGateway: "ingress-gateway", Gateway, None, &schema::ENTRY;
    TerminatingGateway: "terminating-gateway", Gateway, None, &schema::ENTRY;
    ApiGateway: "api-gateway", Gateway, None, &schema::ENTRY;
    HttpRoute: "http-route", Mesh, None, &schema::ENTRY;
    TcpRoute: "tcp-route", Mesh, None, &schema::ENTRY;
    InlineCertificate: "inline-certificate", Mesh, None, &schema::ENTRY;
    FileSystemCertificate: "file-system-certificate", Mesh, None, &schema::ENTRY;
    ExportedServices: "exported-services", Mesh, None, &schema::ENTRY;
    JwtProvider: "jwt-provider", Mesh, None, &schema::ENTRY;
    Invariant: "invariant", Mesh, None, &schema::ENTRY;
    Grant: "grant", Grant, None, &schema::ENTRY;
    Canary: "canary", Service, None, &schema::ENTRY;
    ClusterDefaults: "cluster-defaults", AllProxies, None, &schema::ENTRY;
    NetworkIntentions: "network-intentions", Intention, None, &schema::ENTRY;
}

/// The config entry kinds that only Consul Enterprise has, with the error that Consul's Community Edition returns for
/// writes. Such entries cannot be stored, so lists of them are always empty.
pub const ENTERPRISE_KINDS: [(&str, &str); 2] = [
    ("sameness-group", "sameness-groups are an enterprise-only feature"),
    ("control-plane-request-limit", "control-plane-request-limit is an enterprise-only feature"),
];

impl Kind {
    /// Whether the create index of an entry has an effect: of two routes of an API gateway, the older one wins.
    #[must_use]
    pub const fn is_ordered_by_age(self) -> bool {
        matches!(self, Self::HttpRoute | Self::TcpRoute)
    }

    fn row(self) -> Option<&'static KindRow> {
        KINDS.iter().find(|row| row.kind == self)
    }

    /// The permission to read or write a config entry of this kind; `None` if everybody may.
    #[must_use]
    pub fn permission(self, name: &str, wanted: AccessLevel) -> Option<Permission> {
        let (namespace, _) = weft_names::namespace::split(name);
        if self == Self::Invariant && namespace != weft_names::namespace::DEFAULT {
            return Some(Permission::Intention(format!("{namespace}/*"), wanted));
        }

        let mesh = Permission::Global(GlobalResource::Mesh, wanted);
        let service = || Permission::Named(NamedResource::Service, name.to_owned(), wanted);
        match (self.row().map_or(Access::Mesh, |row| row.access), wanted) {
            (Access::Service, _) | (Access::Gateway, AccessLevel::Read | AccessLevel::List) => Some(service()),
            (Access::Intention, _) => Some(Permission::Intention(name.to_owned(), wanted)),
            (Access::Grant, _) => Some(Permission::Grant(Grant::split_name(name).0.to_owned(), wanted, Duration::ZERO)),
            (Access::AllProxies, AccessLevel::Read | AccessLevel::List) => None,
            (Access::Mesh, _) | (Access::Gateway | Access::AllProxies, AccessLevel::Write) => Some(mesh),
        }
    }

    /// The discovery chains that depend on config entries of this kind.
    #[must_use]
    pub fn chains(self) -> Chains {
        self.row().map_or(Chains::None, |row| row.chains)
    }

    /// The config entry kind's name in URLs and in the `Kind` field.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.row().map_or("", |row| row.name)
    }

    /// Parses the name of a config entry kind.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        KINDS.iter().find(|row| row.name == name).map(|row| row.kind)
    }
}

fn decode_as<T: DeserializeOwned + Into<ConfigEntry>>(document: Value) -> Result<ConfigEntry, DecodeError> {
    decode::from_value::<T>(document, decode::Flavor::ConfigEntry).map(Into::into)
}
