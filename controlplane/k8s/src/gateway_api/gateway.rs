//! Gateways: their routes and their status. Each becomes an `api-gateway`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};
use weft_model::config_entry::{ApiGateway, Kind, SourceRanges, SourceRule};

use super::backends::{Compiled, Parent, Rules, authorizer, compile};
use super::certificates::Certificates;
use super::ext_authz::{self, Guard};
use super::hostnames::{Specificity, intersection, specificity};
use super::listeners::{Listener, own_gateways};
use super::ports::{ListenerRoutes, Port};
use super::route::{Attachment, Route};
use super::rule::stored_bytes;
use super::traffic_policy::Combined;
use super::{Planner, class, connections};
use crate::config::conditions::{Conditions, Fault};
use crate::config::resources::source;
use crate::config::{Update, WriteResults};
use crate::kubernetes::Key;
use crate::kubernetes::api::{
    Gateway, GatewayAddress, GatewayAddressType, GatewayClass, GatewaySpec, ObjectRef, Service, ServiceType,
};
use crate::kubernetes::resource::{GATEWAY, GATEWAY_API};
use crate::names::is_label;
use crate::pod::Program;

/// The most bytes that one route, and all routes, may take in the entries of a Gateway, which one transaction writes.
const ROUTE_BYTES_MAX: usize = 128 << 10;
const GATEWAY_BYTES_MAX: usize = 700 << 10;
/// What each host name of a TLSRoute counts as, for its listener and its `tcp-route`.
const TCP_ROUTE_BYTES: usize = 1536;
/// What routes with address lists count as besides these lists, for their own router and the one after it.
const RESTRICTED_BYTES: usize = 2800;

/// A Gateway, and what the plan has found out about it.
pub(super) struct PlannedGateway {
    pub(super) object: Arc<Gateway>,
    /// Why the Gateway is not accepted.
    pub(super) refusal: Option<Fault>,
    /// `None` while the class names no valid proxy: the pods of the Gateway then stay as they are.
    pub(super) program: Option<Program>,
    pub(super) listeners: Vec<Listener>,
    /// The addresses of the Gateway's Service.
    pub(super) addresses: Vec<String>,
    /// The bytes of the routes that are attached.
    bytes: usize,
    pub(super) policy: Combined,
    /// The authorization services of that policy, and the services with sidecars behind them.
    pub(super) guards: Vec<Guard>,
    pub(super) called: BTreeSet<String>,
    /// Why the Gateway's TrafficPolicies cannot be applied, so that it refuses all clients.
    pub(super) invalid_policy: Option<Fault>,
    /// Whether the Gateway needs to see the addresses of its clients.
    pub(super) needs_client_addresses: bool,
}

/// The hosts that a route has in common with a listener, each with the specificity of the route's own host name.
type Hosts = Vec<(Specificity, String)>;

/// Checks each of weft's Gateways, attaches its routes, and adds its config entries if it is accepted.
pub(super) fn plan(
    planner: &mut Planner<'_, '_, '_>,
    certificates: &Certificates,
    routes: &mut [Route],
) -> Vec<PlannedGateway> {
    let mut planned = Vec::new();
    for object in own_gateways(planner.settings, planner.cluster) {
        let mut gateway = PlannedGateway::new(planner, certificates, object);
        let mut by_listener = vec![ListenerRoutes::new(); gateway.listeners.len()];
        for route in routes.iter_mut() {
            gateway.attach(planner, route, &mut by_listener);
        }
        gateway.finish(planner, certificates, &by_listener);
        planned.push(gateway);
    }
    planned
}

/// Checks that a Gateway can be accepted: its namespace, its name, its class, its settings and its listeners.
fn check(
    planner: &Planner<'_, '_, '_>,
    gateway: &Gateway,
    class: Option<&GatewayClass>,
    listeners: &[Listener],
) -> Result<(), Fault> {
    let name = gateway.name();
    let invalid = Fault::with("Invalid");
    let namespace = planner.cluster.mesh_namespace(planner.settings, gateway.namespace());
    let namespace = namespace
        .ok_or_else(|| invalid(format!("the namespace {} is not in the mesh: label it", gateway.namespace())))?;
    let name = &planner.cluster.service_name(planner.settings, namespace.name(), name);

    // A Gateway counts as running once its config entry is stored. Pods that take its name later must not stop it.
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

    // A class that becomes invalid does not end a Gateway that runs either.
    if !runs && let Some(fault) = class.and_then(class::refusal) {
        return Err(fault);
    }
    check_supported(&gateway.spec)?;
    if listeners.iter().all(|listener| listener.refusal.is_some() || listener.conflict.is_some()) {
        return Err(Fault::new("ListenersNotValid", "no listener is valid"));
    }
    Ok(())
}

/// Refuses the settings of a Gateway that weft cannot apply.
fn check_supported(spec: &GatewaySpec) -> Result<(), Fault> {
    let is_any_ip = |address: &GatewayAddress| {
        address.value.is_empty() && matches!(address.kind, None | Some(GatewayAddressType::Ip))
    };
    if !spec.addresses.iter().all(is_any_ip) {
        return Err(Fault::new(
            "UnsupportedAddress",
            "spec.addresses cannot choose an address: use the annotations of your load balancer in spec.infrastructure",
        ));
    }

    // A Gateway that ignored one of these fields would be less protected than its owner expects.
    if spec.tls.backend.client_certificate_ref.is_some() || spec.infrastructure.parameters_ref.is_some() {
        return Err(Fault::new(
            "InvalidParameters",
            "spec.tls.backend and spec.infrastructure.parametersRef are not supported",
        ));
    }
    Ok(())
}

fn addresses(planner: &Planner<'_, '_, '_>, gateway: &Gateway) -> Vec<String> {
    let service =
        planner.cluster.service(&gateway.key()).filter(|service| super::deployment::belongs_to(service, gateway));
    let of_service = |service: &Service| {
        if service.spec.kind == ServiceType::LoadBalancer {
            service.load_balancer().map(str::to_owned).collect()
        } else {
            service.cluster_ips().map(str::to_owned).collect()
        }
    };
    service.map(of_service).unwrap_or_default()
}

/// Resolves the authorization services of a Gateway's policies, as if they were backends of the Gateway itself.
fn guards_of(
    planner: &mut Planner<'_, '_, '_>,
    gateway: &Gateway,
    policy: &Combined,
) -> Result<(Vec<Guard>, BTreeSet<String>), String> {
    let source = source(&GATEWAY, gateway);
    let parent = Parent { source: &source, namespace: gateway.namespace(), protocol: None, has_ext_authz: true };
    let route = Route::standing_for(GATEWAY, &gateway.key(), Vec::new());

    let mut guards = Vec::new();
    let mut called = BTreeSet::new();
    for settings in &policy.ext_authz {
        let (name, services) = authorizer(planner, &route, parent, &settings.callee())?;
        guards.extend(settings.guards(name));
        called.extend(services);
    }
    Ok((guards, called))
}

impl PlannedGateway {
    /// Checks a Gateway, which has no routes yet.
    pub(super) fn new(planner: &mut Planner<'_, '_, '_>, certificates: &Certificates, object: &Arc<Gateway>) -> Self {
        let policies = planner.traffic_policies.targeting(&object.key());
        let mut guards = Vec::new();
        let mut called = BTreeSet::new();
        let combined = planner.traffic_policies.combine(&policies, &source(&GATEWAY, object)).and_then(|policy| {
            (guards, called) = guards_of(planner, object, &policy)?;
            Ok(policy)
        });
        let (policy, invalid_policy) = match combined {
            Ok(policy) => (policy, None),
            Err(why) => {
                let closed = Combined { sources: SourceRule::of([&SourceRanges::nobody()]), ..Combined::default() };
                (closed, Some(Fault::new("Invalid", format!("all clients are refused: {why}"))))
            }
        };

        let listeners = Listener::all(planner.cluster, object, certificates);
        let class = planner.cluster.class_of(object);
        Self {
            object: Arc::clone(object),
            refusal: check(planner, object, class, &listeners).err(),
            program: class.and_then(|class| class::program(class, planner.settings).ok()),
            listeners,
            addresses: addresses(planner, object),
            bytes: 0,
            needs_client_addresses: !policy.sources.is_open(),
            policy,
            guards,
            called,
            invalid_policy,
        }
    }

    /// Adds the config entries for the routes of the listeners, if the Gateway is accepted.
    pub(super) fn finish(
        &mut self,
        planner: &mut Planner<'_, '_, '_>,
        certificates: &Certificates,
        by_listener: &[ListenerRoutes],
    ) {
        self.needs_client_addresses |=
            by_listener.iter().flatten().any(|(.., route)| route.admission.needs_client_addresses());
        if self.refusal.is_none() {
            self.refusal = self.add_entries(planner, certificates, by_listener).map_err(Fault::with("Invalid")).err();
        }
    }

    /// Attaches a route to the listeners that it names, if this Gateway is among its parents.
    ///
    /// The compiled routes go into `by_listener`, and the status into `route.parents`. A route that would exceed the
    /// Gateway's size limits is refused.
    fn attach(&mut self, planner: &mut Planner<'_, '_, '_>, route: &mut Route, by_listener: &mut [ListenerRoutes]) {
        // A route can refer to the same Gateway several times, and each reference gets its own status.
        let mut selected = Vec::new();
        for (position, parent, reference) in route.parent_references() {
            if parent.is(&GATEWAY) && parent.key == self.object.key() {
                selected.push((position, self.select(planner, route, reference)));
            }
        }
        if selected.is_empty() {
            return;
        }
        let hosts: BTreeMap<usize, Hosts> =
            selected.iter().filter_map(|(_, listeners)| listeners.clone().ok()).flatten().collect();

        let (mut compiled, mut attachment) = match self.compile_route(planner, route, !hosts.is_empty()) {
            Ok(compiled) => compiled,
            Err(fault) => (Vec::new(), Attachment::refused(fault)),
        };
        if let Err(fault) = self.reserve_bytes(route, &compiled, &hosts) {
            super::backends::remove_splitters(planner.entries, &compiled);
            // No open route may get the requests of one whose restrictions have made it too large.
            let is_restricted = compiled.iter().any(|route| !route.admission.is_open());
            compiled = if is_restricted { compiled.iter().map(Compiled::failing).collect() } else { Vec::new() };
            if is_restricted && self.reserve_bytes(route, &compiled, &hosts).is_ok() {
                attachment.unresolved = Some(fault);
            } else {
                attachment.refusal = Some(fault);
            }
        }

        if attachment.refusal.is_none() {
            for (listener, hosts) in hosts {
                self.listeners[listener].attached += 1;
                for (rank, host) in hosts {
                    by_listener[listener]
                        .extend(compiled.iter().map(|compiled| (rank, host.clone(), compiled.clone())));
                }
            }
        }

        for (position, listeners) in selected {
            let refusal = listeners.err().or(attachment.refusal.clone());
            route.parents.insert(position, Attachment { refusal, ..attachment.clone() });
        }
    }

    /// Compiles a route for this Gateway. `is_allowed` tells whether any listener takes it.
    fn compile_route(
        &self,
        planner: &mut Planner<'_, '_, '_>,
        route: &Route,
        is_allowed: bool,
    ) -> Result<(Vec<Compiled>, Attachment), Fault> {
        let rules = Rules::read(route)?;
        if let Some(fault) = &self.refusal {
            return Err(Fault::new("NoMatchingParent", format!("the Gateway is not accepted: {}", fault.message)));
        }
        // A route that no listener allows must not change the protocol of a service.
        if !is_allowed {
            return Ok((Vec::new(), Attachment::default()));
        }

        let source = source(&GATEWAY, &self.object);
        let parent = self.as_parent(&source);
        Ok(if route.is_http() {
            compile(planner, route, &rules, parent)
        } else {
            connections::compile(planner, route, parent)
        })
    }

    /// `source` is that of the Gateway's entries.
    pub(super) fn as_parent<'a>(&'a self, source: &'a str) -> Parent<'a> {
        Parent { source, namespace: self.object.namespace(), protocol: None, has_ext_authz: !self.guards.is_empty() }
    }

    /// Counts a route against the Gateway's size limits. Its matches are repeated for each host of each listener.
    fn reserve_bytes(
        &mut self,
        route: &Route,
        compiled: &[Compiled],
        hosts: &BTreeMap<usize, Hosts>,
    ) -> Result<(), Fault> {
        let route_bytes = ext_authz::with_copies(&self.guards, compiled.len(), stored_size(compiled));
        let overhead = if route.is_http() { 16 } else { TCP_ROUTE_BYTES };
        let bytes: usize =
            hosts.values().flatten().map(|(_, host)| route_bytes + (host.len() + overhead) * compiled.len()).sum();

        if bytes > ROUTE_BYTES_MAX.min(GATEWAY_BYTES_MAX - self.bytes) {
            let why = format!(
                "the matches of the route take {bytes} bytes for all its host names and listeners: a route may take \
                 {ROUTE_BYTES_MAX}, and all routes of a Gateway {GATEWAY_BYTES_MAX}"
            );
            return Err(Fault::new("UnsupportedValue", why));
        }
        self.bytes += bytes;
        Ok(())
    }

    /// The listeners that a reference to this Gateway selects, each with the hosts of the route there.
    fn select(
        &self,
        planner: &Planner<'_, '_, '_>,
        route: &Route,
        reference: &ObjectRef,
    ) -> Result<Vec<(usize, Hosts)>, Fault> {
        let is_named = |listener: &Listener| {
            reference.section_name.as_deref().is_none_or(|name| name == listener.name)
                && reference.port.is_none_or(|port| port == listener.port)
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

        let mut selected = Vec::new();
        for (position, listener) in listeners {
            let hosts = common_hosts(route, listener);
            if !hosts.is_empty() {
                selected.push((position, hosts));
            }
        }
        if selected.is_empty() {
            Err(Fault::new("NoMatchingListenerHostname", "no host name of the route matches that of a listener"))
        } else {
            Ok(selected)
        }
    }

    /// Adds the entries of each port, and then the `api-gateway` that lists them. Without a port, there is no such entry.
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
            let mut port = Port {
                entries: planner.entries,
                certificates,
                owner: &owner,
                source: &source,
                gateway: name,
                prefix: self.prefix(&owner, number),
                number,
                policy: &self.policy,
                guards: &self.guards,
                has_separate_hosts: self.object.spec.ingress_class.is_some(),
            };
            ports.extend(port.add(listeners)?);
        }

        if ports.is_empty() {
            return Ok(());
        }
        let tls_backends = planner.policies.of_gateway(&source);
        planner.entries.add_document(
            name,
            &source,
            &ApiGateway { listeners: ports, tls_backends, ..Default::default() },
        )
    }

    /// The beginning of the names of a port's entries.
    pub(super) fn prefix(&self, owner: &str, port: u16) -> String {
        format!("{owner}_{}_{}_{port}", self.object.namespace(), self.object.name())
    }

    /// The status of the Gateway and of its listeners, after its entries and its pods were written.
    pub(super) fn update(&self, results: &WriteResults<'_>) -> Update {
        let object = &*self.object;
        let stored = object.stored_status();
        let conditions = Conditions::new(object, &stored.conditions, results.now);
        // A listener loses its certificates if the servers have refused one of them.
        let listeners: Vec<_> = self.listeners.iter().map(|listener| listener.after(results.refused)).collect();

        // A Gateway with some invalid listeners is accepted, and the condition names the first problem.
        let invalid_listener =
            self.listeners.iter().find_map(|listener| listener.refusal.as_ref().or(listener.conflict.as_ref()));
        let accepted = match (&self.refusal, invalid_listener) {
            (None, Some(fault)) => conditions.stated("Accepted", true, "ListenersNotValid", &fault.message),
            (refusal, _) => conditions.unless("Accepted", refusal.as_ref()),
        };

        // It is programmed once it has config entries, a valid listener, pods and an address.
        let unwritten =
            self.refusal.as_ref().map(|fault| &fault.message).or(results.refused.get(&source(&GATEWAY, object)));
        let unwritten = unwritten.map(|message| Fault::new("Invalid", message));
        let unprogrammed = if unwritten.is_some() {
            unwritten.clone()
        } else if listeners.iter().all(|listener| listener.fault().is_some()) {
            Some(Fault::new("Invalid", "no listener is valid"))
        } else {
            // `deployed` has only the faults of failed deployments.
            results.deployed.get(&object.key()).or(self.invalid_policy.as_ref()).cloned()
        };
        let unaddressed = self
            .addresses
            .is_empty()
            .then(|| Fault::new("AddressNotAssigned", "the Service of the Gateway has no address yet"));
        let programmed = conditions.unless("Programmed", unprogrammed.as_ref().or(unaddressed.as_ref()));

        let mut faults = Vec::from_iter(unprogrammed);
        let mut statuses = Vec::new();
        for listener in &listeners {
            let former = stored.listeners.iter().find(|former| former.name == listener.name);
            let conditions = Conditions::new(object, former.map_or(&[], |former| &former.conditions), results.now);
            statuses.push(listener_status(conditions, listener, unwritten.as_ref()));
            if let Some(fault) = listener.fault().or(listener.unresolved.as_ref()) {
                faults.push(Fault::new(fault.reason, format!("listener {}: {}", listener.name, fault.message)));
            }
        }

        // The Gateway API allows at most 16 addresses in a status.
        let addresses: Vec<_> = self.addresses.iter().take(16).map(|address| address_status(address)).collect();
        let status = json!({"conditions": [accepted, programmed], "addresses": addresses, "listeners": statuses});
        Update { resource: GATEWAY, object: Arc::new(object.without_spec()), status, finalizers: None, faults }
    }

    pub(super) fn key(&self) -> Key {
        self.object.key()
    }
}

/// What routes add to the entries of a Gateway for each host and listener, without the names of the hosts.
pub(super) fn stored_size(compiled: &[Compiled]) -> usize {
    let mut bytes: usize = compiled.iter().map(|compiled| stored_bytes(&compiled.route)).sum();
    bytes += compiled.iter().flat_map(|compiled| &compiled.services).map(stored_bytes).sum::<usize>();

    let mut ordered = Vec::from_iter(compiled);
    ordered.sort_by_key(|route| route.precedence);
    ordered.dedup_by(|route, previous| route.admission == previous.admission);
    for admission in ordered.iter().map(|route| &route.admission).filter(|admission| !admission.is_open()) {
        let settings = (admission.sources.ranges(), &admission.ext_authz, &admission.rate_limit);
        bytes += RESTRICTED_BYTES + stored_bytes(&settings);
    }
    bytes
}

/// A route without host names has all hosts of the listener.
fn common_hosts(route: &Route, listener: &Listener) -> Hosts {
    let common = |hostname: &str| Some((specificity(hostname), intersection(hostname, &listener.hostname)?.to_owned()));
    match route.object.spec.hostnames.as_slice() {
        [] => Vec::from_iter(common("")),
        hostnames => hostnames.iter().filter_map(|hostname| common(hostname)).collect(),
    }
}

fn address_status(address: &str) -> Value {
    let kind = if address.parse::<std::net::IpAddr>().is_ok() { "IPAddress" } else { "Hostname" };
    json!({"type": kind, "value": address})
}

/// The status of a listener. `unwritten` says why the servers lack the entries of its Gateway.
fn listener_status(conditions: Conditions<'_>, listener: &Listener, unwritten: Option<&Fault>) -> Value {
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
