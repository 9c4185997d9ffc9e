//! Config entries, which configure services and the mesh. Each kind has a file in this folder and a row in `kind.rs`.

mod api_gateway;
mod backends;
pub mod canary;
mod cluster_defaults;
mod envoy_extension;
mod exported_services;
mod ext_authz;
mod extension_target;
mod external_authorization;
mod file_system_certificate;
mod grant;
mod header_edits;
mod http_route;
mod ingress_gateway;
mod inline_certificate;
mod invariant;
mod jwt_provider;
mod kind;
mod load_balancer;
mod mesh;
mod meta_fields;
pub mod namespaces;
mod network_intentions;
mod otel_access_log;
mod property_override;
mod protocol;
mod proxy_defaults;
mod rate_limits;
mod route_policy;
mod service_defaults;
mod service_intentions;
mod service_resolver;
mod service_router;
mod service_splitter;
mod shared;
mod source_ranges;
mod spelling;
mod tcp_route;
mod terminating_gateway;
mod tls_backend;
mod upstream_config;
mod version_constraint;

use serde_json::Value;

use crate::catalog::Meta;
use crate::decode::{DecodeError, spelling_hint};
use crate::faults::Faults;
use crate::feature::{CONSUL_FORMS, ENTRY_ADDITIONS};

pub use api_gateway::{ApiGateway, ApiGatewayListener, ApiGatewayPolicy, ApiGatewayTls, BUILTIN_CA, ResourceReference};
pub use backends::{BACKENDS_MAX, Backend, BackendEndpoint, VirtualPort};
pub use canary::Canary;
pub use cluster_defaults::{CLUSTER_DEFAULTS_NAME, ClusterDefaults};
pub use envoy_extension::{EnvoyExtension, ExtensionSettings, ExternalProcessor, WasmPlugin};
pub use exported_services::{Consumer, ExportedService, ExportedServices};
pub use ext_authz::{ExtAuthzArguments, ExtAuthzConfig, NameMatch, RequestBody};
pub use extension_target::{
    CollectorAddress, CollectorAddressError, ExtensionGrpcService, ExtensionHeader, ExtensionTarget,
};
pub use external_authorization::ExternalAuthorization;
pub use file_system_certificate::FileSystemCertificate;
pub use grant::{Grant, GrantEndError};
pub use header_edits::{HeaderModifiers, header_fault};
pub use http_route::{
    HttpRoute, HttpRouteFilters, HttpRouteMatch, HttpRouteResponseFilters, HttpRouteRule, HttpRouteService, NamedMatch,
    PathMatch, RetryFilter, SERVICE_ROUTERS_META, TimeoutFilter, UrlRewrite,
};
pub use ingress_gateway::{
    GatewaySds, GatewayTls, IngressGateway, IngressLimits, IngressListener, IngressService, IngressServiceTls,
};
pub use inline_certificate::InlineCertificate;
pub use invariant::{Assertion, AssertionMode, Calls, Invariant};
pub use jwt_provider::{
    ClaimHeader, FetchedKeys, JwksBackOff, JwksCluster, JwksRetryPolicy, JwksTls, JwksTlsInstance, JwksTrustedCa,
    JwtCache, JwtForwarding, JwtHeader, JwtLocation, JwtNamed, JwtProvider, KeySet, LocalKeySet, RemoteKeySet,
};
pub use kind::Chains;
pub use kind::{CHAIN_KINDS, ConfigEntry, Document, ENTERPRISE_KINDS, KINDS, Kind, KindRow};
pub use load_balancer::{
    CookieConfig, HashField, HashPolicy, LeastRequest, LoadBalancer, LoadBalancerPolicy, RING_MAX, RingHash, SlowStart,
};
pub use mesh::{
    EscapedSlashesAction, HttpConfig, MESH_NAME, Mesh, MeshTls, RequestNormalization, TlsDirection, UnderscoresAction,
};
pub use network_intentions::{
    NetworkIntentions, NetworkRule, NetworkSource, SOURCES_MAX as NETWORK_SOURCES_MAX, SourceNetworkError,
    THIS_MACHINE, source_network,
};
pub use otel_access_log::{LogRetries, OtelAccessLog};
pub use property_override::{PatchedResource, PropertyPatch};
pub use protocol::Protocol;
pub use proxy_defaults::{AccessLogs, PROXY_DEFAULTS_NAME, ProxyDefaults};
pub use rate_limits::{
    CallerRateLimit, HeaderRateLimit, InstanceRateLimit, RateLimits, RouteRateLimit, SharedRateLimit,
};
pub use route_policy::{ClientRateLimit, RouteAuthorization};
pub use service_defaults::{Destination, ServiceDefaults};
pub use service_intentions::{ServiceIntentions, Source};
pub use service_resolver::{
    LocalityMode, PrioritizeByLocality, Redirect, ResolverFailover, ResolverTarget, ServiceResolver, Subset,
};
pub use service_router::{
    Route, RouteAbort, RouteBackOff, RouteCookie, RouteCors, RouteDelay, RouteDestination, RouteFault, RouteGrpc,
    RouteHeader, RouteHttpMatch, RouteMatch, RouteMirror, RouteQueryParam, RouteRange, RouteRedirect,
    RouteRegexRewrite, RouteRespond, ServiceRouter,
};
pub(crate) use service_splitter::percent;
pub use service_splitter::{ServiceSplitter, Split, Sticky, StickyCookie};
pub use shared::MutualTlsMode;
#[cfg(feature = "schema")]
pub(crate) use shared::TLS_VERSIONS;
pub use source_ranges::{AddressSet, SourceRanges, SourceRule};
pub use spelling::Spelling;
pub use tcp_route::{TcpRoute, TcpRouteService};
pub use terminating_gateway::{LinkedService, TerminatingGateway};
pub use tls_backend::TlsBackend;
pub use upstream_config::{
    ActiveHealthCheck, ConnectionPool, KEEPALIVE_PROBES_MAX, KEEPALIVE_SECONDS_MAX, Keepalive, Limits,
    PassiveHealthCheck, RetryBudget, UpstreamConfig, UpstreamDefaults,
};

/// The functions of each config entry kind, to which [`ConfigEntry`] delegates.
trait Entry {
    fn normalize(&mut self) {}
    fn validate(&self, faults: &mut Faults);
    /// The services to which this config entry sends the requests for its own service.
    fn destinations(&self) -> Vec<&str> {
        Vec::new()
    }
    /// Whether this config entry has fields of the level [`ENTRY_ADDITIONS`]. Released servers have that level, so a new
    /// field does not belong here.
    fn has_additions(&self) -> bool {
        false
    }
    /// The [feature level](crate::feature) that this config entry needs. A new field needs a new level.
    fn level(&self) -> u32 {
        if self.has_additions() { ENTRY_ADDITIONS } else { 0 }
    }
    /// Whether this config entry has fields or values of the level [`CONSUL_FORMS`].
    fn has_consul_forms(&self) -> bool {
        false
    }
}

impl ConfigEntry {
    /// Decodes and normalizes a config entry. Its top-level key `Kind`, in any case, selects the kind. Keys can be
    /// written in CamelCase or snake_case.
    ///
    /// # Errors
    /// Consul's error text for a missing or unknown kind, unknown keys, and values of a wrong type.
    pub fn decode(mut document: Value) -> Result<Self, DecodeError> {
        let kind = document
            .as_object_mut()
            .and_then(take_kind)
            .ok_or_else(|| DecodeError::new("Payload does not contain a kind/Kind key at the top level"))?;
        let row = KINDS
            .iter()
            .find(|row| Some(row.name) == kind.as_str())
            .ok_or_else(|| DecodeError::new(unknown_kind(&text_of(&kind))))?;
        drop_read_only(&mut document);
        meta_fields::apply(&mut document)?;
        namespaces::to_full_names(row.kind, &mut document).map_err(DecodeError::new)?;
        let mut entry = (row.decode)(document)?;
        entry.inner_mut().normalize();
        Ok(entry)
    }

    /// Returns the config entry as the type `T`; `None` if it is of another kind.
    #[must_use]
    pub fn document<T: Document>(&self) -> Option<&T> {
        T::of(self)
    }

    /// The services to which this config entry sends the requests for its own service: the targets of its routes,
    /// splits, redirect and failover.
    #[must_use]
    pub fn destinations(&self) -> Vec<&str> {
        self.inner().destinations()
    }

    /// The [feature level](crate::feature) that this config entry needs.
    pub(crate) fn level(&self) -> u32 {
        self.inner().level().max(if self.inner().has_consul_forms() { CONSUL_FORMS } else { 0 })
    }

    /// The entry as a cluster of this feature level stores it. Below [`CONSUL_FORMS`], each rule of an `http-route` has a match.
    #[must_use]
    pub fn for_level(self, level: u32) -> Self {
        if level >= CONSUL_FORMS {
            return self;
        }
        let Some(mut route) = self.document::<HttpRoute>().cloned() else { return self };

        for rule in &mut route.rules {
            rule.matches = rule.effective_matches().to_vec();
        }
        route.into()
    }

    /// Checks the whole config entry.
    ///
    /// # Errors
    /// All faults, each with the path of its field.
    pub fn validate(&self) -> Result<(), Faults> {
        let mut faults = Faults::default();
        self.inner().validate(&mut faults);
        validate_meta(self.meta(), &mut faults);
        faults.into_result()
    }
}

/// Removes the fields that only responses have, so that clients can send a config entry back.
fn drop_read_only(document: &mut Value) {
    let remove = |object: &mut Value, names: [&str; 4]| {
        if let Some(fields) = object.as_object_mut() {
            fields.retain(|key, _| !names.iter().any(|name| name.eq_ignore_ascii_case(key)));
        }
    };
    remove(document, ["CreateIndex", "ModifyIndex", "Hash", "Status"]);
    for source in document.get_mut("Sources").and_then(Value::as_array_mut).into_iter().flatten() {
        remove(source, ["LegacyID", "LegacyMeta", "LegacyCreateTime", "LegacyUpdateTime"]);
    }
}

fn take_kind(document: &mut serde_json::Map<String, Value>) -> Option<Value> {
    let key = document.keys().find(|key| key.eq_ignore_ascii_case("kind"))?.clone();
    document.shift_remove(&key)
}

fn unknown_kind(kind: &str) -> String {
    let hint = spelling_hint(kind, KINDS.iter().map(|row| row.name)).map(|name| format!(" (did you mean {name:?}?)"));
    format!("{}: {kind}{}", crate::ErrorCode::UnknownKind, hint.unwrap_or_default())
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Checks Consul's limits on a config entry's metadata: 64 pairs, keys of 128 bytes and values of 512 bytes.
pub fn validate_meta(meta: &Meta, faults: &mut Faults) {
    if meta.len() > 64 {
        faults.add("Meta", format!("cannot contain more than 64 key/value pairs, has {}", meta.len()));
    }
    for (key, value) in meta {
        if key.is_empty() || key.len() > 128 {
            faults.add(format!("Meta[{key:?}]"), "key must have 1 to 128 bytes");
        }
        if value.len() > 512 {
            faults.add(format!("Meta[{key:?}]"), format!("value is too long (limit: 512 bytes, has {})", value.len()));
        }
    }
}
