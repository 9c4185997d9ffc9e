//! Routes whose parent is a Service (GAMMA). They become the `service-router` that gets the calls to the Service.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::Planner;
use super::backends::{Compiled, Parent, Rules, compile};
use super::route::{Attachment, Route};
use super::rule::respond;
use crate::config::conditions::Fault;
use crate::config::destinations::splitter;
use crate::config::resources::source;
use crate::kubernetes::resource::SERVICE;
use crate::kubernetes::{Key, Object};
use crate::pod::selection::{cluster_ip, tcp_ports};

/// The position of a route among all routes, and the position of the parent in the route.
type Position = (usize, usize);

pub(super) fn plan(planner: &mut Planner<'_, '_, '_>, routes: &mut [Route]) {
    let mut attachments = Vec::new();
    let mut by_service = BTreeMap::<Key, Vec<(Position, Rules)>>::new();
    for (index, route) in routes.iter().enumerate() {
        for (position, parent, fields) in route.parent_references() {
            // The Services of other namespaces may belong to another mesh.
            if !parent.is(&SERVICE) || planner.cluster.mesh_namespace(planner.settings, &parent.key.namespace).is_none()
            {
                continue;
            }
            match check_parent(planner, route, &parent.key, fields).and_then(|()| Rules::read(route)) {
                Ok(rules) => by_service.entry(parent.key).or_default().push(((index, position), rules)),
                Err(fault) => attachments.push(((index, position), refused(fault))),
            }
        }
    }
    let cluster = planner.cluster;
    let mut services: Vec<_> =
        by_service.iter().filter_map(|(key, attached)| Some((cluster.get(&SERVICE, key)?, attached))).collect();
    // Of several Services for one service of the mesh, the one with its name gets its router.
    services.sort_by_cached_key(|(service, _)| (!planner.destinations.has_pods(service.name()), service.age()));
    for (service, attached) in services {
        match add_router(planner, routes, service, attached) {
            Ok(added) => attachments.extend(added),
            Err(fault) => attachments.extend(attached.iter().map(|(position, _)| (*position, refused(fault.clone())))),
        }
    }
    for ((index, position), attachment) in attachments {
        routes[index].parents.insert(position, attachment);
    }
}

fn refused(fault: Fault) -> Attachment {
    Attachment { refusal: Some(fault), ..Attachment::default() }
}

fn check_parent(planner: &Planner<'_, '_, '_>, route: &Route, key: &Key, fields: &Value) -> Result<(), Fault> {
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
        return Ok(());
    }
    let fits = |wanted: &Value, found: &Value| wanted.is_null() || wanted == found;
    let port = tcp_ports(service)
        .find(|(_, port)| fits(&fields["port"], &port["port"]) && fits(&fields["sectionName"], &port["name"]));
    let (port, _) = port.ok_or_else(|| missing(format!("the Service {key} has no such port")))?;
    planner.destinations.check_port(service, port).map_err(Fault::with("UnsupportedValue"))
}

/// Adds the router of a Service, and returns the status of each of its routes.
fn add_router(
    planner: &mut Planner<'_, '_, '_>,
    routes: &[Route],
    service: &Object,
    attached: &[(Position, Rules)],
) -> Result<Vec<(Position, Attachment)>, Fault> {
    let is_producer = |route: &Route| route.object.namespace() == service.namespace();
    let of_producer = || attached.iter().map(|((index, _), _)| &routes[*index]).filter(|route| is_producer(route));
    let (name, is_virtual) = planner.destinations.router_of(service).map_err(Fault::with("NotAllowedByListeners"))?;
    planner.entries.check_free(&(Kind::ServiceRouter, name.clone())).map_err(Fault::with("Conflicted"))?;
    let (is_grpc, has_producer) = (of_producer().any(Route::is_grpc), of_producer().next().is_some());
    let protocol = planner.destinations.protocol(planner.entries, service);
    let mut protocol = protocol.unwrap_or_else(|| if is_grpc { "grpc" } else { "http" }.to_owned());
    if !is_virtual {
        protocol = planner
            .destinations
            .require_http(planner.entries, &name, service, has_producer.then_some(&protocol))
            .map_err(Fault::with("UnsupportedValue"))?;
    }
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
            let (compiled, attachment) =
                compile(planner, route, rules, Parent { source: &source, protocol: Some(&protocol) });
            by_callers.entry((is_producer(route), route.object.namespace())).or_default().extend(compiled);
            attachment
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
    if !has_producer {
        all.extend(fallback(planner, service, (&name, &protocol), &source).map_err(Fault::with("UnsupportedValue"))?);
    }
    let fields = json!({"Routes": all});
    let added = match is_virtual {
        true => planner.entries.add_virtual((Kind::ServiceRouter, fields), &name, &protocol, &source),
        false => planner.entries.add(Kind::ServiceRouter, &name, &source, fields),
    };
    added.map_err(Fault::with("Conflicted"))?;
    planner.destinations.set_router(service, name);
    Ok(attachments)
}

/// The route of the callers that have none of their own, to the pods of the Service. `None` if these are the instances of the
/// router's own service.
fn fallback(
    planner: &mut Planner<'_, '_, '_>,
    service: &Object,
    (router, protocol): (&str, &str),
    source: &str,
) -> Result<Option<Value>, String> {
    let targets = planner.destinations.targets(planner.entries, service)?;
    if let Some(other) =
        targets.iter().find(|target| planner.entries.protocol(&target.service).as_deref() != Some(protocol))
    {
        return Err(format!(
            "the service {} does not have the protocol {protocol}: set appProtocol in its Service",
            other.service
        ));
    }
    match &targets[..] {
        [] => Ok(None),
        [one] => Ok((one.service != router || !one.subset.is_empty())
            .then(|| json!({"Destination": {"Service": one.service, "ServiceSubset": one.subset}}))),
        _ => {
            let name = format!("{}_all", planner.destinations.alias(service));
            let entry = (Kind::ServiceSplitter, splitter(targets.into_iter().map(|target| (target, 1.0, json!({})))));
            planner.entries.add_virtual(entry, &name, protocol, source)?;
            Ok(Some(json!({"Destination": {"Service": name}})))
        }
    }
}
