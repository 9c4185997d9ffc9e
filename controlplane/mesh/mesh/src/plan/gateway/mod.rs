//! The plans of gateways, one file for each kind. A gateway has the identity of its own service name, which is also the
//! name of its config entry.
//!
//! ```text
//! registration, proxy-defaults ─> Gateway { addresses, config } ─kind─> parts of the plan
//! ```

mod addresses;
mod api;
mod api_host;
mod edge;
mod http_routes;
mod ingress;
mod ingress_names;
mod mesh;
mod misdirected;
mod parts;
mod route_policy;
mod terminating;
mod token_requirement;
mod upstreams;
pub mod without_ipv6;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Map, Value};
use weft_model::ServiceName;
use weft_model::catalog::{Service, ServiceKind};
use weft_model::config_entry::{Document, Protocol};
use weft_state::StateView;

use super::filters::{self, Filters};
use super::{ListenerForm, ListenerLimits, Part, Plan};
use crate::defaults::Defaults;
use crate::opaque::Opaque;
use crate::restrictions::limits;
use crate::{Mesh, effective, no_effect};

pub use addresses::GatewayAddress;
pub(crate) use http_routes::{CachedRoutes, HttpRoutes};
pub use mesh::{Hop, MeshGatewayListener, NextHop, SniChain, ignore_selectors};
pub use parts::*;
pub use route_policy::{ClientLimit, HttpCheck, PolicyFilters, RouteAuthorizer};
pub use token_requirement::TokenRequirement;

/// An instance of a gateway, with the settings that all kinds have.
#[derive(Debug)]
pub struct Gateway<'a> {
    pub service: &'a Service,
    /// The subject of notices, for example `mesh-gateway gateway-1`.
    pub about: String,
    /// The effective `Proxy.Config`.
    pub config: Map<String, Value>,
    /// The addresses on which the gateway listens.
    pub addresses: Vec<GatewayAddress>,
    pub form: ListenerForm,
    pub limits: ListenerLimits,
    /// The filters for all calls through the gateway.
    filters: Filters,
}

/// Adds the listeners, routes and clusters of any kind of gateway to its plan. `withheld` names the linked services
/// whose leaf certificates a terminating gateway does not get, and which it therefore does not serve.
pub(super) fn add(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    service: &Service,
    form: ListenerForm,
    withheld: &BTreeSet<ServiceName>,
) {
    let about = format!("{} {}", service.kind.as_str(), service.id);
    if let Some(registered) = &service.proxy {
        no_effect::gateway(&about, registered, &mut plan.notices);
    }

    let config = effective::proxy(view, service).config;
    let addresses = addresses::read(service, &Opaque::new(&about, [&config]), &about, &mut plan.notices);

    // An invalid limit must not be ignored, so it makes the gateway refuse calls.
    let mut filters = filters::of_gateway(plan, mesh, view, service, form);
    // Mesh gateways read no requests.
    let protocol = if service.kind == ServiceKind::MeshGateway { Protocol::Tcp } else { Protocol::Http };
    let registered_limits =
        service.proxy.as_deref().map_or(Ok(()), |proxy| limits::GATEWAY.check(&proxy.config, protocol));
    if let Err(reason) = registered_limits.and_then(|()| limits::GATEWAY_HEADERS.check(&config, protocol)) {
        filters.refuse(reason);
    }

    let limits = ListenerLimits::of_gateway(&Opaque::new(&about, [&config]), &mut plan.notices);
    let gateway = Gateway { service, about, config, addresses, form, limits, filters };
    match service.kind {
        ServiceKind::MeshGateway => mesh::add(plan, mesh, view, &gateway),
        ServiceKind::Typical | ServiceKind::ConnectProxy => {}
        ServiceKind::IngressGateway => ingress::add(plan, mesh, view, &gateway),
        ServiceKind::TerminatingGateway => terminating::add(plan, mesh, view, &gateway, withheld),
        ServiceKind::ApiGateway => api::add(plan, mesh, view, &gateway),
    }
    super::exposed::add_to_gateway(plan, view, &gateway);
}

impl Gateway<'_> {
    fn is_adaptive(&self, view: &StateView<'_>) -> bool {
        super::resilience::is_on(view, &self.config)
    }

    fn dns_discovery(&self, plan: &mut Plan, view: &StateView<'_>) -> DnsDiscovery {
        let config = Opaque::new(&self.about, [&self.config]);
        let text = config.text("envoy_dns_discovery_type", &mut plan.notices).unwrap_or_default();
        match text.to_ascii_uppercase().as_str() {
            "STRICT_DNS" => return DnsDiscovery::Strict,
            "LOGICAL_DNS" => return DnsDiscovery::Logical,
            "" => {}
            _ => {
                let expected = "expected \"STRICT_DNS\" or \"LOGICAL_DNS\"";
                plan.notice(&self.about, format!("Config envoy_dns_discovery_type {text:?} has no effect: {expected}"));
            }
        }
        if Defaults::of(view).are_consuls() { DnsDiscovery::Logical } else { DnsDiscovery::Strict }
    }

    /// The gateway's config entry, or an empty one. Adds the notices about the entry to the plan.
    fn entry<T: Document + Clone + Default>(&self, plan: &mut Plan, mesh: &Mesh, view: &StateView<'_>) -> T {
        let kind = T::KIND.as_str();
        let name = &self.service.name;
        let Some(entry) = view.config_entry(T::KIND, name.as_str()) else {
            let reason = format!("the config entry {kind} {name} does not exist, so the gateway has no services");
            plan.of_entries.push(crate::Notice::new(&self.about, reason));
            return T::default();
        };
        plan.of_entries.extend(crate::gateway::notices(mesh, view, &entry.value));
        entry.value.document().cloned().unwrap_or_default()
    }
}

impl Plan {
    fn add_gateway_part(&mut self, part: GatewayPart) {
        self.parts.insert(Part::Gateway(Arc::new(part)));
    }
}
