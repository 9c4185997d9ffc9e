//! The routes of the Gateway API. HTTPRoute, GRPCRoute, TLSRoute and TCPRoute share one set of types.

use serde::Deserialize;
use serde_json::Value;

use super::{Header, ObjectRef, Unread};
use crate::kubernetes::Object;
use crate::kubernetes::resource::TRAFFIC_POLICY;
use crate::lenient::{self, WithJson, string_enum};

pub(crate) type RouteObject = Object<RouteSpec>;

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteSpec {
    /// The status of a route repeats these references exactly.
    pub(crate) parent_refs: Vec<WithJson<ObjectRef>>,
    pub(crate) hostnames: Vec<String>,
    pub(crate) rules: Vec<RouteRule>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteRule {
    pub(crate) matches: Vec<RouteMatch>,
    pub(crate) filters: Vec<RouteFilter>,
    pub(crate) backend_refs: Vec<ObjectRef>,
    pub(crate) timeouts: RouteTimeouts,
    pub(crate) retry: Option<RouteRetry>,
    pub(crate) session_persistence: Option<SessionPersistence>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SessionPersistence {
    #[serde(rename = "type")]
    pub(crate) kind: Option<String>,
    pub(crate) session_name: Option<String>,
    pub(crate) absolute_timeout: Option<String>,
    pub(crate) idle_timeout: Option<Unread>,
    pub(crate) cookie_config: SessionCookie,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SessionCookie {
    pub(crate) lifetime_type: String,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteTimeouts {
    pub(crate) request: Option<String>,
    pub(crate) backend_request: Option<String>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteRetry {
    pub(crate) attempts: Option<i64>,
    pub(crate) codes: Option<Vec<i64>>,
    pub(crate) backoff: String,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteMatch {
    pub(crate) path: PathMatch,
    pub(crate) method: MethodMatch,
    pub(crate) headers: Vec<ValueMatch>,
    pub(crate) query_params: Vec<ValueMatch>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PathMatch {
    #[serde(rename = "type")]
    pub(crate) kind: Option<MatchType>,
    pub(crate) value: Option<String>,
}

/// The match for a header or a query parameter.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ValueMatch {
    #[serde(rename = "type")]
    pub(crate) kind: Option<MatchType>,
    pub(crate) name: String,
    pub(crate) value: Option<String>,
}

string_enum! {
    /// How a value is compared. The default is `PathPrefix` for paths, and `Exact` for everything else.
    enum MatchType {
        Exact = "Exact",
        PathPrefix = "PathPrefix",
        RegularExpression = "RegularExpression",
    }
}

/// The field `method`, which is a string in an HTTPRoute and an object in a GRPCRoute.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(from = "Value")]
pub(crate) struct MethodMatch {
    pub(crate) http: Option<String>,
    pub(crate) grpc: GrpcMethodMatch,
}

impl From<Value> for MethodMatch {
    fn from(value: Value) -> Self {
        Self { http: value.as_str().map(str::to_owned), grpc: lenient::decode(&value) }
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct GrpcMethodMatch {
    #[serde(rename = "type")]
    pub(crate) kind: Option<MatchType>,
    pub(crate) service: String,
    pub(crate) method: String,
}

/// A filter. Its type tells which of the other fields applies.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteFilter {
    #[serde(rename = "type")]
    pub(crate) kind: FilterType,
    pub(crate) request_header_modifier: HeaderModifier,
    pub(crate) response_header_modifier: HeaderModifier,
    pub(crate) request_mirror: MirrorFilter,
    pub(crate) request_redirect: RedirectFilter,
    pub(crate) url_rewrite: RewriteFilter,
    pub(crate) cors: CorsFilter,
    pub(crate) external_auth: ExternalAuthFilter,
    extension_ref: ObjectRef,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ExternalAuthFilter {
    pub(crate) protocol: String,
    pub(crate) backend_ref: ObjectRef,
    pub(crate) http: HttpAuth,
    pub(crate) forward_body: Option<Unread>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct HttpAuth {
    pub(crate) path: String,
    pub(crate) allowed_response_headers: Vec<String>,
}

impl RouteFilter {
    /// The name of the TrafficPolicy to which the filter refers.
    pub(crate) fn traffic_policy(&self) -> Option<&str> {
        let ObjectRef { group, kind, name, .. } = &self.extension_ref;
        let is_policy = group.as_deref() == Some(TRAFFIC_POLICY.group) && kind.as_deref() == Some(TRAFFIC_POLICY.kind);
        is_policy.then_some(name.as_str())
    }
}

string_enum! {
    /// The filters that weft supports.
    enum FilterType {
        RequestHeaderModifier = "RequestHeaderModifier",
        ResponseHeaderModifier = "ResponseHeaderModifier",
        RequestMirror = "RequestMirror",
        RequestRedirect = "RequestRedirect",
        UrlRewrite = "URLRewrite",
        Cors = "CORS",
        ExternalAuth = "ExternalAuth",
        ExtensionRef = "ExtensionRef",
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct HeaderModifier {
    pub(crate) add: Vec<Header>,
    pub(crate) set: Vec<Header>,
    pub(crate) remove: Option<Vec<String>>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct MirrorFilter {
    pub(crate) backend_ref: ObjectRef,
    pub(crate) percent: Option<f64>,
    pub(crate) fraction: Fraction,
}

impl MirrorFilter {
    /// The percentage of the requests that are mirrored; `None` for all.
    pub(crate) fn percentage(&self) -> Option<f64> {
        let percent = match self.percent {
            Some(percent) => percent,
            None => self.fraction.numerator? / self.fraction.denominator.unwrap_or(100.0) * 100.0,
        };
        Some(percent.min(100.0))
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Fraction {
    pub(crate) numerator: Option<f64>,
    pub(crate) denominator: Option<f64>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RedirectFilter {
    pub(crate) scheme: Option<String>,
    pub(crate) hostname: Option<String>,
    pub(crate) port: Option<u64>,
    pub(crate) path: PathModifier,
    pub(crate) status_code: Option<u64>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RewriteFilter {
    pub(crate) hostname: Option<String>,
    pub(crate) path: PathModifier,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PathModifier {
    pub(crate) replace_full_path: Option<String>,
    pub(crate) replace_prefix_match: Option<String>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct CorsFilter {
    pub(crate) allow_origins: Option<Vec<String>>,
    pub(crate) allow_methods: Option<Vec<String>>,
    pub(crate) allow_headers: Option<Vec<String>>,
    pub(crate) expose_headers: Option<Vec<String>>,
    pub(crate) allow_credentials: Option<bool>,
    pub(crate) max_age: Option<u64>,
}
