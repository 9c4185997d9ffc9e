//! The status conditions of API gateways and their routes, with Consul's types and reasons.

use weft_model::config_entry::{
    ApiGateway, ApiGatewayListener, ConfigEntry, IngressGateway, Kind, ResourceReference, TerminatingGateway,
};
use weft_model::intention::JwtRequirement;
use weft_model::names::namespace;
use weft_state::StateView;

use super::binding::{self, BoundListener};
use super::hosts;
use crate::{Mesh, Notice};

const CONFLICTED: &str = "Conflicted";

/// A statement about an API gateway or a route.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    /// `Accepted`, `ResolvedRefs`, `Conflicted` or `Bound`.
    pub kind: &'static str,
    pub holds: bool,
    pub reason: &'static str,
    pub message: String,
    /// The certificate, listener or parent that the condition is about; `None`: the entry itself.
    pub resource: Option<ResourceReference>,
}

impl Condition {
    /// A condition that holds unless there is a fault, with its reason and message.
    fn unless(kind: &'static str, fine: &str, fault: Option<(&'static str, String)>) -> Self {
        let holds = fault.is_none();
        let (reason, message) = fault.unwrap_or_else(|| (kind, fine.to_owned()));
        Self { kind, holds, reason, message, resource: None }
    }

    fn about(self, resource: &ResourceReference) -> Self {
        Self { resource: Some(resource.clone()), ..self }
    }

    fn is_fault(&self) -> bool {
        self.holds == (self.kind == CONFLICTED)
    }
}

/// The conditions of an `api-gateway`, `http-route` or `tcp-route`; empty for other kinds.
#[must_use]
pub fn conditions(mesh: &Mesh, view: &StateView<'_>, entry: &ConfigEntry) -> Vec<Condition> {
    match entry.document::<ApiGateway>() {
        Some(gateway) => of_gateway(mesh, view, gateway),
        None if matches!(entry.kind(), Kind::HttpRoute | Kind::TcpRoute) => of_route(mesh, view, entry),
        None => Vec::new(),
    }
}

/// Notices about the parts of a gateway's or a route's entry that have no effect in this state.
pub fn notices(mesh: &Mesh, view: &StateView<'_>, entry: &ConfigEntry) -> Vec<Notice> {
    let faults = conditions(mesh, view, entry).into_iter().filter(Condition::is_fault);
    let mut reasons: Vec<String> = faults.map(|condition| condition.message).collect();

    // An ingress gateway skips services with the wrong protocol, and invalid hosts.
    for listener in entry.document::<IngressGateway>().into_iter().flat_map(|gateway| &gateway.listeners) {
        for service in listener.services.iter().filter(|service| !namespace::is_wildcard(&service.name)) {
            let protocol = binding::check_protocol(view, &service.name.as_str().into(), listener.protocol != "tcp");
            let hosts = service.hosts.iter().flatten().filter_map(|host| hosts::parse(host).err());
            for why in protocol.err().into_iter().chain(hosts.map(|error| error.to_string())) {
                reasons.push(format!("not exposed on port {}: {why}", listener.port));
            }
        }
    }

    let linked = entry.document::<TerminatingGateway>().into_iter().flat_map(|gateway| &gateway.services);
    let without_tls = linked.filter(|linked| linked.ca_file.is_empty() && !linked.sni.is_empty());
    reasons.extend(without_tls.map(|linked| format!("SNI of {} has no effect: TLS needs a CAFile", linked.name)));

    reasons.dedup();
    reasons
        .into_iter()
        .map(|reason| Notice::new(format!("{} {}", entry.kind().as_str(), entry.name()), reason))
        .collect()
}

/// The status of a gateway: whether it is accepted, whether each certificate exists, and conflicts between routes.
fn of_gateway(mesh: &Mesh, view: &StateView<'_>, gateway: &ApiGateway) -> Vec<Condition> {
    let mut references: Vec<Condition> = Vec::new();
    for certificate in gateway.listeners.iter().flat_map(|listener| &listener.tls.certificates) {
        let missing =
            binding::check_certificate(mesh, view, certificate).err().map(|why| ("InvalidCertificateRef", why));
        let condition = Condition::unless("ResolvedRefs", "the certificate exists", missing).about(certificate);
        if !references.contains(&condition) {
            references.push(condition);
        }
    }

    let fault = if let Some(unresolved) = references.iter().find(|condition| !condition.holds) {
        Some(("InvalidCertificates", unresolved.message.clone()))
    } else {
        let policies = gateway.listeners.iter().flat_map(|listener| listener.overrides.iter().chain(&listener.default));
        let requirements = policies.filter_map(|policy| policy.jwt.as_ref());
        missing_provider(view, requirements).map(|why| ("InvalidJWTProviders", why))
    };
    let accepted = Condition::unless("Accepted", "the gateway is valid", fault);

    let conflicts = binding::bind_tcp(mesh, view, gateway).into_iter().map(|bound| conflict(gateway, &bound));
    std::iter::once(accepted).chain(references).chain(conflicts).collect()
}

fn conflict(gateway: &ApiGateway, bound: &BoundListener<'_>) -> Condition {
    let name = &bound.listener.name;
    let holds = !bound.displaced.is_empty();
    let (reason, message) = if holds {
        let displaced = bound.displaced.join(", ");
        ("RouteConflict", format!("the listener {name} takes one tcp-route, the oldest; it does not use {displaced}"))
    } else {
        ("NoConflict", "the listener has no conflicting routes".to_owned())
    };
    let kind = Kind::ApiGateway.as_str().to_owned();
    let listener = ResourceReference { kind, name: gateway.name.clone(), section_name: name.clone() };
    Condition { kind: CONFLICTED, holds, reason, message, resource: Some(listener) }
}

/// The status of a route: whether it is accepted, and whether it is bound to each of its parents.
fn of_route(mesh: &Mesh, view: &StateView<'_>, route: &ConfigEntry) -> Vec<Condition> {
    let refusal = binding::accept(mesh, view, route).err().map(|refusal| (refusal.reason, refusal.message));

    let bound_condition = |parent: &ResourceReference| {
        let mut fault = bind_to(mesh, view, route, parent).err();
        if fault.is_none()
            && let Some((_, message)) = &refusal
            && !binding::stays_bound(route)
        {
            fault = Some(("FailedToBind", message.clone()));
        }
        Condition::unless("Bound", "the route is bound", fault).about(parent)
    };
    let parents: Vec<_> = binding::parents(route).iter().map(bound_condition).collect();

    let provider_fault = missing_provider(view, binding::required_tokens(route));
    let fault = refusal.or_else(|| provider_fault.map(|why| ("JWTProvidersNotFound", why)));
    std::iter::once(Condition::unless("Accepted", "the route is valid", fault)).chain(parents).collect()
}

/// Checks that the gateway which a route names as its parent has a listener for the route. The error has the reason and
/// the message of the condition `Bound`.
fn bind_to(
    mesh: &Mesh,
    view: &StateView<'_>,
    route: &ConfigEntry,
    parent: &ResourceReference,
) -> Result<(), (&'static str, String)> {
    let name = &parent.name;
    let entry = view.config_entry(Kind::ApiGateway, &parent.name);
    let gateway = entry.as_ref().and_then(|entry| entry.value.document::<ApiGateway>());
    let gateway = gateway.ok_or_else(|| ("GatewayNotFound", format!("the api-gateway {name} does not exist")))?;

    // A listener must fit the route, and a TCP listener takes only its oldest route.
    let is_tcp = route.kind() == Kind::TcpRoute;
    let rivals = if is_tcp { binding::accepted(mesh, view, gateway, Kind::TcpRoute) } else { Vec::new() };
    let check = |listener: &ApiGatewayListener| {
        binding::fit(listener, route)?;
        match binding::owner(gateway, listener, &rivals).filter(|owner| owner.name() != route.name()) {
            Some(owner) => Err(format!("the listener {} already has the tcp-route {}", listener.name, owner.name())),
            None => Ok(()),
        }
    };

    // One listener that takes the route is enough.
    let mut refusals = Vec::new();
    for listener in gateway.listeners.iter().filter(|listener| binding::selects(parent, listener)) {
        let Err(why) = check(listener) else { return Ok(()) };
        refusals.push(why);
    }

    if refusals.is_empty() {
        refusals.push(format!("no listener has the name {:?} of SectionName", parent.section_name));
    }
    Err(("FailedToBind", format!("api-gateway {name}: {}", refusals.join("; "))))
}

/// A message about the first `jwt-provider` of the requirements that does not exist.
fn missing_provider<'a>(view: &StateView<'_>, required: impl Iterator<Item = &'a JwtRequirement>) -> Option<String> {
    let mut providers = required.flat_map(|requirement| &requirement.providers);
    let missing = providers.find(|provider| view.jwt_provider(&provider.name).is_none())?;
    Some(format!("the jwt-provider {} does not exist, so requests that need its JWTs are refused", missing.name))
}
