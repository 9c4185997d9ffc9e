//! The settings that let clients without a certificate reach a service. No intention applies to these clients.

use std::collections::BTreeSet;
use std::fmt;

use weft_model::ServiceName;
use weft_model::catalog::{Service, ServiceKind};
use weft_state::StateView;

use crate::ports::Basis;
use crate::{effective, exposed_checks, plan};

/// A way around the intentions of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Opening {
    /// The public listeners forward all connections without TLS.
    Permissive,
    /// A listener of its own forwards the requests for this path.
    Exposed(String),
}

/// The openings of a service; with `*`, those of any service without config entries of its own.
pub(crate) fn of(view: &StateView<'_>, service: &ServiceName, basis: Basis) -> BTreeSet<Opening> {
    let unregistered = Service { name: service.clone(), ..Service::default() };
    let instances = if basis == Basis::Registrations { view.connect_instances(service) } else { Vec::new() };
    let sidecars = instances.iter().map(|instance| &*instance.service.value);
    let has_paths = |sidecar: &Service| sidecar.proxy.as_ref().is_some_and(|proxy| !proxy.expose.paths.is_empty());
    let sidecars = sidecars
        .filter(|sidecar| sidecar.kind == ServiceKind::ConnectProxy && has_paths(sidecar))
        .chain([&unregistered]);
    let paths = sidecars.flat_map(|sidecar| effective::proxy(view, sidecar).expose.paths);
    let is_central = effective::proxy(view, &unregistered).expose.checks;
    let exposing =
        instances.iter().filter(|it| is_central || it.service.value.proxy.as_ref().is_some_and(|it| it.expose.checks));
    let of_checks = exposing.flat_map(|instance| {
        let checks = exposed_checks::of_node(view, &instance.node.value.name).into_iter();
        checks.filter(|check| check.sidecar == instance.service.value.id).flat_map(|check| check.path)
    });
    let exposed = paths.chain(of_checks).filter(|path| path.listener_port != 0).map(|path| Opening::Exposed(path.path));
    exposed.chain(plan::is_permissive(view, service, &mut Vec::new()).then_some(Opening::Permissive)).collect()
}

/// Writes the calls that pass, and the setting: `/metrics (Expose)`.
impl fmt::Display for Opening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Permissive => f.write_str("everything (MutualTLSMode permissive)"),
            Self::Exposed(path) => write!(f, "{path} (Expose)"),
        }
    }
}
