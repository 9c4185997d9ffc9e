//! The plans of gateways, one file for each kind. A gateway has the identity of its own service name, which is also the
//! name of its config entry.
//!
//! ```text
//! registration, proxy-defaults ─> Gateway { addresses, config } ─kind─> parts of the plan
//! ```

mod addresses;

use serde_json::{Map, Value};
use weft_model::catalog::{Service, ServiceKind};
use weft_state::StateView;

use super::{ListenerForm, Plan};
use crate::opaque::Opaque;
use crate::{Mesh, effective, no_effect};

pub use addresses::GatewayAddress;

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
}

/// Adds the parts of a gateway to its plan.
pub(super) fn add(plan: &mut Plan, _mesh: &Mesh, view: &StateView<'_>, service: &Service, form: ListenerForm) {
    let about = format!("{} {}", service.kind.as_str(), service.id);
    if let Some(registered) = &service.proxy {
        no_effect::gateway(&about, registered, &mut plan.notices);
    }
    let config = effective::proxy(view, service).config;
    let addresses = addresses::read(service, &Opaque::new(&about, [&config]), &about, &mut plan.notices);
    let gateway = Gateway { service, about, config, addresses, form };
    match service.kind {
        ServiceKind::MeshGateway => plan.notice(&gateway.about, "mesh gateways are not supported yet"),
        ServiceKind::Typical | ServiceKind::ConnectProxy => {}
        ServiceKind::IngressGateway | ServiceKind::TerminatingGateway | ServiceKind::ApiGateway => {
            plan.notice(&gateway.about, "this kind of gateway is not supported yet");
        }
    }
}
