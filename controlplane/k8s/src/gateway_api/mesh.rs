//! Routes whose parent is a Service (GAMMA). They become the `service-router` that gets the calls to the Service.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::Planner;
use super::backends::{Compiled, Parent, Rules, compile, remove_splitters, splitters};
use super::route::{Attachment, Route};
use super::rule::{respond, router};
use crate::config::conditions::Fault;
use crate::config::destinations::app_protocol;
use crate::config::resources::source;
use crate::kubernetes::resource::SERVICE;
use crate::kubernetes::{Key, Object};
use crate::pod::selection::{cluster_ip, tcp_ports};

/// The position of a route among all routes, and the position of the parent in the route.
type Position = (usize, usize);

/// The most bytes that the routes of other namespaces add to the entries of a Service, which are written together: for one
/// namespace, and for all.
const CONSUMER_BYTES_MAX: usize = 48 << 10;
const CONSUMERS_BYTES_MAX: usize = 192 << 10;
/// What a splitter counts at least, because a transaction also has a limit of operations.
const SPLITTER_BYTES_MIN: usize = 1 << 10;

/// The bytes of the accepted routes of other namespaces for one Service, by the positions of the routes.
type Consumers = BTreeMap<usize, usize>;

pub(super) fn plan(planner: &mut Planner<'_, '_, '_>, routes: &mut [Route]) {
    let mut attachments = Vec::new();
    let mut by_port = BTreeMap::<(Key, u16), Vec<(Position, Rc<Rules>)>>::new();
    for (index, route) in routes.iter().enumerate() {
        for (position, parent, fields) in route.parent_references() {
            // The Services of other namespaces may belong to another mesh.
            if !parent.is(&SERVICE) || planner.cluster.mesh_namespace(planner.settings, &parent.key.namespace).is_none()
            {
                continue;
            }
            match parent_ports(planner, route, &parent.key, fields).and_then(|ports| Ok((ports, Rules::read(route)?))) {
                Ok((ports, rules)) => {
                    let rules = Rc::new(rules);
                    for port in ports {
                        by_port
                            .entry((parent.key.clone(), port))
                            .or_default()
                            .push(((index, position), Rc::clone(&rules)));
                    }
                }
                Err(fault) => attachments.push(((index, position), refused(fault))),
            }
        }
    }
    let cluster = planner.cluster;
    let mut services: Vec<_> = by_port
        .iter()
        .filter_map(|((key, port), attached)| Some(((cluster.get(&SERVICE, key)?, *port), attached)))
        .collect();
    // Of several Services for one service of the mesh, one with routes of its own namespace gets its router, and then the
    // one with its name.
    services.sort_by_cached_key(|((service, _), attached)| {
        let has_producer =
            attached.iter().any(|((index, _), _)| routes[*index].object.namespace() == service.namespace());
        let own = planner.cluster.mirror(planner.settings, service.namespace());
        let name = planner.cluster.owners.resolve(own, service.name());
        let mut names = planner.cluster.owners.other_names(&name).into_iter().chain([name]);
        (!has_producer, !names.any(|name| planner.destinations.has_pods(&name)), service.age())
    });
    let mut consumers = BTreeMap::<Key, Consumers>::new();
    for (service, attached) in services {
        match add_router(planner, routes, service, attached, consumers.entry(service.0.key()).or_default()) {
            Ok(added) => attachments.extend(added),
            Err(fault) => attachments.extend(attached.iter().map(|(position, _)| (*position, refused(fault.clone())))),
        }
    }
    // A route is accepted if one port of its parent takes it.
    attachments.sort_by_key(|(_, attachment)| (attachment.refusal.is_none(), attachment.unresolved.is_some()));
    for ((index, position), attachment) in attachments {
        routes[index].parents.insert(position, attachment);
    }
}

fn refused(fault: Fault) -> Attachment {
    Attachment { refusal: Some(fault), ..Attachment::default() }
}

/// The ports of a Service to which a route applies. Without a port in the reference, these are the ones that declare the
/// route's protocol and the default ones: other ports may not speak HTTP.
fn parent_ports(planner: &Planner<'_, '_, '_>, route: &Route, key: &Key, fields: &Value) -> Result<Vec<u16>, Fault> {
    if !route.is_http() {
        return Err(Fault::new(
            "UnsupportedValue",
            format!("the parent of a {} must be a Gateway", route.resource.kind),
        ));
    }
    let namespace = route.object.namespace();
    if planner.cluster.mesh_namespace(planner.settings, namespace).is_none() {
        return Err(Fault::new(
            "NotAllowedByListeners",
            format!("the namespace {namespace} is not in the mesh: label it"),
        ));
    }
    let missing = Fault::with("NoMatchingParent");
    let service =
        planner.cluster.get(&SERVICE, key).ok_or_else(|| missing(format!("the Service {key} does not exist")))?;
    if cluster_ip(service).is_none() {
        return Err(missing(format!("the Service {key} has no cluster IP, by which proxies recognize its calls")));
    }
    if fields["port"].is_null() && fields["sectionName"].is_null() {
        let declares = |port: &u16| {
            app_protocol(planner.settings, service, *port).is_some_and(|it| (it != "http") == route.is_grpc())
        };
        let mut ports: Vec<_> = tcp_ports(service).map(|(port, _)| port).filter(declares).collect();
        let mut default = planner.destinations.default_ports(service);
        default.retain(|port| {
            !ports.contains(port) && (ports.is_empty() || app_protocol(planner.settings, service, *port).is_none())
        });
        ports.extend(default);
        return if ports.is_empty() { Err(missing(format!("the Service {key} has no TCP port"))) } else { Ok(ports) };
    }
    let fits = |wanted: &Value, found: &Value| wanted.is_null() || wanted == found;
    let port = tcp_ports(service)
        .find(|(_, port)| fits(&fields["port"], &port["port"]) && fits(&fields["sectionName"], &port["name"]));
    let (port, _) = port.ok_or_else(|| missing(format!("the Service {key} has no such port")))?;
    Ok(vec![port])
}

/// Adds the router of a Service's port, and returns the status of each of its routes.
fn add_router(
    planner: &mut Planner<'_, '_, '_>,
    routes: &[Route],
    (service, port): (&Object, u16),
    attached: &[(Position, Rc<Rules>)],
    consumers: &mut Consumers,
) -> Result<Vec<(Position, Attachment)>, Fault> {
    let is_producer = |route: &Route| route.object.namespace() == service.namespace();
    let of_producer = || attached.iter().map(|((index, _), _)| &routes[*index]).filter(|route| is_producer(route));
    let is_grpc = of_producer().any(Route::is_grpc);
    let has_producer = of_producer().next().is_some();
    if !has_producer {
        planner.destinations.check_no_router(planner.entries, service, port).map_err(Fault::with("Conflicted"))?;
    }
    let default = has_producer.then_some(if is_grpc { "grpc" } else { "http" });
    let protocol = planner.destinations.require_http(planner.entries, (service, port), default);
    let protocol = protocol.map_err(Fault::with("UnsupportedValue"))?;
    let (name, is_virtual) = planner.destinations.router_of(planner.entries, (service, port), &protocol);
    planner.entries.check_free(&(Kind::ServiceRouter, name.clone())).map_err(Fault::with("Conflicted"))?;
    let source = source(&SERVICE, service);
    // The routes of another namespace apply only to the callers in that namespace, and come first.
    let mut by_callers = BTreeMap::<(bool, &str), Vec<Compiled>>::new();
    let mut attachments = Vec::<(Position, Attachment)>::new();
    for (position, rules) in attached {
        let route = &routes[position.0];
        let attachment = if let Some((_, same)) = attachments.iter().find(|(earlier, _)| earlier.0 == position.0) {
            same.clone()
        } else if is_producer(route) && !route.is_grpc() && is_grpc {
            refused(Fault::new(
                "Conflicted",
                format!("the Service {} has a GRPCRoute, which takes precedence", service.key()),
            ))
        } else {
            let parent = Parent { source: &source, namespace: service.namespace(), protocol: Some(&protocol) };
            let (compiled, attachment) = compile(planner, route, rules, parent);
            if is_producer(route) || admits(planner, consumers, (routes, position.0), &compiled) {
                by_callers.entry((is_producer(route), route.object.namespace())).or_default().extend(compiled);
                attachment
            } else {
                remove_splitters(planner.entries, &compiled);
                let why = format!(
                    "the routes of another namespace may take {CONSUMER_BYTES_MAX} bytes of a Service, and those of all {CONSUMERS_BYTES_MAX}"
                );
                refused(Fault::new("UnsupportedValue", why))
            }
        };
        attachments.push((*position, attachment));
    }
    let mut all = Vec::new();
    for ((is_producer, namespace), mut compiled) in by_callers {
        let callers = if is_producer { Vec::new() } else { planner.destinations.services_in(namespace) };
        compiled.sort_by_key(|one| one.precedence);
        // A request that matches no route is refused.
        let own = compiled.into_iter().map(|one| one.route).chain([respond(json!({"PathPrefix": "/"}), 404)]);
        all.extend(own.filter(|_| is_producer || !callers.is_empty()).map(|mut route| {
            route["Match"]["HTTP"]["Callers"] = json!(callers);
            route
        }));
    }
    // The route to the Service itself also lets its callers get the answers of routes without a backend.
    if !has_producer || is_virtual {
        let own = planner.destinations.backend(planner.entries, service, port, &protocol);
        all.push(json!({"Destination": {"Service": own.map_err(Fault::with("UnsupportedValue"))?}}));
    }
    let fields = router(&json!(all));
    let added = if is_virtual {
        planner.entries.add_virtual((Kind::ServiceRouter, fields), &name, &protocol, &source)
    } else {
        planner.entries.add(Kind::ServiceRouter, &name, &source, fields)
    };
    added.map_err(Fault::with("Conflicted"))?;
    planner.destinations.set_router((service, port), name, protocol);
    Ok(attachments)
}

/// Counts a route of another namespace for one port, if its Service has room for it.
fn admits(
    planner: &Planner<'_, '_, '_>,
    consumers: &mut Consumers,
    (routes, index): (&[Route], usize),
    compiled: &[Compiled],
) -> bool {
    let namespace = routes[index].object.namespace();
    let callers = json!(planner.destinations.services_in(namespace)).to_string().len();
    let of_splitters = splitters(planner.entries, compiled).into_iter().map(|name| {
        planner.entries.wanted[&(Kind::ServiceSplitter, name)].fields.to_string().len().max(SPLITTER_BYTES_MIN)
    });
    let bytes: usize = compiled.iter().map(|one| one.route.to_string().len() + callers).chain(of_splitters).sum();
    let own: usize = consumers.iter().filter(|it| routes[*it.0].object.namespace() == namespace).map(|it| it.1).sum();
    let fits = own + bytes <= CONSUMER_BYTES_MAX && consumers.values().sum::<usize>() + bytes <= CONSUMERS_BYTES_MAX;
    if fits {
        *consumers.entry(index).or_default() += bytes;
    }
    fits
}
