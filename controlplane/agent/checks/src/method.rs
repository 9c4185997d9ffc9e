//! Derives from a check's definition how the agent runs it.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_model::health::{Check, CheckDefinition};
use weft_model::{NodeName, ServiceId};
use weft_settings::checks::{CheckSettings, Scripts};

use super::threshold::Thresholds;
use super::tls::TlsOptions;

const TIMEOUT: Duration = Duration::from_secs(10);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// How a check is run.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Method {
    /// A TTL check: clients send heartbeats; without one for this long, the check turns critical.
    Ttl(Duration),
    /// The agent runs the health check's probe at an interval.
    Probe(Box<Probe>),
    /// An alias check: mirrors the worst check of another service instance. An empty `node` means the agent's own node.
    Alias { node: NodeName, service: ServiceId },
    /// The agent refuses to run the check, for this reason.
    Refused(String),
}

/// A health check's probe with its interval and limits.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Probe {
    pub(super) target: ProbeTarget,
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    pub(super) thresholds: Thresholds,
    /// The maximum output of the health check in bytes; the rest is cut off.
    pub(super) output_max: usize,
}

/// The target that a health check probes.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ProbeTarget {
    /// A TCP check: passing if the address accepts a TCP connection, and with TLS also a handshake.
    Tcp(String, Option<TlsOptions>),
    /// A UDP check: passing unless the port is closed (ICMP port unreachable).
    Udp(String),
    /// An HTTP check: passing on a 2xx response.
    Http(Box<Request>),
    /// A gRPC check of `HOST:PORT[/SERVICE]`: passing on the status `SERVING`.
    Grpc(String, Option<TlsOptions>),
    /// An HTTP/2 check: passing if the server answers a PING frame.
    H2Ping(String, Option<TlsOptions>),
    /// A script check: passing if the command exits with 0.
    Script(Vec<String>),
}

/// The request of an HTTP check.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Request {
    pub(super) url: String,
    pub(super) method: String,
    pub(super) header: BTreeMap<String, Vec<String>>,
    pub(super) body: String,
    pub(super) follows_redirects: bool,
    pub(super) tls: TlsOptions,
}

impl Method {
    /// Returns how the agent runs this check, or `Refused` for a forbidden script or an unknown type. `None` for checks
    /// that need no running: maintenance, checks registered directly in the catalog, and `serfHealth`.
    pub(super) fn of(check: &Check, settings: &CheckSettings) -> Option<Self> {
        let definition = &*check.definition;

        // Only a check that was registered directly in the catalog has a public definition.
        if check.definition_public {
            return None;
        }

        let tls_if = |wanted: bool| wanted.then(|| tls_options(definition));
        let target = match check.kind.as_str() {
            "" | "maintenance" => return None,
            "ttl" => return Some(Self::Ttl(definition.ttl.0)),
            "alias" => {
                let node = definition.alias_node.clone();
                let service = definition.alias_service.clone();
                return Some(Self::Alias { node, service });
            }
            "tcp" => ProbeTarget::Tcp(definition.tcp.clone(), tls_if(definition.tcp_use_tls)),
            "udp" => ProbeTarget::Udp(definition.udp.clone()),
            "http" => ProbeTarget::Http(Box::new(Request::of(definition))),
            "grpc" => ProbeTarget::Grpc(definition.grpc.clone(), tls_if(definition.grpc_use_tls)),
            "h2ping" => {
                // Unlike the other probes, this one uses TLS by default.
                let uses_tls = definition.h2ping_use_tls.unwrap_or(true);
                ProbeTarget::H2Ping(definition.h2ping.clone(), tls_if(uses_tls))
            }
            "script" => match script_refusal(settings.scripts, definition) {
                None => ProbeTarget::Script(definition.script_args.clone()),
                Some(why) => return Some(Self::Refused(why.to_owned())),
            },
            other => return Some(Self::Refused(format!("check type {other} is not supported"))),
        };

        Some(Self::Probe(Box::new(Probe::of(definition, target, settings))))
    }
}

/// The reason why a script check must not run; `None` if it may.
fn script_refusal(scripts: Scripts, definition: &CheckDefinition) -> Option<&'static str> {
    match (scripts, definition.from_file) {
        (Scripts::FromAnyone, _) | (Scripts::FromFiles, true) => None,
        (Scripts::None, true) => Some(
            "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or \
             'enable_local_script_checks' to true",
        ),
        (Scripts::None | Scripts::FromFiles, false) => Some(
            "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true",
        ),
    }
}

fn tls_options(definition: &CheckDefinition) -> TlsOptions {
    TlsOptions { server_name: definition.tls_server_name.clone(), skip_verify: definition.tls_skip_verify }
}

impl Probe {
    fn of(definition: &CheckDefinition, target: ProbeTarget, settings: &CheckSettings) -> Self {
        let default_timeout = if matches!(target, ProbeTarget::Script(_)) { SCRIPT_TIMEOUT } else { TIMEOUT };
        Self {
            target,
            // A health check with a zero interval would probe in a busy loop.
            interval: definition.interval.0.max(Duration::from_millis(100)),
            timeout: if definition.timeout.is_zero() { default_timeout } else { definition.timeout.0 },
            thresholds: Thresholds::of(definition),
            output_max: output_max(definition, settings),
        }
    }
}

/// The maximum output of a check in bytes: the smaller of the check's own limit and the agent's limit.
pub(super) fn output_max(definition: &CheckDefinition, settings: &CheckSettings) -> usize {
    match usize::try_from(definition.output_max_size) {
        Ok(check_limit @ 1..) => check_limit.min(settings.output_max),
        Ok(0) | Err(_) => settings.output_max,
    }
}

impl Request {
    fn of(definition: &CheckDefinition) -> Self {
        Self {
            url: definition.http.clone(),
            method: if definition.method.is_empty() { "GET".to_owned() } else { definition.method.clone() },
            header: definition.header.clone(),
            body: definition.body.clone(),
            follows_redirects: !definition.disable_redirects,
            tls: tls_options(definition),
        }
    }
}
