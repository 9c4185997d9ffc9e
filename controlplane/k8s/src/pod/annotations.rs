//! The annotations of pods, and how their values are read.

use std::fmt::Display;
use std::str::FromStr;

use weft_model::decode::spelling_hint;
use weft_model::go_text::boolean;

use crate::kubernetes::Labels;
use crate::names::{GATEWAY_LABEL, INJECT_LABEL};

macro_rules! annotations {
    ($($name:ident: $key:literal,)+) => {
        $(pub(crate) const $name: &str = $key;)+
        /// The annotations that users may set.
        pub(crate) const KNOWN: &[&str] = &[$($name),+];
    };
}

annotations! {
    INJECT: "consul.hashicorp.com/connect-inject",
    SERVICE: "consul.hashicorp.com/connect-service",
    PORT: "consul.hashicorp.com/connect-service-port",
    UPSTREAMS: "consul.hashicorp.com/connect-service-upstreams",
    TAGS: "consul.hashicorp.com/service-tags",
    META_PREFIX: "consul.hashicorp.com/service-meta-",
    TRANSPARENT: "consul.hashicorp.com/transparent-proxy",
    OVERWRITE_PROBES: "consul.hashicorp.com/transparent-proxy-overwrite-probes",
    EXCLUDE_INBOUND_PORTS: "consul.hashicorp.com/transparent-proxy-exclude-inbound-ports",
    EXCLUDE_OUTBOUND_PORTS: "consul.hashicorp.com/transparent-proxy-exclude-outbound-ports",
    EXCLUDE_OUTBOUND_CIDRS: "consul.hashicorp.com/transparent-proxy-exclude-outbound-cidrs",
    EXCLUDE_UIDS: "consul.hashicorp.com/transparent-proxy-exclude-uids",
    CPU_REQUEST: "consul.hashicorp.com/sidecar-proxy-cpu-request",
    CPU_LIMIT: "consul.hashicorp.com/sidecar-proxy-cpu-limit",
    MEMORY_REQUEST: "consul.hashicorp.com/sidecar-proxy-memory-request",
    MEMORY_LIMIT: "consul.hashicorp.com/sidecar-proxy-memory-limit",
    CONCURRENCY: "consul.hashicorp.com/consul-envoy-proxy-concurrency",
    ENVOY_ARGUMENTS: "consul.hashicorp.com/envoy-extra-args",
    METRICS: "consul.hashicorp.com/enable-metrics",
    METRICS_PORT: "consul.hashicorp.com/prometheus-scrape-port",
    MERGE_METRICS: "consul.hashicorp.com/enable-metrics-merging",
    OWN_METRICS_PORT: "consul.hashicorp.com/service-metrics-port",
    OWN_METRICS_PATH: "consul.hashicorp.com/service-metrics-path",
    WAN_SOURCE: "consul.hashicorp.com/gateway-wan-address-source",
    WAN_STATIC: "consul.hashicorp.com/gateway-wan-address-static",
    WAN_PORT: "consul.hashicorp.com/gateway-wan-port",
    PROXY: "weft.internal/proxy",
    REFUSE_UNPROXIED: "weft.internal/refuse-unproxied",
    GATEWAY_PROXY: "weft.internal/gateway-proxy",
    GATEWAY_LIMITS: "weft.internal/gateway-limits",
}

/// The paths that the sidecar exposes for the probes of the pod, as JSON. The webhook writes this annotation.
pub(crate) const EXPOSED_PATHS: &str = "weft.internal/exposed-paths";
/// Whether the unused public ports of the sidecar are not redirected. The webhook writes this annotation.
pub(crate) const SPARE_PORTS: &str = "weft.internal/spare-ports";
/// Whether IPv6 is redirected like IPv4. The webhook writes this annotation.
pub(crate) const IPV6: &str = "weft.internal/ipv6";
/// The [state](super::NodeState) of a proxy that the node runs. The controller writes this annotation.
pub(crate) const NODE_STATE: &str = "weft.internal/node-proxy";
/// The annotation of a service account, or of a Service that is copied to the catalog, with the name of its service.
pub(crate) const SERVICE_NAME: &str = "consul.hashicorp.com/service-name";

/// The annotations that describe one service, and for which a namespace therefore has no default.
const OF_ONE_SERVICE: [&str; 4] = [SERVICE, PORT, UPSTREAMS, GATEWAY_PROXY];

/// Linkerd's annotations, each with the one that replaces it.
pub(crate) const FROM_LINKERD: &[(&str, &str)] = &[
    ("linkerd.io/inject", INJECT),
    ("config.linkerd.io/skip-inbound-ports", EXCLUDE_INBOUND_PORTS),
    ("config.linkerd.io/skip-outbound-ports", EXCLUDE_OUTBOUND_PORTS),
    ("config.linkerd.io/skip-subnets", EXCLUDE_OUTBOUND_CIDRS),
    ("config.linkerd.io/proxy-cpu-request", CPU_REQUEST),
    ("config.linkerd.io/proxy-cpu-limit", CPU_LIMIT),
    ("config.linkerd.io/proxy-memory-request", MEMORY_REQUEST),
    ("config.linkerd.io/proxy-memory-limit", MEMORY_LIMIT),
];

/// The annotations of an object. Errors name the annotation.
#[derive(Clone, Copy)]
pub(crate) struct Annotations<'a>(pub(crate) &'a Labels);

impl<'a> Annotations<'a> {
    /// The value without surrounding spaces. An empty annotation counts as missing.
    pub(crate) fn text(self, key: &str) -> Option<&'a str> {
        self.0.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    pub(crate) fn switch(self, key: &str) -> Result<Option<bool>, String> {
        self.text(key).map(|value| boolean(value).ok_or_else(|| expected(key, "true or false", value))).transpose()
    }

    pub(crate) fn number<T: FromStr>(self, key: &str, what: &str) -> Result<Option<T>, String> {
        self.text(key).map(|value| value.parse().map_err(|_| expected(key, what, value))).transpose()
    }

    /// The items of a list, which commas or line breaks separate.
    pub(crate) fn list(self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.text(key).unwrap_or_default().split([',', '\n']).map(str::trim).filter(|item| !item.is_empty())
    }

    /// The tags of a service. As in Consul, `\,` is a comma in a tag.
    pub(crate) fn tags(self) -> Vec<String> {
        let text = self.text(TAGS).unwrap_or_default().replace("\\,", "\0");
        text.split(',').map(|tag| tag.trim().replace('\0', ",")).filter(|tag| !tag.is_empty()).collect()
    }

    /// The metadata of a service.
    pub(crate) fn meta(self) -> Labels {
        self.0
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(META_PREFIX)?.to_owned(), value.clone())))
            .collect()
    }

    /// A warning for each annotation that looks as if it were meant for the mesh, but has no effect.
    pub(crate) fn warnings(self) -> Vec<String> {
        self.0.keys().filter_map(|key| self.warning(key)).collect()
    }

    fn warning(self, key: &str) -> Option<String> {
        for &(linkerd, replacement) in FROM_LINKERD {
            if key == linkerd && !self.0.contains_key(replacement) {
                return Some(format!("weft ignores the annotation {key}: write {replacement}"));
            }
        }
        if key == INJECT_LABEL || key == GATEWAY_LABEL {
            return Some(format!("weft ignores the annotation {key}: make it a label"));
        }

        let is_for_mesh = key.starts_with("consul.hashicorp.") || key.starts_with("weft.internal/");
        if !is_for_mesh || is_known(key) {
            return None;
        }

        let hint = similar_known_key(key).map(|known| format!(" (did you mean {known}?)")).unwrap_or_default();
        Some(format!("weft ignores the annotation {key}{hint}"))
    }
}

fn is_known(key: &str) -> bool {
    KNOWN.contains(&key) || [SPARE_PORTS, IPV6].contains(&key) || key.starts_with(META_PREFIX)
}

/// The known annotation of which `key` may be a misspelling. Only the parts after the slash are compared.
fn similar_known_key(key: &str) -> Option<&'static str> {
    let name = key.split_once('/').map_or("", |(_, name)| name);
    let similar = spelling_hint(name, KNOWN.iter().filter_map(|known| Some(known.split_once('/')?.1)))?;
    let suffix = format!("/{similar}");
    KNOWN.iter().copied().find(|known| known.ends_with(&suffix))
}

/// The annotations of a pod, completed by those of its namespace, and then by the defaults of the installation.
pub(crate) fn with_defaults(own: &Labels, namespace: &Labels, defaults: &Labels) -> Labels {
    let inherited = namespace.iter().filter(|(key, _)| is_known(key) && !OF_ONE_SERVICE.contains(&key.as_str()));

    let mut merged = defaults.clone();
    for (key, value) in inherited.chain(own) {
        // An empty mesh annotation counts as missing, so it does not override a default.
        if !is_known(key) || !value.trim().is_empty() {
            merged.insert(key.clone(), value.clone());
        }
    }
    merged
}

pub(crate) fn expected(key: &str, what: impl Display, found: &str) -> String {
    format!("annotation {key}: expected {what}, found {found:?}")
}
