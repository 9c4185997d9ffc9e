//! Compiles a TCPRoute or a TLSRoute into weighted services: those of a Gateway's `tcp-route`, or of a Service's splitter.

use weft_model::config_entry::{ServiceSplitter, Split, TcpRouteService};

use super::Planner;
use super::backends::{self, Compiled, Parent};
use super::route::{Attachment, Route};
use crate::config::conditions::Fault;
use crate::kubernetes::api::Service;
use crate::names;

/// Compiles a TCPRoute or TLSRoute into one list of weighted services, and returns it with the route's status. Without
/// a valid backend, the list is empty.
pub(super) fn compile(
    planner: &mut Planner<'_, '_, '_>,
    route: &Route,
    parent: Parent<'_>,
) -> (Vec<Compiled>, Attachment) {
    let (services, attachment) = weighted_services(planner, route, parent);
    (vec![Compiled { services, ..Compiled::default() }], attachment)
}

/// Compiles a TCPRoute into a `service-splitter`, and returns it with the route's status.
pub(super) fn splitter(
    planner: &mut Planner<'_, '_, '_>,
    route: &Route,
    parent: Parent<'_>,
) -> (ServiceSplitter, Attachment) {
    let (mut services, attachment) = weighted_services(planner, route, parent);
    if services.is_empty() {
        services.push(TcpRouteService { name: nowhere(planner, parent.source), weight: 1 });
    }

    let share = |TcpRouteService { name, weight }| Split { service: name, weight: weight.into(), ..Split::default() };
    let splitter = backends::splitter(services.into_iter().map(share).collect());
    (ServiceSplitter { connections: true, ..splitter }, attachment)
}

/// The names and weights of a route's backends; none if no valid one gets connections.
fn weighted_services(
    planner: &mut Planner<'_, '_, '_>,
    route: &Route,
    parent: Parent<'_>,
) -> (Vec<TcpRouteService>, Attachment) {
    let mut attachment = Attachment { source: parent.source.to_owned(), ..Attachment::default() };
    let mut shares = Vec::new();
    // The Gateway API allows one rule.
    let references = route.object.spec.rules.first().map(|rule| rule.backend_refs.as_slice()).unwrap_or_default();
    for reference in references {
        let name = backends::service(planner, route, parent, reference).and_then(|(service, port)| {
            attachment.called.extend(planner.destinations.services_behind(service, port));
            backend(planner, service, port)
        });
        let name = name.map_err(|fault| attachment.unresolved.get_or_insert(fault)).ok();
        shares.push((name, reference.weight.unwrap_or(1)));
    }

    // The clusters of a Service's idle backends stay, so that their connections can finish.
    shares.retain(|(_, weight)| *weight > 0 || !parent.is_gateway());
    if shares.iter().all(|(name, weight)| name.is_none() || *weight == 0) {
        shares.clear();
    }

    let mut services = Vec::new();
    for (name, weight) in shares {
        // An invalid backend keeps its share: a service without instances closes these connections.
        let name = name.unwrap_or_else(|| nowhere(planner, parent.source));
        services.push(TcpRouteService { name, weight: u32::try_from(weight).unwrap_or(u32::MAX) });
    }
    (services, attachment)
}

/// A service without instances, which closes the connections of invalid backends.
fn nowhere(planner: &mut Planner<'_, '_, '_>, source: &str) -> String {
    let name = format!("{}_invalid-backend-{}", planner.settings.owner(), names::digest(source, 12));
    // Another route of the parent may have added the entry.
    let _ = planner.entries.add_protocol(&name, "tcp", source);
    name
}

/// The service that gets the connections for a port of a Service.
pub(super) fn backend(planner: &mut Planner<'_, '_, '_>, service: &Service, port: u16) -> Result<String, Fault> {
    planner.destinations.backend(planner.entries, service, port, "tcp").map_err(Fault::with("UnsupportedValue"))
}
