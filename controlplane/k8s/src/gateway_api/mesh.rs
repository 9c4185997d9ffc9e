//! Routes whose parent is a Service (GAMMA). They become the `service-router` that gets the calls to the Service, or
//! for a TCPRoute a `service-splitter`.

use std::collections::BTreeMap;
use std::rc::Rc;

use weft_model::config_entry::{Kind, Route as RouterRoute, RouteDestination};

use super::backends::{Compiled, Parent, Rules, compile, remove_splitters, splitters};
use super::matches::prefix;
use super::route::{Attachment, Route};
use super::rule::{criteria_of, leading_to, respond, router, stored_bytes};
use super::{Planner, connections};
use crate::config::conditions::Fault;
use crate::config::destinations::app_protocol;
use crate::config::resources::source;
use crate::kubernetes::Key;
use crate::kubernetes::api::{ObjectRef, Service};
use crate::kubernetes::resource::{SERVICE, TCP_ROUTE, TLS_ROUTE};

/// Identifies one parent reference of one route.
#[derive(Clone, Copy)]
struct Position {
    /// The index among all routes.
    route: usize,
    /// The index among the route's parent references.
    parent: usize,
}

/// The routes that apply to each port, by the Service and the port number.
type RoutesByPort = BTreeMap<(Key, u16), Vec<(Position, Rc<Rules>)>>;

/// The most bytes that the routes of other namespaces add to the entries of a Service, which are written together: for one
/// namespace, and for all.
const CONSUMER_BYTES_MAX: usize = 48 << 10;
const CONSUMERS_BYTES_MAX: usize = 192 << 10;
/// What a splitter counts at least, because a transaction also has a limit of operations.
const SPLITTER_BYTES_MIN: usize = 1 << 10;

/// The bytes of the accepted routes of other namespaces for one Service, by the positions of the routes.
type Consumers = BTreeMap<usize, usize>;

/// Adds a router for each port of a Service that has routes, and records the result in each route's parents.
pub(super) fn plan(planner: &mut Planner<'_, '_, '_>, routes: &mut [Route]) {
    let mut attachments = Vec::new();
    let by_port = group_by_port(planner, routes, &mut attachments);

    // Several Services may compete for the router of one mesh service, and the first one gets it. Prefer a Service with
    // routes from its own namespace, then one that is named after a mesh service, then the oldest.
    let cluster = planner.cluster;
    let mut ports: Vec<_> =
        by_port.iter().filter_map(|((key, port), attached)| Some((cluster.service(key)?, *port, attached))).collect();
    ports.sort_by_cached_key(|(service, _, attached)| {
        let has_producer =
            attached.iter().any(|(position, _)| routes[position.route].object.namespace() == service.namespace());
        (!has_producer, !is_named_after_mesh_service(planner, service), service.age())
    });

    let mut consumers_by_service = BTreeMap::<Key, Consumers>::new();
    for (service, port, attached) in ports {
        let consumers = consumers_by_service.entry(service.key()).or_default();
        let (mut winners, mut losers): (Vec<_>, Vec<_>) =
            attached.iter().cloned().partition(|(position, _)| routes[position.route].is_http());

        // Routes for requests take precedence over TCPRoutes, unless they are only those of other namespaces.
        let has_producer =
            winners.iter().any(|(position, _)| routes[position.route].object.namespace() == service.namespace());
        let added: Result<Vec<_>, Fault> =
            if !has_producer && let Some(oldest) = losers.first().map(|(position, _)| position.route) {
                (winners, losers) = attached.iter().cloned().partition(|(position, _)| position.route == oldest);
                let added = add_splitter(planner, &routes[oldest], service, port);
                added.map(|attachment| winners.iter().map(|(position, _)| (*position, attachment.clone())).collect())
            } else {
                add_router(planner, routes, service, port, &winners, consumers)
            };

        match added {
            Ok(added) => attachments.extend(added),
            Err(fault) => attachments.extend(refuse_all(&winners, &fault)),
        }
        let why = format!("another route takes precedence on the port {port} of the Service {}", service.key());
        attachments.extend(refuse_all(&losers, &Fault::new("Conflicted", why)));
    }

    // A route is accepted if one port of its parent takes it. Refusals come first, so they are overwritten.
    attachments.sort_by_key(|(_, attachment)| (attachment.refusal.is_none(), attachment.unresolved.is_some()));
    for (position, attachment) in attachments {
        routes[position.route].parents.insert(position.parent, attachment);
    }
}

fn refuse_all(attached: &[(Position, Rc<Rules>)], fault: &Fault) -> Vec<(Position, Attachment)> {
    attached.iter().map(|(position, _)| (*position, Attachment::refused(fault.clone()))).collect()
}

/// Groups routes by the Service ports to which they apply. Invalid routes and parent references are added to `refusals`.
fn group_by_port(
    planner: &Planner<'_, '_, '_>,
    routes: &[Route],
    refusals: &mut Vec<(Position, Attachment)>,
) -> RoutesByPort {
    let mut by_port = RoutesByPort::new();
    for (route_index, route) in routes.iter().enumerate() {
        for (parent_index, parent, reference) in route.parent_references() {
            // A Service in a namespace outside this mesh may belong to another mesh.
            if !parent.is(&SERVICE) || planner.cluster.mesh_namespace(planner.settings, &parent.key.namespace).is_none()
            {
                continue;
            }

            let position = Position { route: route_index, parent: parent_index };
            let ports = parent_ports(planner, route, &parent.key, reference);
            match ports.and_then(|ports| Ok((ports, Rules::read(route)?))) {
                Ok((ports, rules)) => {
                    let rules = Rc::new(rules);
                    for port in ports {
                        by_port.entry((parent.key.clone(), port)).or_default().push((position, Rc::clone(&rules)));
                    }
                }
                Err(fault) => refusals.push((position, Attachment::refused(fault))),
            }
        }
    }
    by_port
}

/// Whether a mesh service with pods has the name of this Service. During a move, its other names count too.
fn is_named_after_mesh_service(planner: &Planner<'_, '_, '_>, service: &Service) -> bool {
    let namespace = planner.cluster.mirror(planner.settings, service.namespace());
    let name = planner.cluster.owners.resolve(namespace, service.name());
    let mut names = planner.cluster.owners.other_names(&name);
    names.push(name);
    names.iter().any(|name| planner.destinations.has_pods(name))
}

/// The ports of a Service to which a route applies. Without a port in the reference, these are the ones that declare
/// the route's protocol and the default ones: other ports may not speak HTTP.
///
/// A TCPRoute takes all ports. Refuses TLSRoutes, routes from namespaces outside the mesh, and Services without a cluster IP.
fn parent_ports(
    planner: &Planner<'_, '_, '_>,
    route: &Route,
    key: &Key,
    reference: &ObjectRef,
) -> Result<Vec<u16>, Fault> {
    if route.resource == TLS_ROUTE {
        return Err(Fault::new(
            "UnsupportedValue",
            format!("the parent of a {} must be a Gateway", route.resource.kind),
        ));
    }
    let namespace = route.object.namespace();
    if route.resource == TCP_ROUTE && namespace != key.namespace {
        return Err(Fault::new(
            "UnsupportedValue",
            format!("a TCPRoute must be in the namespace of its Service {key}"),
        ));
    }
    if planner.cluster.mesh_namespace(planner.settings, namespace).is_none() {
        return Err(Fault::new(
            "NotAllowedByListeners",
            format!("the namespace {namespace} is not in the mesh: label it"),
        ));
    }

    let missing = Fault::with("NoMatchingParent");
    let service = planner.cluster.service(key).ok_or_else(|| missing(format!("the Service {key} does not exist")))?;
    if service.cluster_ip().is_none() {
        return Err(missing(format!("the Service {key} has no cluster IP, by which proxies recognize its calls")));
    }

    if reference.port.is_none() && reference.section_name.is_none() {
        let ports =
            if route.is_http() { implied_ports(planner, route, service) } else { service.tcp_port_numbers().collect() };
        return if ports.is_empty() { Err(missing(format!("the Service {key} has no TCP port"))) } else { Ok(ports) };
    }

    let named = service.tcp_ports().find(|port| {
        reference.port.is_none_or(|number| number == port.number)
            && reference.section_name.as_ref().is_none_or(|name| *name == port.name)
    });
    let port = named.ok_or_else(|| missing(format!("the Service {key} has no such port")))?;
    Ok(vec![port.number])
}

/// The ports that declare the route's protocol, and the default ports that declare none. If no port declares the route's
/// protocol, all default ports are used.
fn implied_ports(planner: &Planner<'_, '_, '_>, route: &Route, service: &Service) -> Vec<u16> {
    let declared = |port: u16| app_protocol(planner.settings, service, port);
    let fits_route = |protocol: &str| if route.is_grpc() { protocol != "http" } else { protocol == "http" };
    let mut ports: Vec<_> = service.tcp_port_numbers().filter(|port| declared(*port).is_some_and(fits_route)).collect();

    let default = planner.destinations.default_ports(service);
    if ports.is_empty() {
        return default;
    }
    ports.extend(default.into_iter().filter(|port| declared(*port).is_none()));
    ports
}

/// Adds the splitter that gets the connections to a Service's port, and returns the status of its TCPRoute.
fn add_splitter(
    planner: &mut Planner<'_, '_, '_>,
    route: &Route,
    service: &Service,
    port: u16,
) -> Result<Attachment, Fault> {
    let source = source(&SERVICE, service);
    let parent =
        Parent { source: &source, namespace: service.namespace(), protocol: Some("tcp"), has_ext_authz: false };
    let (splitter, attachment) = connections::splitter(planner, route, parent);

    let name = format!("{}_splits-{port}", planner.destinations.alias(service));
    planner.entries.add_virtual_document(&name, "tcp", &source, &splitter).map_err(Fault::with("Conflicted"))?;
    planner.destinations.set_router(service, port, name, "tcp".to_owned());
    Ok(attachment)
}

/// Adds the router of a Service's port, and returns the status of each of its routes.
///
/// Routes in the Service's namespace apply to all callers. Consumer routes, from other namespaces, apply only to the
/// callers there; `consumers` tracks their sizes across the Service's ports. An error refuses all routes of the port.
fn add_router(
    planner: &mut Planner<'_, '_, '_>,
    routes: &[Route],
    service: &Service,
    port: u16,
    attached: &[(Position, Rc<Rules>)],
    consumers: &mut Consumers,
) -> Result<Vec<(Position, Attachment)>, Fault> {
    // Only the routes in the Service's own namespace, the producer routes, can give the port a protocol.
    let is_producer = |route: &Route| route.object.namespace() == service.namespace();
    let producers: Vec<_> =
        attached.iter().map(|(position, _)| &routes[position.route]).filter(|route| is_producer(route)).collect();
    let is_grpc = producers.iter().copied().any(Route::is_grpc);
    let has_producer = !producers.is_empty();
    if !has_producer {
        planner.destinations.check_no_router(planner.entries, service, port).map_err(Fault::with("Conflicted"))?;
    }
    let default = has_producer.then_some(if is_grpc { "grpc" } else { "http" });
    let protocol = planner.destinations.require_http(planner.entries, service, port, default);
    let protocol = protocol.map_err(Fault::with("UnsupportedValue"))?;

    // If possible, the router is that of the mesh service with the same instances. Otherwise it is virtual: it gets a
    // generated name that only the controller uses.
    let (name, is_virtual) = planner.destinations.router_of(planner.entries, service, port, &protocol);
    planner.entries.check_free(&(Kind::ServiceRouter, name.clone())).map_err(Fault::with("Conflicted"))?;
    let source = source(&SERVICE, service);
    let parent =
        Parent { source: &source, namespace: service.namespace(), protocol: Some(&protocol), has_ext_authz: false };

    // Compile each route for the callers to which it applies. Only routes from other namespaces have a size limit.
    let mut by_callers = BTreeMap::<Callers<'_>, Vec<Compiled>>::new();
    let mut attachments = Vec::<(Position, Attachment)>::new();
    for (position, rules) in attached {
        let route = &routes[position.route];
        // A route that names the port twice is compiled once.
        let earlier = attachments.iter().find(|(earlier, _)| earlier.route == position.route);
        let attachment = if let Some((_, attachment)) = earlier {
            attachment.clone()
        } else if is_producer(route) && !route.is_grpc() && is_grpc {
            let why = format!("the Service {} has a GRPCRoute, which takes precedence", service.key());
            Attachment::refused(Fault::new("Conflicted", why))
        } else {
            let (compiled, attachment) = compile(planner, route, rules, parent);
            let callers = if is_producer(route) { Callers::All } else { Callers::In(route.object.namespace()) };
            if is_producer(route) || admits(planner, consumers, routes, position.route, &compiled) {
                by_callers.entry(callers).or_default().extend(compiled);
                attachment
            } else {
                remove_splitters(planner.entries, &compiled);
                Attachment::refused(too_large())
            }
        };
        attachments.push((*position, attachment));
    }

    let mut router_routes = ordered_routes(planner, by_callers);
    // The last route leads to the Service itself. It also lets callers get the responses of routes without a backend.
    if !has_producer || is_virtual {
        let backend = planner.destinations.backend(planner.entries, service, port, &protocol);
        let backend = backend.map_err(Fault::with("UnsupportedValue"))?;
        router_routes.push(leading_to(RouteDestination { service: backend, ..RouteDestination::default() }));
    }

    let router = router(router_routes);
    let added = if is_virtual {
        planner.entries.add_virtual_document(&name, &protocol, &source, &router)
    } else {
        planner.entries.add_document(&name, &source, &router)
    };
    added.map_err(Fault::with("Conflicted"))?;
    planner.destinations.set_router(service, port, name, protocol);
    Ok(attachments)
}

/// The callers to which routes apply. The routes of another namespace apply only to the callers there, and come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Callers<'a> {
    In(&'a str),
    All,
}

/// The routes of a router. Those of each group of callers are sorted by precedence, and end with a 404 for all other requests.
fn ordered_routes(planner: &Planner<'_, '_, '_>, by_callers: BTreeMap<Callers<'_>, Vec<Compiled>>) -> Vec<RouterRoute> {
    let mut routes = Vec::new();
    for (callers, mut compiled) in by_callers {
        let names = match callers {
            Callers::All => Vec::new(),
            Callers::In(namespace) => planner.destinations.services_in(namespace),
        };
        // An empty list would match all callers.
        if names.is_empty() && callers != Callers::All {
            continue;
        }

        compiled.sort_by_key(|compiled| compiled.precedence);
        let not_found = respond(prefix("/"), 404);
        for mut route in compiled.into_iter().map(|compiled| compiled.route).chain([not_found]) {
            criteria_of(&mut route).callers.clone_from(&names);
            routes.push(route);
        }
    }
    routes
}

fn too_large() -> Fault {
    let why = format!(
        "the routes of another namespace may take {CONSUMER_BYTES_MAX} bytes of a Service, and those of all \
         {CONSUMERS_BYTES_MAX}"
    );
    Fault::new("UnsupportedValue", why)
}

/// Whether a route from another namespace fits into the size limits of its Service. If so, adds its size to `consumers`.
fn admits(
    planner: &Planner<'_, '_, '_>,
    consumers: &mut Consumers,
    routes: &[Route],
    index: usize,
    compiled: &[Compiled],
) -> bool {
    let namespace = routes[index].object.namespace();
    let bytes = stored_size(planner, namespace, compiled);

    let mut namespace_bytes = bytes;
    let mut total_bytes = bytes;
    for (&other, &other_bytes) in &*consumers {
        total_bytes += other_bytes;
        if routes[other].object.namespace() == namespace {
            namespace_bytes += other_bytes;
        }
    }

    let fits = namespace_bytes <= CONSUMER_BYTES_MAX && total_bytes <= CONSUMERS_BYTES_MAX;
    if fits {
        *consumers.entry(index).or_default() += bytes;
    }
    fits
}

/// Estimates how many bytes these routes from `namespace` and their splitters add to the config entries.
fn stored_size(planner: &Planner<'_, '_, '_>, namespace: &str, compiled: &[Compiled]) -> usize {
    // Each route repeats the list of its callers.
    let callers_bytes = stored_bytes(&planner.destinations.services_in(namespace));
    let mut bytes: usize = compiled.iter().map(|compiled| stored_bytes(&compiled.route) + callers_bytes).sum();

    for name in splitters(planner.entries, compiled) {
        let splitter = &planner.entries.wanted[&(Kind::ServiceSplitter, name)];
        bytes += splitter.fields.to_string().len().max(SPLITTER_BYTES_MIN);
    }
    bytes
}
