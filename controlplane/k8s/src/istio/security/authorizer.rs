//! An extension provider for external authorization, and how a sidecar or a gateway of weft calls it.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::istio::input::Input;
use crate::istio::traffic::is_loopback_entry;
use crate::istio::workload::{Workload, target_port};
use crate::kubernetes::api::Service;
use crate::kubernetes::{Key, Labels};
use crate::lenient;

/// Istio's default, where weft's is a second or less.
const DEFAULT_TIMEOUT: &str = "600s";
/// Only tells oauth2-proxy where to send a browser after the login, so no decision depends on it.
const REDIRECT_HEADER: &str = "x-auth-request-redirect";
/// The headers with which a Gateway describes each request to its authorization service, and their values in Istio.
const SET_BY_GATEWAYS: [(&str, &str); 9] = [
    ("x-forwarded-method", "%REQ(:method)%"),
    ("x-original-method", "%REQ(:method)%"),
    ("x-forwarded-proto", "%REQ(:scheme)%"),
    ("x-forwarded-host", "%REQ(:authority)%"),
    ("x-forwarded-uri", "%REQ(:path)%"),
    ("x-original-uri", "%REQ(:path)%"),
    ("x-original-url", "%REQ(:scheme)%://%REQ(:authority)%%REQ(:path)%"),
    ("x-forwarded-for", "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"),
    ("x-real-ip", "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"),
];

#[derive(Clone, PartialEq)]
pub(super) struct Authorizer {
    pub(super) name: String,
    pub(super) is_grpc: bool,
    port: u16,
    pub(super) location: Location,
    settings: Settings,
}

#[derive(Clone, PartialEq)]
pub(super) enum Location {
    Service(Key),
    /// A container in the protected pod.
    Loopback,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Settings {
    service: String,
    port: Value,
    timeout: Option<String>,
    fail_open: bool,
    path_prefix: Option<String>,
    status_on_error: Value,
    include_headers_in_check: Vec<String>,
    include_request_headers_in_check: Vec<String>,
    include_request_body_in_check: Option<Value>,
    include_additional_headers_in_check: Labels,
    headers_to_upstream_on_allow: Vec<String>,
    headers_to_downstream_on_allow: Vec<String>,
    headers_to_downstream_on_deny: Vec<String>,
}

impl Authorizer {
    pub(super) fn read(input: &Input<'_>, name: &str) -> Result<Self, String> {
        let mut named = input.mesh.extension_providers.iter().filter(|provider| provider["name"] == name);
        let Some(provider) = named.next() else {
            return Err(format!("the mesh configuration in the input has no extension provider {name:?}"));
        };
        if named.any(|other| other != provider) {
            return Err(format!("the input defines the extension provider {name} in different ways"));
        }

        let is_grpc = provider["envoyExtAuthzGrpc"].is_object();
        let settings: Settings =
            lenient::decode(&provider[if is_grpc { "envoyExtAuthzGrpc" } else { "envoyExtAuthzHttp" }]);
        if settings.include_request_body_in_check.is_some() {
            return Err("weft does not send the bodies of requests to an authorization service".to_owned());
        }
        let port = number(&settings.port).ok_or_else(|| format!("expected a port in the extension provider {name}"))?;
        let location = Location::of(input, &settings.service)?;
        Ok(Self { name: name.to_owned(), is_grpc, port, location, settings })
    }

    pub(super) const fn fails_open(&self) -> bool {
        self.settings.fail_open
    }

    /// Whether an approval can change this header of the request.
    pub(super) fn may_set(&self, header: &str) -> bool {
        let header = header.to_lowercase();
        let covers = |name: &String| {
            let name = name.to_lowercase();
            name == header
                || name.strip_suffix('*').is_some_and(|start| header.starts_with(start))
                || name.strip_prefix('*').is_some_and(|end| header.ends_with(end))
        };
        self.is_grpc || self.settings.headers_to_upstream_on_allow.iter().any(covers)
    }

    /// The headers with Envoy's variables, which weft cannot add to a check.
    fn computed_headers(&self) -> impl Iterator<Item = &String> {
        let added = self.settings.include_additional_headers_in_check.iter();
        added.filter(|(name, value)| value.contains('%') && !is_copy(name, value)).map(|(name, _)| name)
    }

    /// The settings that work differently at a Gateway.
    pub(super) fn differences_at_gateways(&self) -> Vec<String> {
        let mut differences = Vec::new();
        if number(&self.settings.status_on_error).is_some_and(|status| status != 503) {
            differences.push("while the authorization service fails, a Gateway answers with status 503".to_owned());
        }
        for (name, value) in &self.settings.include_additional_headers_in_check {
            if !value.contains('%') {
                differences.push(format!("a Gateway describes the request in {name}, instead of sending {value:?}"));
            }
        }
        differences
    }

    pub(super) fn lacks_redirect_header(&self) -> bool {
        self.computed_headers().any(|name| name.eq_ignore_ascii_case(REDIRECT_HEADER))
    }

    /// Checks that a sidecar can call the service, and returns it unless it is in the same pod.
    pub(super) fn check_for_sidecars<'a>(&self, input: &'a Input<'_>) -> Result<Option<&'a Service>, String> {
        refuse_added(self.computed_headers())?;
        let Location::Service(key) = &self.location else { return Ok(None) };

        let unmeshed =
            || format!("sidecars ask only meshed pods: the input needs the Service {key}, and its pods a proxy");
        let service = input.service(&key.namespace, &key.name).ok_or_else(unmeshed)?;
        let pods: Vec<_> = input.workloads.iter().filter(|pods| pods.is_behind(service)).collect();
        if pods.is_empty() || !pods.iter().all(|pods| pods.is_meshed()) {
            return Err(unmeshed());
        }

        // Another port, such as one for metrics, might answer a check with status 200.
        let is_default_port = |pods: &&Workload| {
            let wanted = service.tcp_port(self.port).map(target_port);
            let mut own = input.services.iter().filter(|service| pods.is_behind(service));
            wanted.is_some() && own.all(|service| service.tcp_ports().next().map(target_port) == wanted)
        };
        if !pods.iter().all(is_default_port) {
            return Err(format!(
                "sidecars ask the pods' default port: make port {} of {key} the first in their Services",
                self.port
            ));
        }
        Ok(Some(service))
    }

    /// The item of `envoyExtensions`. `account` is that of the service's pods.
    pub(super) fn extension(&self, account: Option<&Key>) -> Value {
        let settings = &self.settings;
        let mut target = match account {
            Some(account) => json!({"service": {"name": account.to_string()}}),
            None => json!({"uri": format!("127.0.0.1:{}", self.port)}),
        };
        target["timeout"] = self.timeout().into();

        let mut config = json!({"statusOnError": number(&settings.status_on_error)});
        if self.is_grpc {
            config["grpcService"] = json!({"target": target});
        } else {
            let always = ["authorization".to_owned()];
            let mut sent =
                [&always[..], &settings.include_headers_in_check, &settings.include_request_headers_in_check].concat();
            let copied =
                settings.include_additional_headers_in_check.iter().filter(|(name, value)| is_copy(name, value));
            sent.extend(copied.map(|(name, _)| name.to_lowercase()));
            sent.sort();
            sent.dedup();

            let fixed = settings.include_additional_headers_in_check.iter().filter(|(_, value)| !value.contains('%'));
            let added: Vec<_> = fixed.map(|(key, value)| json!({"key": key, "value": value})).collect();
            config["httpService"] = json!({
                "target": target,
                "pathPrefix": settings.path_prefix,
                "authorizationRequest": {"allowedHeaders": name_matches(&sent), "headersToAdd": added},
                "authorizationResponse": {
                    "allowedUpstreamHeaders": name_matches(&settings.headers_to_upstream_on_allow),
                    "allowedClientHeaders": name_matches(&settings.headers_to_downstream_on_deny),
                    "allowedClientHeadersOnSuccess": name_matches(&settings.headers_to_downstream_on_allow),
                },
            });
        }
        json!({"name": "builtin/ext-authz", "required": true, "arguments": {"config": config}})
    }

    /// The `extAuthz` of a TrafficPolicy, without its rules.
    pub(super) fn for_gateways(&self) -> Result<Value, String> {
        let settings = &self.settings;
        let added = settings.include_additional_headers_in_check.iter();
        let lost = added.filter(|(name, value)| !is_set_by_gateways(name, value));
        refuse_added(lost.map(|(name, _)| name))?;

        let Location::Service(key) = &self.location else {
            return Err("a Gateway's pods have no container for authorization: put it behind a Service".to_owned());
        };
        let mut names = settings.headers_to_upstream_on_allow.iter().chain(&settings.headers_to_downstream_on_allow);
        if let Some(name) = names.find(|name| name.trim_end_matches('*').contains('*')) {
            return Err(format!("a Gateway cannot copy the headers {name}: list their names"));
        }

        Ok(json!({
            "backendRef": {"name": key.name, "namespace": key.namespace, "port": self.port},
            "grpc": self.is_grpc.then_some(true),
            "timeout": self.timeout(),
            "pathPrefix": settings.path_prefix,
            "headers": settings.headers_to_upstream_on_allow,
            "clientHeaders": settings.headers_to_downstream_on_allow,
        }))
    }

    fn timeout(&self) -> &str {
        self.settings.timeout.as_deref().unwrap_or(DEFAULT_TIMEOUT)
    }
}

impl Location {
    /// Reads `HOST` or `NAMESPACE/HOST`.
    fn of(input: &Input<'_>, service: &str) -> Result<Self, String> {
        let host = service.rsplit('/').next().unwrap_or(service);
        if let [name, namespace, "svc", _, ..] = host.split('.').collect::<Vec<_>>()[..] {
            return Ok(Self::Service(Key::new(namespace, name)));
        }

        let entries = input.specs("ServiceEntry");
        let is_loopback = |entry| is_loopback_entry(entry, host);
        if entries.iter().any(is_loopback) {
            return Ok(Self::Loopback);
        }
        Err(format!("expected a Service or a container of the pod as the authorization service, found {host:?}"))
    }
}

/// Whether an added header has the value of the request's own header with that name. Envoy takes the scheme from there too.
fn is_copy(name: &str, value: &str) -> bool {
    let is_scheme = name.eq_ignore_ascii_case("x-forwarded-proto") && value.eq_ignore_ascii_case("%REQ(:scheme)%");
    is_scheme || value.eq_ignore_ascii_case(&format!("%REQ({name})%"))
}

/// A fixed scheme stands for a load balancer that ends TLS, whose header a Gateway can trust instead.
fn is_set_by_gateways(name: &str, value: &str) -> bool {
    let is_same = |(own, meaning): &(&str, &str)| name.eq_ignore_ascii_case(own) && value.eq_ignore_ascii_case(meaning);
    let is_scheme = name.eq_ignore_ascii_case("x-forwarded-proto") && value == "https";
    is_scheme || is_copy(name, value) || SET_BY_GATEWAYS.iter().any(is_same)
}

/// A client could forge a header that Istio sets for the check and weft does not.
fn refuse_added<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), String> {
    match names.find(|name| !name.eq_ignore_ascii_case(REDIRECT_HEADER)) {
        Some(name) => Err(format!("weft cannot add the header {name} to the checks")),
        None => Ok(()),
    }
}

/// Istio's configuration takes numbers with and without quotes.
fn number(value: &Value) -> Option<u16> {
    let quoted = value.as_str().and_then(|text| text.parse().ok());
    quoted.or(value.as_u64().and_then(|number| number.try_into().ok()))
}

fn name_matches(names: &[String]) -> Vec<Value> {
    let name_match = |name: &String| match (name.strip_prefix('*'), name.strip_suffix('*')) {
        (Some(""), _) => json!({"safeRegex": ".*"}),
        (Some(end), _) => json!({"suffix": end}),
        (None, Some(start)) => json!({"prefix": start}),
        (None, None) => json!({"exact": name}),
    };
    names.iter().map(name_match).collect()
}
