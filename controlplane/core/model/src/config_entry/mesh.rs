//! `mesh`: settings for the whole mesh.

use serde::{Deserialize, Serialize};

use super::Entry;
use super::shared::{not_one_of, validate_tls_versions};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::{LONG_RESPONSES, OUTSIDE};
use crate::intention::DefaultPolicy;
use crate::string_enum::string_enum;

/// The only valid name of a `mesh` entry.
pub const MESH_NAME: &str = "mesh";

/// The `mesh` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Mesh {
    /// `mesh`, if it is given.
    #[serde(skip_serializing)]
    pub name: String,
    pub transparent_proxy: MeshTransparentProxy,
    /// `deny`: transparent proxies reach no host outside the mesh but the allowed destinations. Not part of Consul.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outside: Option<DefaultPolicy>,
    /// Lets entries set `MutualTLSMode` to `permissive`.
    #[serde(rename = "AllowEnablingPermissiveMutualTLS", skip_serializing_if = "std::ops::Not::not")]
    pub allow_enabling_permissive_mutual_tls: bool,
    /// Has no effect.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub validate_clusters: bool,
    /// Whether proxies have Consul's defaults where those of weft differ. Not part of Consul.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub consul_defaults: bool,
    #[serde(rename = "TLS", skip_serializing_if = "Option::is_none")]
    pub tls: Option<MeshTls>,
    #[serde(rename = "HTTP", skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peering: Option<Peering>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// The settings of the whole mesh for transparent proxies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshTransparentProxy {
    /// Lets transparent proxies call only destinations of the mesh.
    pub mesh_destinations_only: bool,
}

/// The TLS versions and cipher suites of incoming and outgoing connections in the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshTls {
    /// The settings for connections that proxies accept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incoming: Option<TlsDirection>,
    /// The settings for connections that proxies open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outgoing: Option<TlsDirection>,
}

/// The TLS settings of either incoming or outgoing connections in the mesh. Empty versions mean TLS 1.3 only.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TlsDirection {
    /// The oldest accepted version of TLS.
    #[serde(rename = "TLSMinVersion", skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::TlsVersion"))]
    pub tls_min_version: String,
    /// The newest accepted version of TLS.
    #[serde(rename = "TLSMaxVersion", skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::TlsVersion"))]
    pub tls_max_version: String,
    /// The accepted cipher suites of TLS 1.2 and older.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cipher_suites: Vec<String>,
}

/// The settings of the whole mesh for HTTP requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpConfig {
    /// Removes the header `x-forwarded-client-cert` from requests.
    pub sanitize_x_forwarded_client_cert: bool,
    /// Whether the default timeout of a route ends when the response begins. `None`: the cluster's default applies. Not
    /// part of Consul.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_long_responses: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incoming: Option<HttpIncoming>,
}

/// The settings of the whole mesh for incoming HTTP requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpIncoming {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_normalization: Option<RequestNormalization>,
}

/// How proxies normalize HTTP requests before they match them against intentions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RequestNormalization {
    /// Turns off the normalization of paths by RFC 3986.
    pub insecure_disable_path_normalization: bool,
    /// Replaces consecutive slashes in a path by one.
    pub merge_slashes: bool,
    #[serde(skip_serializing_if = "EscapedSlashesAction::is_empty")]
    pub path_with_escaped_slashes_action: EscapedSlashesAction,
    #[serde(skip_serializing_if = "UnderscoresAction::is_empty")]
    pub headers_with_underscores_action: UnderscoresAction,
}

/// The settings of the whole mesh for cluster peering.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "MeshPeering"))]
#[serde(rename_all = "PascalCase", default)]
pub struct Peering {
    /// Connects to the servers of peers through mesh gateways.
    pub peer_through_mesh_gateways: bool,
}

string_enum! {
    /// What a proxy does with a request whose path has an escaped slash or backslash.
    pub enum EscapedSlashesAction {
        ImplementationDefault = "IMPLEMENTATION_SPECIFIC_DEFAULT",
        KeepUnchanged = "KEEP_UNCHANGED",
        RejectRequest = "REJECT_REQUEST",
        UnescapeAndRedirect = "UNESCAPE_AND_REDIRECT",
        UnescapeAndForward = "UNESCAPE_AND_FORWARD",
    }
}

string_enum! {
    /// What a proxy does with a request that has an underscore in a header name.
    pub enum UnderscoresAction {
        Allow = "ALLOW",
        RejectRequest = "REJECT_REQUEST",
        DropHeader = "DROP_HEADER",
    }
}

impl Entry for Mesh {
    /// Neither reads nor the log have the name, so an entry that kept it would differ from its own copies.
    fn normalize(&mut self) {
        if self.name == MESH_NAME {
            self.name.clear();
        }
    }

    fn level(&self) -> u32 {
        self.allows_long_responses().map_or(0, |_| LONG_RESPONSES).max(self.outside.map_or(0, |_| OUTSIDE))
    }

    fn has_consul_forms(&self) -> bool {
        self.consul_defaults
    }

    fn validate(&self, faults: &mut Faults) {
        if !matches!(self.name.as_str(), "" | MESH_NAME) {
            faults.say_at("Name", format!("invalid name ({:?}), only {MESH_NAME:?} is supported", self.name));
        }
        if let Some(tls) = &self.tls {
            validate_direction("TLS.Incoming", tls.incoming.as_ref(), faults);
            validate_direction("TLS.Outgoing", tls.outgoing.as_ref(), faults);
        }
        if let Some(normalization) = self.request_normalization() {
            normalization.validate(faults);
        }
    }
}

impl Mesh {
    /// The value of `HTTP.AllowLongResponses`.
    #[must_use]
    pub fn allows_long_responses(&self) -> Option<bool> {
        self.http.as_ref()?.allow_long_responses
    }

    /// How proxies normalize HTTP requests. `None` if the `mesh` entry does not set it.
    #[must_use]
    pub fn request_normalization(&self) -> Option<&RequestNormalization> {
        self.http.as_ref()?.incoming.as_ref()?.request_normalization.as_ref()
    }
}

impl RequestNormalization {
    fn validate(&self, faults: &mut Faults) {
        let place = "HTTP.Incoming.RequestNormalization";
        if self.path_with_escaped_slashes_action.is_unknown() {
            faults.add(
                format!("{place}.PathWithEscapedSlashesAction"),
                not_one_of(self.path_with_escaped_slashes_action.as_str(), EscapedSlashesAction::NAMES),
            );
        }
        if self.headers_with_underscores_action.is_unknown() {
            faults.add(
                format!("{place}.HeadersWithUnderscoresAction"),
                not_one_of(self.headers_with_underscores_action.as_str(), UnderscoresAction::NAMES),
            );
        }
    }
}

fn validate_direction(place: &str, direction: Option<&TlsDirection>, faults: &mut Faults) {
    if let Some(TlsDirection { tls_min_version, tls_max_version, cipher_suites }) = direction {
        validate_tls_versions(place, tls_min_version, tls_max_version, cipher_suites, faults);
    }
}
