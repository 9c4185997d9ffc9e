//! What keeps a request from the application, other than intentions.

use std::collections::BTreeSet;

use weft_mesh::call::{Guard, Table};
use weft_mesh::plan::{self, ListenerForm, Part, ProxyId};
use weft_mesh::request::Request;
use weft_mesh::settings::Underscores;
use weft_mesh::{Mesh, effective};
use weft_model::ServiceName;
use weft_model::catalog::{Service, ServiceKind};
use weft_model::config_entry::EnvoyExtension;
use weft_names::path::{NormalizedPath, PathRules, normalize};
use weft_state::{Instance, StateView};

use super::Obstacle;

/// The steps of a service's sidecars before and after its intentions.
pub(super) struct Filters {
    service: ServiceName,
    /// `None` on a TCP port.
    paths: Option<PathRules>,
    underscores: Underscores,
    /// The obstacle for all calls.
    general: Option<Obstacle>,
}

impl Filters {
    pub(super) fn of(mesh: &Mesh, view: &StateView<'_>, guard: &Guard, port: &str) -> Self {
        let service = &guard.service;
        let rules = mesh.settings(view).value.http;
        let protocol = guard.ports.strictest(port);
        let refuses = || guard.compiled(view, protocol).refuse_underscores;
        let underscores =
            rules.underscores.unwrap_or_else(|| if refuses() { Underscores::Reject } else { Underscores::Allow });
        let (paths, underscores) =
            if protocol.is_http() { (Some(rules.of_paths()), underscores) } else { (None, Underscores::Allow) };
        Self { service: service.clone(), paths, underscores, general: general(mesh, view, service, port) }
    }

    /// The request as the intentions see it, and its obstacle.
    pub(super) fn receive(&self, request: Option<&Request>) -> (Option<Request>, Option<Obstacle>) {
        let mut request = request.cloned();
        let obstacle = request.as_mut().and_then(|request| self.normalize(request));
        (request, obstacle.or_else(|| self.general.clone()))
    }

    /// Normalizes the path and headers of a request as an HTTP port does. Returns an obstacle if that rejects it.
    fn normalize(&self, request: &mut Request) -> Option<Obstacle> {
        let service = &self.service;
        let paths = self.paths?;
        if self.underscores == Underscores::Drop {
            request.headers.retain(|(name, _)| !name.contains('_'));
        }
        let path_obstacle = read(request, service, paths, "http");

        if self.underscores == Underscores::Reject
            && let Some((name, _)) = request.headers.iter().find(|(name, _)| name.contains('_'))
        {
            let text = format!("{service} answers 400 to the underscore in the header {name}");
            return Some(Obstacle::certain(service, text));
        }
        path_obstacle
    }
}

/// Makes a request the one that the routes of its caller see. Only gateways normalize paths before they route.
pub(super) fn at_caller(
    mesh: &Mesh,
    view: &StateView<'_>,
    from: &ServiceName,
    table: &Table,
    request: &mut Request,
) -> Option<Obstacle> {
    match &table.listener {
        _ if !table.is_http => None,
        None => read(request, from, PathRules::default(), "http"),
        Some(listener) => {
            let scheme = if listener.is_https { "https" } else { "http" };
            read(request, from, mesh.settings(view).value.http.of_paths(), scheme)
        }
    }
}

/// Changes a request as an HTTP listener of `service` does, which may also answer it.
fn read(request: &mut Request, service: &ServiceName, paths: PathRules, scheme: &str) -> Option<Obstacle> {
    if request.lines("x-forwarded-proto").is_empty() {
        request.headers.push(("x-forwarded-proto".to_owned(), scheme.into()));
    }

    let has_null = paths.normalizes && request.bare_path().contains("%00");
    let answer = match normalize(&request.path, paths) {
        Ok(NormalizedPath::Path(path)) => {
            request.path = path.into_owned();
            return has_null
                .then(|| Obstacle::possible(service, format!("an Envoy of {service} answers 400 to %00 in a path")));
        }
        Ok(NormalizedPath::Redirect(path)) => format!("with a redirect to {path}"),
        Err(reason) => format!("400, because {reason}"),
    };
    Some(Obstacle::certain(service, format!("the proxy of {service} answers {answer}")))
}

/// Finds what may stop any call to a port at the called sidecars, apart from intentions. In this order: a missing
/// listener, an ExtAuthz service, or an inbound Envoy extension that can reject calls.
fn general(mesh: &Mesh, view: &StateView<'_>, service: &ServiceName, port: &str) -> Option<Obstacle> {
    // Planning a sidecar is costly, so keep only one of those with equal settings.
    let mut sidecars = view.connect_instances(service);
    sidecars.retain(|instance| instance.service.value.kind == ServiceKind::ConnectProxy);
    let mut seen = BTreeSet::new();
    sidecars.retain(|sidecar| {
        let settings = sidecar.service.value.proxy.as_ref().map(|proxy| (&proxy.config, &proxy.envoy_extensions));
        seen.insert(format!("{settings:?}"))
    });

    let closed = sidecars.iter().filter(|sidecar| !listens(mesh, view, sidecar, port)).count();
    if closed > 0 {
        let port = if port.is_empty() { "its default port".to_owned() } else { format!("the port {port}") };
        let text = format!("a sidecar of {service} has no listener for {port}: \"weft lint\" shows invalid settings");
        return Some(Obstacle { service: Some(service.clone()), text, is_certain: closed == sidecars.len() });
    }

    // Without sidecars, the config entries alone give the extensions.
    let unregistered = Service { name: service.clone(), ..Service::default() };
    let registered = sidecars.iter().map(|sidecar| &*sidecar.service.value);
    let proxies = registered.chain(sidecars.is_empty().then_some(&unregistered));
    let extension = proxies.flat_map(|proxy| effective::proxy(view, proxy).envoy_extensions).find_map(|item| {
        let EnvoyExtension { name, is_required, is_outbound, .. } = EnvoyExtension::read(&item).ok()?;
        let decides = is_required || name == "builtin/ext-authz" || name == "builtin/ext-proc";
        (decides && !is_outbound).then(|| format!("the extension {name} of {service} decides too"))
    });
    authorizer(mesh, view, service).or_else(|| extension.map(|text| Obstacle::possible(service, text)))
}

/// Whether the plan of a sidecar has a public listener for a port. It has none if the sidecar cannot enforce a setting.
fn listens(mesh: &Mesh, view: &StateView<'_>, sidecar: &Instance, port: &str) -> bool {
    let node = &sidecar.node.value;
    let service = &sidecar.service.value;
    let is_default = service.ports.iter().any(|named| named.default && named.name.eq_ignore_ascii_case(port));
    let port = if is_default { "" } else { port };
    let is_wanted =
        |part: &Part| matches!(part.inner(), Part::Inbound(inbound) if inbound.port.eq_ignore_ascii_case(port));

    let proxy = ProxyId { node: node.name.clone(), id: service.id.clone() };
    let mesh = &mesh.with_destinations([].into());
    plan::plan(mesh, view, &proxy, ListenerForm::default()).is_none_or(|plan| plan.parts.iter().any(is_wanted))
}

fn authorizer(mesh: &Mesh, view: &StateView<'_>, service: &ServiceName) -> Option<Obstacle> {
    let settings = view.service_defaults(service.as_str())?.ext_authz?;
    let name = ServiceName::from(settings.service.as_str());
    let chain = mesh.chain(view, &name);
    let mut targets = chain.value.resolved.iter().flat_map(|routing| routing.all_targets());
    match (targets.any(|target| !mesh.endpoints(view, target).value.is_empty()), settings.fail_open) {
        (true, _) => Some(Obstacle::possible(service, format!("{name} decides too, by ExtAuthz of {service}"))),
        (false, true) => None,
        (false, false) => {
            let text = format!("{service} answers 503, because its ExtAuthz service {name} has no healthy instance");
            Some(Obstacle::certain(service, text))
        }
    }
}
