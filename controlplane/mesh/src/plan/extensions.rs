//! The HTTP filters of Envoy that users configure with `EnvoyExtensions`.

use std::sync::Arc;

use weft_model::catalog::{Proxy, Service};
use weft_model::config_entry::{self, EnvoyExtension, PatchedResource, PropertyPatch, WasmPlugin};
use weft_state::StateView;

use super::{ClusterId, OtlpLog, Part, Plan, outbound, telemetry};
use crate::Mesh;
use crate::routing::millis;

const TIMEOUT_MS: u64 = 200;

/// The settings of an extension.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Extension {
    /// The name of the HTTP filter, which is different for each extension of a proxy: `lua-0`.
    pub name: String,
    pub settings: ExtensionSettings,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExtensionSettings {
    /// A Lua script.
    Lua(String),
    Wasm(WasmPlugin),
    ExtProc(HeaderProcessor),
}

/// A service that reads and changes the headers of requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HeaderProcessor {
    pub cluster: ClusterId,
    pub timeout_ms: u64,
    /// Whether requests are forwarded while the service does not respond.
    pub fails_open: bool,
}

/// The HTTP filter of an extension in a listener. Its settings are a part of their own, so that a change of them closes
/// no connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExtensionFilterRef {
    pub name: String,
    pub kind: ExtensionKind,
    /// Whether requests fail if the proxy cannot load the extension.
    pub is_required: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExtensionKind {
    Lua,
    Wasm,
    ExtProc,
}

/// The extensions of the HTTP listeners of a proxy.
#[derive(Default)]
pub(super) struct Extensions {
    pub(super) inbound: Vec<ExtensionFilterRef>,
    pub(super) outbound: Vec<ExtensionFilterRef>,
    pub(super) inbound_logs: Vec<OtlpLog>,
    pub(super) outbound_logs: Vec<OtlpLog>,
    pub(super) patches: Vec<PropertyPatch>,
}

/// A part whose resources the user changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PatchedPart {
    pub part: Part,
    /// The cluster or the listener that replaces the one of this part, in the JSON form of Envoy's types. Identities and
    /// intentions stay.
    pub replacement: Option<String>,
    pub patches: Vec<PropertyPatch>,
}

/// Adds the settings of the extensions of a proxy to its plan, and returns their filters. `proxy` is the effective
/// configuration.
pub(super) fn add(plan: &mut Plan, mesh: &Mesh, view: &StateView<'_>, sidecar: &Service, proxy: &Proxy) -> Extensions {
    let mut extensions = Extensions::default();
    for (position, item) in proxy.envoy_extensions.iter().enumerate() {
        // `no_effect` reports invalid extensions.
        let Ok(EnvoyExtension { name, is_required, is_outbound, settings: Some(settings) }) =
            EnvoyExtension::read(item)
        else {
            continue;
        };
        let (kind, settings) = match settings {
            config_entry::ExtensionSettings::Lua(script) => (ExtensionKind::Lua, ExtensionSettings::Lua(script)),
            config_entry::ExtensionSettings::Wasm(plugin) => (ExtensionKind::Wasm, ExtensionSettings::Wasm(plugin)),
            config_entry::ExtensionSettings::Override(mut patches) => {
                extensions.patches.append(&mut patches);
                continue;
            }
            config_entry::ExtensionSettings::AccessLog(log) => {
                let (logs, direction) = match is_outbound {
                    true => (&mut extensions.outbound_logs, "outbound"),
                    false => (&mut extensions.inbound_logs, "inbound"),
                };
                logs.extend(telemetry::add_log(plan, mesh, view, sidecar, (*log, direction)));
                continue;
            }
            config_entry::ExtensionSettings::ExtProc(processor) => {
                let about = format!("{name} of {}", plan.service);
                let effect = if processor.fails_open { "forwarded without it" } else { "answered with an error" };
                let service = processor.service.as_str();
                let call = outbound::call_or_failure(plan, mesh, view, (&about, effect), (sidecar, service));
                if call.is_planned && !call.is_grpc {
                    plan.notice(&about, format!("{service} must have the protocol grpc; all requests are {effect}"));
                }
                let timeout_ms = Some(millis(processor.timeout)).filter(|ms| *ms > 0).unwrap_or(TIMEOUT_MS);
                let processor = HeaderProcessor { cluster: call.cluster, timeout_ms, fails_open: processor.fails_open };
                (ExtensionKind::ExtProc, ExtensionSettings::ExtProc(processor))
            }
        };
        let name = format!("{}-{position}", name.trim_start_matches("builtin/"));
        let list = if is_outbound { &mut extensions.outbound } else { &mut extensions.inbound };
        list.push(ExtensionFilterRef { name: name.clone(), kind, is_required });
        plan.parts.insert(Part::Extension(Arc::new(Extension { name, settings })));
    }
    extensions
}

/// The part with a cluster or a listener of the user; `None`: it stays as it is.
pub(super) fn replaced(part: Part, replacement: Option<&str>) -> Part {
    match replacement {
        Some(json) => {
            Part::Patched(Arc::new(PatchedPart { part, replacement: Some(json.to_owned()), patches: Vec::new() }))
        }
        None => part,
    }
}

/// The part with the patches that apply to it.
pub(super) fn patched(part: Part, patches: &[PropertyPatch]) -> Part {
    use PatchedResource::{Cluster, Listener, Route};
    let of_upstream = |name: &str| name.split('?').next().map(str::to_owned);
    let (resources, service): (&[_], Option<String>) = match part.inner() {
        Part::Inbound(_) => (&[Listener, Route], None),
        Part::LocalApp(_) => (&[Cluster], None),
        Part::Outbound(outbound) => (&[Listener], of_upstream(&outbound.name)),
        Part::Routes(table) => (&[Route], of_upstream(&table.name)),
        Part::Cluster(cluster) => (&[Cluster], Some(cluster.id.target.service.to_string())),
        Part::Roots
        | Part::TrustBundle(_)
        | Part::ServerNames(_)
        | Part::Transparent(_)
        | Part::Gateway(_)
        | Part::Passthrough(_)
        | Part::Exposed(_)
        | Part::RateLimits(_)
        | Part::SharedLimit(_)
        | Part::Tokens(_)
        | Part::Authorizer(_)
        | Part::Extension(_)
        | Part::Collector(_)
        | Part::CustomTracing(_)
        | Part::Patched(_)
        | Part::Aggregate(_)
        | Part::MeshGateway(_)
        | Part::Hop(_)
        | Part::Endpoints(_) => return part,
    };
    let applies = |patch: &&PropertyPatch| {
        let is_for = |service: &String| patch.services.is_empty() || patch.services.contains(service);
        resources.contains(&patch.resource)
            && patch.is_outbound == service.is_some()
            && service.as_ref().is_none_or(is_for)
    };
    let patches: Vec<_> = patches.iter().filter(applies).cloned().collect();
    if patches.is_empty() {
        return part;
    }
    let replacement = if let Part::Patched(known) = &part { known.replacement.clone() } else { None };
    let part = part.inner().clone();
    Part::Patched(Arc::new(PatchedPart { part, replacement, patches }))
}
