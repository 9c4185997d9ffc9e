//! Gateways: their routes and their status. Each becomes an `api-gateway`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::backends::{Parent, Rules, compile};
use super::hostnames::{Specificity, intersection, specificity};
use super::listeners::{Certificates, Listener, own_gateways};
use super::ports::{ListenerRoutes, Port};
use super::route::{Attachment, Route};
use super::{Planner, class, connections};
use crate::config::conditions::{Conditions, Fault};
use crate::config::resources::source;
use crate::config::{Outcome, Update};
use crate::kubernetes::resource::{GATEWAY, GATEWAY_API, GATEWAY_CLASS, SERVICE};
use crate::kubernetes::{Key, Object, items, text};
use crate::names::is_label;
use crate::pod::Program;
use crate::pod::selection::{cluster_ips, load_balancer};

/// The most bytes that one route, and all routes, may take in the entries of a Gateway, which one transaction writes.
const ROUTE_BYTES_MAX: usize = 128 << 10;
const GATEWAY_BYTES_MAX: usize = 700 << 10;
/// What each host name of a TLSRoute counts as, for its listener and its `tcp-route`.
const TCP_ROUTE_BYTES: usize = 1536;

/// A Gateway, and what the plan has found out about it.
pub(super) struct PlannedGateway {
    pub(super) object: Arc<Object>,
    /// Why the Gateway is not accepted.
    pub(super) refusal: Option<Fault>,
    /// `None` while the class names no valid proxy: the pods of the Gateway then stay as they are.
    pub(super) program: Option<Program>,
    pub(super) listeners: Vec<Listener>,
    /// The addresses of the Gateway's Service.
    addresses: Vec<String>,
    /// The bytes of the routes that are attached.
    bytes: usize,
}

pub(super) fn plan(
    planner: &mut Planner<'_, '_, '_>,
    certificates: &Certificates,
    routes: &mut [Route],
) -> Vec<PlannedGateway> {
    let mut planned = Vec::new();
    for object in own_gateways(planner.settings, planner.cluster) {
        let listeners = Listener::all(planner.cluster, object, certificates);
        let class = planner.cluster.get(&GATEWAY_CLASS, &Key::new("", text(&object.spec["gatewayClassName"])));
        let refusal = check(planner, object, class, &listeners).err();
        let mut gateway = PlannedGateway {
            object: Arc::clone(object),
            refusal,
            program: class.and_then(|class| class::program(class, planner.settings).ok()),
            listeners,
            addresses: addresses(planner, object),
            bytes: 0,
        };
        let mut by_listener = vec![ListenerRoutes::new(); gateway.listeners.len()];
        routes.iter_mut().for_each(|route| gateway.attach(planner, route, &mut by_listener));
        if gateway.refusal.is_none() {
            gateway.refusal =
                gateway.add_entries(planner, certificates, &by_listener).map_err(Fault::with("Invalid")).err();
        }
        planned.push(gateway);
    }
    planned
}

fn check(
    planner: &Planner<'_, '_, '_>,
    gateway: &Object,
    class: Option<&Object>,
    listeners: &[Listener],
) -> Result<(), Fault> {
    let name = gateway.name();
    let invalid = Fault::with("Invalid");
    let namespace = planner.cluster.mesh_namespace(planner.settings, gateway.namespace());
    let namespace = namespace
        .ok_or_else(|| invalid(format!("the namespace {} is not in the mesh: label it", gateway.namespace())))?;
    let name = &planner.cluster.service_name(planner.settings, namespace.name(), name);
    // Pods that come later must not end a Gateway that runs.
    let runs = planner.entries.is_written_by(Some(&(Kind::ApiGateway, name.to_owned())), &source(&GATEWAY, gateway));
    if !is_label(gateway.name()) || (planner.destinations.has_pods(name) && !runs) {
        return Err(invalid(format!(
            "the name {name:?} must be a DNS label that no service of the mesh has, because it is the Gateway's identity"
        )));
    }
    planner
        .cluster
        .may_configure(planner.settings, namespace.name(), name)
        .and_then(|()| planner.entries.check_free(&(Kind::ApiGateway, name.to_owned())))
        .map_err(&invalid)?;
    if let Some(fault) = class.and_then(class::refusal).filter(|_| !runs) {
        return Err(fault);
    }
    let is_any_ip = |address: &Value| {
        text(&address["value"]).is_empty() && address["type"].as_str().is_none_or(|it| it == "IPAddress")
    };
    if !items(&gateway.spec["addresses"]).iter().all(is_any_ip) {
        return Err(Fault::new(
            "UnsupportedAddress",
            "spec.addresses cannot choose an address: use the annotations of your load balancer in spec.infrastructure",
        ));
    }
    // A Gateway that ignored one of these fields would be less protected than its owner expects.
    if !gateway.spec["tls"]["backend"]["clientCertificateRef"].is_null()
        || !gateway.spec["infrastructure"]["parametersRef"].is_null()
    {
        return Err(Fault::new(
            "InvalidParameters",
            "spec.tls.backend and spec.infrastructure.parametersRef are not supported",
        ));
    }
    if listeners.iter().all(|listener| listener.refusal.is_some() || listener.conflict.is_some()) {
        Err(Fault::new("ListenersNotValid", "no listener is valid"))
    } else {
        Ok(())
    }
}

fn addresses(planner: &Planner<'_, '_, '_>, gateway: &Object) -> Vec<String> {
    let service =
        planner.cluster.get(&SERVICE, &gateway.key()).filter(|service| super::deployment::belongs_to(service, gateway));
    let of_service = |service: &Object| {
        if service.spec["type"] == "LoadBalancer" {
            load_balancer(service).map(str::to_owned).collect()
        } else {
            cluster_ips(service).map(str::to_owned).collect()
        }
    };
    service.map(of_service).unwrap_or_default()
}

impl PlannedGateway {
    /// Attaches a route to the listeners that it names, if this Gateway is among its parents.
    fn attach(&mut self, planner: &mut Planner<'_, '_, '_>, route: &mut Route, by_listener: &mut [ListenerRoutes]) {
        let own =
            route.parent_references().filter(|(_, parent, _)| parent.is(&GATEWAY) && parent.key == self.object.key());
        let selected: Vec<_> =
            own.map(|(position, _, fields)| (position, self.select(planner, route, fields))).collect();
        if selected.is_empty() {
            return;
        }
        let hosts: BTreeMap<_, _> = selected.iter().flat_map(|(_, hosts)| hosts.iter().flatten()).cloned().collect();
        let source = source(&GATEWAY, &self.object);
        let rules = Rules::read(route).and_then(|rules| match &self.refusal {
            Some(fault) => {
                Err(Fault::new("NoMatchingParent", format!("the Gateway is not accepted: {}", fault.message)))
            }
            None => Ok(rules),
        });
        // A route that no listener allows must not change the protocol of a service.
        let rules = rules.map(|rules| {
            let parent = Parent { source: &source, namespace: self.object.namespace(), protocol: None };
            (!hosts.is_empty()).then(|| {
                if route.is_http() {
                    compile(planner, route, &rules, parent)
                } else {
                    connections::compile(planner, route, parent)
                }
            })
        });
        let (compiled, mut attachment) = rules
            .map(Option::unwrap_or_default)
            .unwrap_or_else(|fault| (Vec::new(), Attachment { refusal: Some(fault), ..Attachment::default() }));
        let bytes = compiled.iter().map(|one| one.route.to_string().len()).sum::<usize>();
        let overhead = if route.is_http() { 16 } else { TCP_ROUTE_BYTES };
        let names = || hosts.values().flatten().map(|(_, host)| host.len() + overhead);
        let bytes = bytes * names().count() + names().sum::<usize>() * compiled.len();
        if bytes > ROUTE_BYTES_MAX.min(GATEWAY_BYTES_MAX - self.bytes) {
            let why = format!(
                "the matches of the route take {bytes} bytes for all its host names and listeners: a route may take {ROUTE_BYTES_MAX}, and all routes of a Gateway {GATEWAY_BYTES_MAX}"
            );
            attachment.refusal = Some(Fault::new("UnsupportedValue", why));
            super::backends::remove_splitters(planner.entries, &compiled);
        } else {
            self.bytes += bytes;
        }
        for (listener, hosts) in hosts.into_iter().filter(|_| attachment.refusal.is_none()) {
            self.listeners[listener].attached += 1;
            for (rank, host) in hosts {
                by_listener[listener].extend(compiled.iter().map(|one| (rank, host.clone(), one.clone())));
            }
        }
        for (position, hosts) in selected {
            route.parents.insert(
                position,
                Attachment { refusal: hosts.err().or(attachment.refusal.clone()), ..attachment.clone() },
            );
        }
    }

    /// The listeners that a reference to this Gateway selects, each with the hosts of the route there.
    #[allow(clippy::type_complexity)]
    fn select(
        &self,
        planner: &Planner<'_, '_, '_>,
        route: &Route,
        reference: &Value,
    ) -> Result<Vec<(usize, Vec<(Specificity, String)>)>, Fault> {
        let is_named = |listener: &Listener| {
            reference["sectionName"].as_str().is_none_or(|name| name == listener.name)
                && reference["port"].as_u64().is_none_or(|port| port == u64::from(listener.port))
        };
        let mut listeners: Vec<_> =
            self.listeners.iter().enumerate().filter(|(_, listener)| is_named(listener)).collect();
        if listeners.is_empty() {
            return Err(Fault::new("NoMatchingParent", "no listener of the Gateway has this sectionName and port"));
        }
        listeners.retain(|(_, listener)| listener.allows(planner.cluster, &self.object, route));
        if listeners.is_empty() {
            return Err(Fault::new(
                "NotAllowedByListeners",
                "no listener allows the kind and the namespace of the route in allowedRoutes",
            ));
        }
        let hostnames =
            Some(items(&route.object.spec["hostnames"])).filter(|all| !all.is_empty()).unwrap_or(&[Value::Null]);
        let hosts = |listener: &Listener| -> Vec<_> {
            let common =
                |hostname| Some((specificity(hostname), intersection(hostname, &listener.hostname)?.to_owned()));
            hostnames.iter().map(text).filter_map(common).collect()
        };
        let selected: Vec<_> = listeners
            .into_iter()
            .map(|(position, it)| (position, hosts(it)))
            .filter(|(_, hosts)| !hosts.is_empty())
            .collect();
        if selected.is_empty() {
            Err(Fault::new("NoMatchingListenerHostname", "no host name of the route matches that of a listener"))
        } else {
            Ok(selected)
        }
    }

    fn add_entries(
        &self,
        planner: &mut Planner<'_, '_, '_>,
        certificates: &Certificates,
        by_listener: &[ListenerRoutes],
    ) -> Result<(), String> {
        let name = self.object.name();
        let source = source(&GATEWAY, &self.object);
        let owner = planner.settings.owner();
        let name = &planner.cluster.service_name(planner.settings, self.object.namespace(), name);
        let mut by_port = BTreeMap::<u16, Vec<(&Listener, &ListenerRoutes)>>::new();
        for (listener, routes) in
            self.listeners.iter().zip(by_listener).filter(|(listener, _)| listener.refusal.is_none())
        {
            by_port.entry(listener.port).or_default().push((listener, routes));
        }
        let mut ports = Vec::new();
        for (number, listeners) in by_port {
            let prefix = format!("{owner}_{}_{}_{number}", self.object.namespace(), self.object.name());
            let mut port = Port {
                entries: planner.entries,
                certificates,
                owner: &owner,
                source: &source,
                gateway: name,
                prefix,
                number,
            };
            ports.extend(port.add(listeners)?);
        }
        let mut fields = json!({"Listeners": ports});
        let backends = planner.policies.of_gateway(&source);
        if !backends.is_empty() {
            fields["TLSBackends"] = backends.into();
        }
        if ports.is_empty() { Ok(()) } else { planner.entries.add(Kind::ApiGateway, name, &source, fields) }
    }

    pub(super) fn update(&self, outcome: &Outcome<'_>) -> Update {
        let object = &*self.object;
        let conditions = Conditions { object, former: &object.status["conditions"], now: outcome.now };
        let listeners: Vec<_> = self.listeners.iter().map(|listener| listener.after(outcome.refused)).collect();
        let of_listeners = listeners.iter().filter_map(|listener| {
            let fault = listener.fault().or(listener.unresolved.as_ref())?;
            Some(Fault::new(fault.reason, format!("listener {}: {}", listener.name, fault.message)))
        });
        let of_listeners: Vec<_> = of_listeners.collect();
        let accepted =
            match (&self.refusal, self.listeners.iter().find_map(|it| it.refusal.as_ref().or(it.conflict.as_ref()))) {
                (None, Some(fault)) => conditions.stated("Accepted", true, "ListenersNotValid", &fault.message),
                (refusal, _) => conditions.unless("Accepted", refusal.as_ref()),
            };
        let invalid = |message: &str| Fault::new("Invalid", message);
        let unwritten =
            self.refusal.as_ref().map(|fault| &fault.message).or(outcome.refused.get(&source(&GATEWAY, object)));
        let unwritten = unwritten.map(|message| invalid(message));
        let unprogrammed = unwritten
            .clone()
            .or_else(|| {
                listeners.iter().all(|listener| listener.fault().is_some()).then(|| invalid("no listener is valid"))
            })
            .or_else(|| outcome.deployed.get(&object.key()).cloned());
        let unaddressed = self
            .addresses
            .is_empty()
            .then(|| Fault::new("AddressNotAssigned", "the Service of the Gateway has no address yet"));
        let address = |value: &String| json!({"type": if value.parse::<std::net::IpAddr>().is_ok() { "IPAddress" } else { "Hostname" }, "value": value});
        let status = json!({
            "conditions": [accepted, conditions.unless("Programmed", unprogrammed.as_ref().or(unaddressed.as_ref()))],
            "addresses": self.addresses.iter().take(16).map(address).collect::<Vec<_>>(),
            "listeners": listeners.iter().map(|listener| listener_status(conditions, listener, unwritten.as_ref())).collect::<Vec<_>>(),
        });
        let faults = unprogrammed.into_iter().chain(of_listeners).collect();
        Update { resource: GATEWAY, object: Arc::clone(&self.object), status, finalizers: None, faults }
    }

    pub(super) fn key(&self) -> Key {
        self.object.key()
    }
}

fn listener_status(of_gateway: Conditions<'_>, listener: &Listener, unwritten: Option<&Fault>) -> Value {
    let former = items(&of_gateway.object.status["listeners"]).iter().find(|former| former["name"] == listener.name);
    let conditions = Conditions { former: former.map_or(&Value::Null, |former| &former["conditions"]), ..of_gateway };
    let unprogrammed = listener.fault().or(unwritten).map(|fault| Fault::new("Invalid", &fault.message));
    let conflicted = match &listener.conflict {
        Some(fault) => conditions.stated("Conflicted", true, fault.reason, &fault.message),
        None => conditions.stated("Conflicted", false, "NoConflicts", ""),
    };
    let overlapping = listener.overlaps.as_ref().map(|other| {
        let message = format!("the host name overlaps that of the listener {other}");
        conditions.stated("OverlappingTLSConfig", true, "OverlappingHostnames", &message)
    });
    let usual = [
        conditions.unless("Accepted", listener.refusal.as_ref().or(listener.conflict.as_ref())),
        conditions.unless("ResolvedRefs", listener.unresolved.as_ref()),
        conditions.unless("Programmed", unprogrammed.as_ref()),
        conflicted,
    ];
    json!({
        "name": listener.name,
        "attachedRoutes": listener.attached,
        "supportedKinds": listener.kinds.iter().map(|kind| json!({"group": GATEWAY_API, "kind": kind})).collect::<Vec<_>>(),
        "conditions": usual.into_iter().chain(overlapping).collect::<Vec<_>>(),
    })
}
