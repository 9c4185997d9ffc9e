//! The filters that config entries and registrations add to listeners: extensions, authorization services and limits.
//!
//! A filter that protects a service is never left out. If a listener cannot run it, the proxy does not get the listener.

use std::sync::Arc;

use serde_json::Value;
use weft_model::ServiceName;
use weft_model::catalog::{Proxy, Service, ServiceKind};
use weft_model::config_entry::{
    self, EnvoyExtension, ExtAuthzConfig, ExternalProcessor, PropertyPatch, Protocol, ServiceDefaults,
};
use weft_state::StateView;

use super::callout::{self, CalloutProtocol, CalloutRequest};
use super::{
    AuthorizationService, Extension, ExtensionFilterRef, ExtensionSettings, HeaderProcessor, ListenerForm, OtlpLog,
    Part, Plan, RateLimits, SharedLimit, telemetry,
};
use crate::opaque::Opaque;
use crate::routing::millis;
use crate::{Mesh, Notice, restrictions};

const PROCESSOR_TIMEOUT_MS: u64 = 200;

/// A filter that decides about whole connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConnectionFilter {
    /// The most open connections.
    Limit(u32),
    /// The most new connections in a second, and at once after a pause.
    Rate {
        per_second: u32,
        burst: u32,
    },
    Authorizer(Box<AuthorizationService>),
    Wasm(ExtensionFilterRef),
}

/// The filters of some listeners of a proxy.
#[derive(Clone, Debug, Default)]
pub(super) struct Filters {
    pub(super) http: Vec<ExtensionFilterRef>,
    pub(super) logs: Vec<OtlpLog>,
    connections: Vec<ConnectionFilter>,
    /// Why an HTTP listener would skip a filter that no call may pass without.
    http_fault: Option<String>,
    /// The same for a TCP listener.
    tcp_fault: Option<String>,
}

/// The filters of all listeners of a proxy, and the changes of its resources.
#[derive(Debug, Default)]
pub(super) struct Extensions {
    pub(super) inbound: Filters,
    pub(super) outbound: Filters,
    /// The first authorization service of a sidecar's public listeners. They always have a filter for it, so that it
    /// applies to open connections at once.
    pub(super) authorizer: Option<AuthorizationService>,
    pub(super) patches: Vec<PropertyPatch>,
}

impl Filters {
    /// Checks that a listener with this protocol runs all filters that no call may pass without.
    pub(super) fn check(&self, protocol: Protocol) -> Result<(), String> {
        let fault = if protocol.is_http() { &self.http_fault } else { &self.tcp_fault };
        fault.clone().map_or(Ok(()), Err)
    }

    /// The filters for the connections of a listener with this protocol. HTTP listeners limit and authorize each request instead.
    pub(super) fn of_connections(&self, protocol: Protocol) -> Vec<ConnectionFilter> {
        let applies = |filter: &&ConnectionFilter| match filter {
            ConnectionFilter::Limit(_) => true,
            ConnectionFilter::Wasm(module) => module.is_required || !protocol.is_http(),
            ConnectionFilter::Rate { .. } | ConnectionFilter::Authorizer(_) => !protocol.is_http(),
        };
        self.connections.iter().filter(applies).cloned().collect()
    }

    /// Whether the calls to a service with this protocol may bypass these filters.
    pub(super) fn may_be_bypassed(&self, protocol: Protocol) -> bool {
        let has_required = protocol.is_http() && self.http.iter().any(|filter| filter.is_required);
        self.connections.is_empty() && self.tcp_fault.is_none() && !has_required
    }

    pub(super) fn refuse(&mut self, reason: String) {
        self.http_fault.get_or_insert_with(|| reason.clone());
        self.refuse_tcp(reason);
    }

    fn refuse_tcp(&mut self, reason: String) {
        self.tcp_fault.get_or_insert(reason);
    }
}

/// The filters of a sidecar. `proxy` is the effective configuration. The rate limits of its HTTP listeners are parts of
/// their own.
pub(super) fn of_sidecar(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    sidecar: &Service,
    proxy: &Proxy,
    form: ListenerForm,
) -> Extensions {
    let service = plan.service.clone();
    let extensions = Extensions::default();
    let mut planner = Planner { plan, mesh, view, proxy: sidecar, form, service, suffix: String::new(), extensions };
    planner.add_defaults();
    planner.add_items(&proxy.envoy_extensions);
    planner.extensions
}

/// The filters for all calls through a gateway: those of its registration and of the `service-defaults` with its name.
/// An API gateway also has the extensions of `proxy-defaults` that name this kind of proxy.
pub(super) fn of_gateway(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    gateway: &Service,
    form: ListenerForm,
) -> Filters {
    let service = plan.service.clone();
    let extensions = Extensions::default();
    let mut planner = Planner { plan, mesh, view, proxy: gateway, form, service, suffix: String::new(), extensions };
    let defaults = planner.add_defaults();

    // Collect the extensions from the most general source to the most specific one, without duplicates.
    let registered = gateway.proxy.as_deref().cloned().unwrap_or_default();
    let mut items = view.proxy_defaults().map(|defaults| defaults.envoy_extensions).unwrap_or_default();
    items.retain(|item| gateway.kind == ServiceKind::ApiGateway && restrictions::names_api_gateways(item));
    for item in defaults.envoy_extensions.iter().chain(&registered.envoy_extensions) {
        if !items.contains(item) {
            items.push(item.clone());
        }
    }
    planner.add_items(&items);

    // The connection limit comes first. That of the registration overrides that of the config entry.
    let registered_limit = Opaque::new("", [&registered.config]).small("max_inbound_connections", &mut Vec::new());
    let limit = Some(registered_limit.unwrap_or(defaults.max_inbound_connections)).filter(|limit| *limit > 0);
    let mut filters = planner.extensions.inbound;
    filters.connections.splice(..0, limit.map(ConnectionFilter::Limit));
    filters
}

/// The filters of a terminating gateway for a linked service: `own`, which are those of the gateway, and those of the
/// service's `service-defaults`.
pub(super) fn of_linked(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    gateway: &Service,
    own: &Filters,
    service: &ServiceName,
    form: ListenerForm,
) -> Filters {
    let suffix = format!("~{service}");
    let service = service.clone();
    let extensions = Extensions { inbound: own.clone(), ..Extensions::default() };
    let mut planner = Planner { plan, mesh, view, proxy: gateway, form, service, suffix, extensions };
    let items = planner.add_defaults().envoy_extensions;
    planner.add_items(&items);
    planner.extensions.inbound
}

/// The filters of one service while they are added to the plan of a proxy.
struct Planner<'a> {
    plan: &'a mut Plan,
    mesh: &'a Mesh,
    view: &'a StateView<'a>,
    proxy: &'a Service,
    form: ListenerForm,
    /// The service whose settings are read.
    service: ServiceName,
    /// The end of the filters' names, which tells the linked services of a terminating gateway apart.
    suffix: String,
    extensions: Extensions,
}

impl Planner<'_> {
    fn is_sidecar(&self) -> bool {
        !self.proxy.kind.is_gateway()
    }

    /// Adds `RateLimits` and `ExtAuthz` of the service's `service-defaults`, and returns the entry.
    ///
    /// All these filters are inbound and required, which is what the `false` and `true` arguments below mean.
    fn add_defaults(&mut self) -> ServiceDefaults {
        let defaults = self.view.service_defaults(self.service.as_str()).unwrap_or_default();

        // TCP listeners limit the rate of new connections, and are closed if they cannot enforce the limits. A gateway
        // also needs an HTTP filter, which a sidecar has anyway.
        if let Some(limits) = &defaults.rate_limits {
            match restrictions::connection_rate(limits) {
                Ok(rate) => {
                    let filter = rate.map(|(per_second, burst)| ConnectionFilter::Rate { per_second, burst });
                    self.extensions.inbound.connections.extend(filter);
                }
                Err(reason) => self.extensions.inbound.refuse_tcp(reason),
            }
            if !self.is_sidecar() {
                let limits = RateLimits::of(self.view, limits, self.form);
                self.add_http(false, "rate-limits", ExtensionSettings::RateLimits(limits), true);
            }
        }

        if let Some(settings) = &defaults.ext_authz {
            let about = format!("ExtAuthz of {}", self.service);
            let service =
                AuthorizationService::of_defaults(self.plan, self.mesh, self.view, self.proxy, &about, settings);
            self.add_authorizer(false, "ExtAuthz", "ext-authz", service);
        }

        if !self.is_sidecar() && defaults.rate_limits.as_ref().is_some_and(|limits| limits.shared.is_some()) {
            let limit = SharedLimit::of(self.view, &self.service);
            self.add_http(false, "shared-limit", ExtensionSettings::SharedLimit(limit), true);
        }
        defaults
    }

    /// Adds the items of `EnvoyExtensions`. `no_effect` reports those that are invalid.
    fn add_items(&mut self, items: &[Value]) {
        for (position, item) in items.iter().enumerate() {
            let is_outbound = EnvoyExtension::names_outbound(item);
            // A linked service calls nobody through its gateway.
            if is_outbound && !self.suffix.is_empty() {
                continue;
            }

            let added = match EnvoyExtension::read(item) {
                _ if self.is_sidecar() && restrictions::names_api_gateways(item) => Ok(()),
                Ok(extension) if extension.is_for_other_versions => Ok(()),
                Ok(extension) => self.add_item(position, item, extension),
                Err(_) => Err("an item of EnvoyExtensions is invalid".to_owned()),
            };
            if let Err(reason) = added
                && EnvoyExtension::must_run(item)
            {
                self.filters(is_outbound).refuse(reason);
            }
        }
    }

    /// Adds the extension at `position` in `EnvoyExtensions`, or says why this proxy cannot run it. `item` is its JSON.
    fn add_item(&mut self, position: usize, item: &Value, extension: EnvoyExtension) -> Result<(), String> {
        let tcp_fault = restrictions::needs_http(&extension);
        let EnvoyExtension { name, is_required, is_outbound, settings, .. } = extension;
        let filter = filter_name(&name, position, is_required);
        let about = format!("{name} of {}", self.service);

        // Lua, Wasm and external processors become HTTP filters below. All other kinds are complete after this match.
        let settings = match settings.ok_or_else(|| format!("{name} is not supported"))? {
            config_entry::ExtensionSettings::Override(patches) => return self.add_patches(&name, about, patches),
            config_entry::ExtensionSettings::ExtAuthz(config) if !is_outbound && self.asks_itself(&config) => {
                // An authorization service of the whole mesh cannot ask itself. Its intentions protect it.
                let is_mesh_wide =
                    self.view.proxy_defaults().is_some_and(|defaults| defaults.envoy_extensions.contains(item));
                return if is_mesh_wide { Ok(()) } else { Err(format!("{name} names the service itself")) };
            }
            config_entry::ExtensionSettings::ExtAuthz(config) => {
                let Self { mesh, view, proxy, .. } = *self;
                let service =
                    AuthorizationService::of_extension(self.plan, mesh, view, proxy, &about, *config, is_required);
                if self.form == ListenerForm::BuiltInProxy
                    && let Some(argument) = service.needs_envoy()
                {
                    return Err(format!("the built-in proxy does not support {argument} of {name}: use Envoy"));
                }
                self.add_authorizer(is_outbound, &name, &filter, service);
                return Ok(());
            }
            config_entry::ExtensionSettings::AccessLog(log) => {
                let direction = if is_outbound { "outbound" } else { "inbound" };
                let log = telemetry::add_log(self.plan, self.mesh, self.view, self.proxy, *log, direction);
                // An access log does not authorize calls, so a missing collector closes no listener.
                self.filters(is_outbound).logs.extend(log);
                return Ok(());
            }
            config_entry::ExtensionSettings::TcpWasm(plugin) => {
                self.add_tcp(is_outbound, &filter, ExtensionSettings::TcpWasm(plugin), is_required);
                return Ok(());
            }
            config_entry::ExtensionSettings::Lua(script) => ExtensionSettings::Lua(script),
            config_entry::ExtensionSettings::Wasm(plugin) => ExtensionSettings::Wasm(plugin),
            config_entry::ExtensionSettings::ExtProc(processor) => self.processor(&about, &processor),
        };
        self.add_http(is_outbound, &filter, settings, is_required);

        // Listeners that cannot run a required filter are closed.
        if let Some(reason) = tcp_fault {
            self.filters(is_outbound).refuse_tcp(reason);
        }
        if is_required && self.form == ListenerForm::BuiltInProxy {
            let reason = format!("the built-in proxy does not support {name}, which is Required: use Envoy");
            self.filters(is_outbound).http_fault.get_or_insert(reason);
        }
        Ok(())
    }

    /// Whether an authorization service is the very service that it should protect.
    fn asks_itself(&self, config: &ExtAuthzConfig) -> bool {
        config.target().is_some_and(|target| self.service == target.service.name.as_str())
    }

    /// Adds the patches of `builtin/property-override`, which only sidecars support.
    fn add_patches(&mut self, name: &str, about: String, patches: Vec<PropertyPatch>) -> Result<(), String> {
        // A linked service makes no calls through its gateway.
        let is_linked_service = !self.suffix.is_empty();
        if is_linked_service && patches.iter().all(|patch| patch.is_outbound) {
            return Ok(());
        }
        if !self.is_sidecar() {
            self.plan.of_entries.push(Notice::no_effect(about, "this extension on a gateway"));
            return Err(format!("gateways do not support {name}"));
        }

        self.extensions.patches.extend(patches);
        Ok(())
    }

    fn processor(&mut self, about: &str, processor: &ExternalProcessor) -> ExtensionSettings {
        let effect = if processor.fails_open { "forwarded without it" } else { "answered with an error" };
        let service = processor.service.as_str();
        let request = CalloutRequest { proxy: self.proxy, service, protocol: CalloutProtocol::Any, about, effect };
        let call = callout::add(self.plan, self.mesh, self.view, &request);
        if call.is_planned && !call.is_grpc {
            self.plan.notice(about, format!("{service} must have the protocol grpc; all requests are {effect}"));
        }
        let timeout_ms = Some(millis(processor.timeout)).filter(|ms| *ms > 0).unwrap_or(PROCESSOR_TIMEOUT_MS);
        ExtensionSettings::ExtProc(HeaderProcessor {
            cluster: call.cluster,
            timeout_ms,
            fails_open: processor.fails_open,
        })
    }

    /// Adds an authorization service. `setting` is its name for users, and `name` that of its filter.
    fn add_authorizer(&mut self, is_outbound: bool, setting: &str, name: &str, service: AuthorizationService) {
        if service.is_grpc {
            self.filters(is_outbound).connections.push(ConnectionFilter::Authorizer(service.clone().into()));
        } else {
            self.filters(is_outbound).refuse_tcp(restrictions::needs_grpc(setting));
        }
        let is_first = self.extensions.authorizer.is_none() && self.extensions.inbound.http.is_empty();
        if self.is_sidecar() && !is_outbound && is_first {
            self.extensions.authorizer = Some(service);
        } else {
            self.add_http(is_outbound, name, ExtensionSettings::Authorizer(service.into()), true);
        }
    }

    /// Adds a WebAssembly module to TCP listeners. A required one also gets the connections of HTTP listeners.
    fn add_tcp(&mut self, is_outbound: bool, name: &str, settings: ExtensionSettings, is_required: bool) {
        const UNSUPPORTED: &str = "the built-in proxy does not support builtin/wasm: use Envoy";
        if self.form != ListenerForm::BuiltInProxy {
            let name = format!("tcp-{name}{}", self.suffix);
            let kind = settings.kind();
            let filter = ConnectionFilter::Wasm(ExtensionFilterRef { name: name.clone(), kind, is_required });
            self.filters(is_outbound).connections.push(filter);
            self.plan.parts.insert(Part::Extension(Arc::new(Extension { name, settings })));
        } else if is_required {
            self.filters(is_outbound).refuse(UNSUPPORTED.to_owned());
        } else {
            self.plan.of_entries.push(Notice::new(format!("EnvoyExtensions of {}", self.service), UNSUPPORTED));
        }
    }

    fn add_http(&mut self, is_outbound: bool, name: &str, settings: ExtensionSettings, is_required: bool) {
        let name = format!("{name}{}", self.suffix);
        let kind = settings.kind();
        self.filters(is_outbound).http.push(ExtensionFilterRef { name: name.clone(), kind, is_required });
        self.plan.parts.insert(Part::Extension(Arc::new(Extension { name, settings })));
    }

    /// The filters of one direction. A gateway has one listener for both.
    fn filters(&mut self, is_outbound: bool) -> &mut Filters {
        if is_outbound && self.is_sidecar() { &mut self.extensions.outbound } else { &mut self.extensions.inbound }
    }
}

/// The name of the filter for the extension at `position` in `EnvoyExtensions`.
///
/// Code can fail to load, so its filter has another name when it is required. Envoy refuses a listener that refers to
/// settings which have already failed, and would keep the previous listener, where calls bypass the filter.
fn filter_name(extension: &str, position: usize, is_required: bool) -> String {
    let kind = extension.trim_start_matches("builtin/");
    let loads_code = matches!(kind, "lua" | "wasm");
    if is_required && loads_code { format!("{kind}-required-{position}") } else { format!("{kind}-{position}") }
}

#[cfg(test)]
mod tests {
    use super::filter_name;

    #[test]
    fn only_filters_that_load_code_are_renamed_when_required() {
        for (extension, names) in [
            ("builtin/lua", ["lua-1", "lua-required-1"]),
            ("builtin/wasm", ["wasm-1", "wasm-required-1"]),
            ("builtin/ext-proc", ["ext-proc-1", "ext-proc-1"]),
            ("builtin/ext-authz", ["ext-authz-1", "ext-authz-1"]),
        ] {
            assert_eq!([false, true].map(|is_required| filter_name(extension, 1, is_required)), names);
        }
    }
}
