//! Ingresses. Each IngressClass of weft becomes a Gateway in weft's namespace that exists only in the plan, so the cluster
//! needs no Gateway API.
//!
//! ```text
//! Ingress ─> annotations, paths ─> hosts ─> routes ─> config entries of each host
//! ```
//!
//! Each named host is a source of its own, so the size of a transaction limits only the number of listeners.

mod annotations;
mod auth_url;
mod features;
mod host_tls;
mod hosts;
pub(crate) mod nginx;
mod paths;
mod redirects;
mod routes;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use weft_model::config_entry::ApiGatewayTls;

use super::certificates::{AUTHORITIES_MAX, Needed};
use super::entrances::Fidelity;
use super::gateway::PlannedGateway;
use super::hostnames::{covers, specificity};
use super::listeners::Listener;
use super::ports::{ListenerRoutes, Port, common_terms};
use super::rule::stored_bytes;
use super::{Certificates, Planner};
use crate::cluster::Cluster;
use crate::config::conditions::Fault;
use crate::config::entries::Entries;
use crate::config::resources::source;
use crate::config::{Update, WriteResults};
use crate::kubernetes::Key;
use crate::kubernetes::api::{Gateway, Ingress, IngressClass, ListenerProtocol, ListenerSpec, ObjectRef};
use crate::kubernetes::resource::{GATEWAY, INGRESS, INGRESS_CLASS, SECRET};
use crate::names::INGRESS_CONTROLLER;
use crate::pod::Program;
use crate::settings::Settings;
use host_tls::{Clients, HostTls};
pub(crate) use hosts::wildcard_of;
use hosts::{Class, Host, Hosts};
use paths::Translated;
use routes::{Compiler, HostRoutes};

/// The most bytes that the listener of a host adds to the `api-gateway` besides address lists, and the limit for all.
const LISTENER_BYTES: usize = 1100;
const LISTENERS_BYTES_MAX: usize = 800 << 10;
/// The most bytes that the CAs of clients add to it.
const CA_BYTES_MAX: usize = 192 << 10;

/// The class that the chart creates.
pub(crate) const CHART_CLASS: &str = "weft";

const HOST_SOURCE: &str = "the host ";

/// A class with its Ingresses, and the problems of each.
pub(super) struct PlannedClass {
    object: Arc<IngressClass>,
    /// The position of the class's Gateway among all planned ones.
    pub(super) gateway: usize,
    pub(super) ingresses: Vec<PlannedIngress>,
    /// The hosts that a namespace names and does not get.
    pub(super) refused_hosts: Vec<Key>,
}

pub(super) struct PlannedIngress {
    pub(super) object: Arc<Ingress>,
    /// Why some of its requests fail.
    faults: Vec<String>,
    /// What works differently than in ingress-nginx.
    pub(super) differences: Vec<String>,
    /// The services with sidecars that the gateway calls for it.
    pub(super) called: BTreeSet<String>,
}

/// Why the hosts of an Ingress would redirect to HTTPS without serving it.
fn missing_certificate(settings: &Settings, ingress: &Ingress) -> Option<String> {
    let needs_default = ingress.spec.tls.iter().any(|tls| tls.secret_name.is_empty());
    if !needs_default || default_certificate(settings).is_some() {
        return None;
    }
    Some(
        "tls has no secretName, so HTTPS fails: name a Secret, or set ingress.defaultCertificate in the chart"
            .to_owned(),
    )
}

fn default_certificate(settings: &Settings) -> Option<Key> {
    let name = settings.gateways.ingress.as_ref()?.default_certificate.as_ref()?;
    Some(Key::new(&settings.namespace, name))
}

/// How weft would translate an Ingress, as far as that does not depend on other objects.
pub(super) fn fidelity(ingress: &Ingress) -> Fidelity {
    let options = Translated::new(ingress).options;
    let closed = if options.closes_hosts { "all requests for its hosts" } else { "its requests" };
    let faults = options.faults.iter().map(|why| format!("{closed} get status 500: {why}"));
    Fidelity::of(faults.collect(), options.notices)
}

/// What the author of an Ingress should know before weft serves it.
pub(crate) fn warnings(settings: &Settings, ingress: &Ingress) -> Vec<String> {
    let mut warnings = match fidelity(ingress) {
        Fidelity::Exact => Vec::new(),
        Fidelity::Narrower(reasons) | Fidelity::Closed(reasons) => reasons,
    };
    warnings.extend(missing_certificate(settings, ingress));
    warnings
}

/// The Gateways of weft's classes, without their listeners for HTTPS.
pub(crate) fn gateways(settings: &Settings, cluster: &Cluster) -> Vec<Arc<Gateway>> {
    classes(cluster).map(|class| Arc::new(gateway(settings, class))).collect()
}

/// The Secrets that the Ingresses of weft's classes name. Each round reads them all, so a namespace gets no more than
/// it could have hosts.
pub(super) fn secrets(settings: &Settings, cluster: &Cluster) -> Vec<Needed> {
    let needed = |key, is_authority| Needed { resource: SECRET, key, is_authority };
    let mut secrets = BTreeMap::<_, BTreeSet<Needed>>::new();
    for class in classes(cluster) {
        for ingress in of_class(settings, cluster, class) {
            let of_namespace = secrets.entry((class.name(), ingress.namespace().to_owned())).or_default();
            for tls in &ingress.spec.tls {
                if !tls.secret_name.is_empty() && of_namespace.len() < hosts::HOSTS_MAX {
                    of_namespace.insert(needed(Key::new(ingress.namespace(), &tls.secret_name), false));
                }
            }
            if let Clients::Verified { ca, .. } = annotations::Options::read(&ingress).host_tls.clients
                && of_namespace.iter().filter(|secret| secret.is_authority).count() < AUTHORITIES_MAX
            {
                of_namespace.insert(needed(ca.secret, true));
            }
        }
    }
    secrets.into_values().flatten().chain(default_certificate(settings).map(|key| needed(key, false))).collect()
}

/// Adds the config entries of all classes, and their Gateways to `gateways`.
pub(super) fn plan(
    planner: &mut Planner<'_, '_, '_>,
    certificates: &Certificates,
    gateways: &mut Vec<PlannedGateway>,
) -> Vec<PlannedClass> {
    let mut planned = Vec::new();
    for class in classes(planner.cluster) {
        let of_class = of_class(planner.settings, planner.cluster, class);
        let (gateway, ingresses) = plan_class(planner, certificates, class, &of_class);
        let refused_hosts = hosts::refused(planner.entries, &prefix(planner.settings, class), &of_class);
        planned.push(PlannedClass { object: Arc::clone(class), gateway: gateways.len(), ingresses, refused_hosts });
        gateways.push(gateway);
    }
    planned
}

/// Plans the Gateway of a class, and returns it with what became of each Ingress.
fn plan_class(
    planner: &mut Planner<'_, '_, '_>,
    certificates: &Certificates,
    class: &IngressClass,
    ingresses: &[Arc<Ingress>],
) -> (PlannedGateway, Vec<PlannedIngress>) {
    let all: Vec<_> = ingresses.iter().map(|ingress| Translated::new(ingress)).collect();
    let mut faults = Vec::new();
    for Translated { options, .. } in &all {
        faults.push(Vec::from_iter(options.faults.iter().map(|why| format!("requests get status 500: {why}"))));
    }

    // Each listener repeats the address lists of the Gateway.
    let mut object = gateway(planner.settings, class);
    let ranges = PlannedGateway::new(planner, certificates, &Arc::new(object.clone())).policy.sources.ranges();
    let hosts_max = hosts::HOSTS_MAX.min(LISTENERS_BYTES_MAX / (LISTENER_BYTES + stored_bytes(&ranges)));

    let hosts = hosts::assign(planner.entries, &prefix(planner.settings, class), hosts_max, &all, &mut faults);
    object.spec.listeners.extend(https_listeners(planner.settings, certificates, &hosts, &all));

    let mut gateway = PlannedGateway::new(planner, certificates, &Arc::new(object));
    gateway.program = Some(Program::for_ingresses(planner.settings));
    gateway.needs_client_addresses = true;

    let mut planned = Vec::new();
    for (position, faults) in faults.into_iter().enumerate() {
        let object = Arc::clone(&ingresses[position]);
        let differences = all[position].options.notices.clone();
        planned.push(PlannedIngress { object, faults, differences, called: BTreeSet::new() });
    }

    if gateway.refusal.is_none() {
        add_hosts(planner, certificates, &mut gateway, Class { all: &all, hosts: &hosts }, &mut planned);
    }
    (gateway, planned)
}

/// The beginning of the names of a class's entries.
fn prefix(settings: &Settings, class: &IngressClass) -> String {
    format!("{}_{}", settings.owner(), class.name())
}

/// Adds only the entries that record which namespace has each host.
pub(crate) fn record_hosts(settings: &Settings, cluster: &Cluster, entries: &mut Entries<'_>) {
    for class in classes(cluster) {
        let ingresses = of_class(settings, cluster, class);
        let all: Vec<_> = ingresses.iter().map(|ingress| Translated::new(ingress)).collect();
        let mut faults = vec![Vec::new(); all.len()];
        hosts::assign(entries, &prefix(settings, class), hosts::HOSTS_MAX, &all, &mut faults);
    }
}

/// Adds the same entries as the controller has, after it has reported these hosts as refused.
pub(crate) fn record_served(
    settings: &Settings,
    cluster: &Cluster,
    refused: &BTreeSet<String>,
    entries: &mut Entries<'_>,
) {
    for class in classes(cluster) {
        for ingress in of_class(settings, cluster, class) {
            let hosts = ingress.hosts().into_iter().map(|host| Key::new(ingress.namespace(), host));
            for host in hosts.filter(|host| !refused.contains(&host.to_string())) {
                hosts::record(entries, &prefix(settings, class), &host);
            }
        }
    }
}

/// The hosts from the oldest to the newest, so that newer ones meet the size limits.
fn by_age<'a>(hosts: &'a Hosts<'a>) -> Vec<(&'a str, &'a Host<'a>)> {
    let mut sorted: Vec<_> = hosts.iter().map(|(name, host)| (*name, host)).collect();
    sorted.sort_by_key(|(_, host)| host.ingresses.first().copied());
    sorted
}

/// Each host has a listener of its own, so that it never gets the certificate of another namespace.
fn https_listeners(
    settings: &Settings,
    certificates: &Certificates,
    hosts: &Hosts<'_>,
    all: &[Translated<'_>],
) -> Vec<ListenerSpec> {
    let mut listeners = Vec::new();
    let mut ca_bytes = BTreeMap::<&str, usize>::new();
    for (name, host) in by_age(hosts) {
        let Some(mut secret) = host.secret(name, all) else { continue };
        if secret.name.is_empty() {
            secret = default_certificate(settings).unwrap_or(secret);
        }

        // A host whose Ingresses disagree is closed.
        let HostTls { clients, options } = host.tls(all).unwrap_or_default();
        let mut listener = https_listener(&Key::new(host.namespace, name), secret);
        listener.tls.options = options;

        if let Clients::Verified { ca, .. } = clients {
            let bytes = certificates.ca_of_secret(&ca.secret).map_or(0, |pem| pem.len());
            let total = ca_bytes.values().sum::<usize>() + bytes;
            let of_namespace = ca_bytes.entry(host.namespace).or_default();
            if total > CA_BYTES_MAX || *of_namespace + bytes > CA_BYTES_MAX / 2 {
                listener.tls.refusal = Some(format!(
                    "the CAs of all hosts may take {CA_BYTES_MAX} bytes, and those of a namespace half as many"
                ));
            } else {
                *of_namespace += bytes;
            }
            listener.tls.client_ca = Some(ca);
        }
        listeners.push(listener);
    }
    listeners
}

/// Compiles all hosts, and adds the config entries of the Gateway.
fn add_hosts(
    planner: &mut Planner<'_, '_, '_>,
    certificates: &Certificates,
    gateway: &mut PlannedGateway,
    class: Class<'_>,
    planned: &mut [PlannedIngress],
) {
    let mut by_listener = vec![ListenerRoutes::new(); gateway.listeners.len()];
    let mut bytes = BTreeMap::new();
    for (name, host) in by_age(class.hosts) {
        // A host without TLS can fall under a wider listener, whose own routes must not get its requests.
        let https = https_position(gateway, name);
        let has_tls = https.is_some_and(|position| gateway.listeners[position].hostname == name);
        let namespace_bytes = bytes.entry(host.namespace).or_default();
        let mut compiler = Compiler { planner: &mut *planner, gateway, class, planned, namespace_bytes };
        let routes = compiler.host(name, host, has_tls);

        if name.is_empty() {
            let ranked = |route| (specificity(name), String::new(), route);
            by_listener[0].extend(routes.plain.into_iter().map(ranked));
            if let Some(https) = https {
                by_listener[https].extend(routes.secure.into_iter().map(ranked));
            }
        } else if let Err(why) = add_host(planner, gateway, &Key::new(host.namespace, name), https, routes) {
            // The default backend would get the host's requests.
            gateway.refusal = Some(Fault::new("Invalid", why));
        }
    }
    gateway.finish(planner, certificates, &by_listener);
}

/// Adds the config entries of a named host. `https` is the position of the listener for its HTTPS connections.
fn add_host(
    planner: &mut Planner<'_, '_, '_>,
    gateway: &PlannedGateway,
    host: &Key,
    https: Option<usize>,
    routes: HostRoutes,
) -> Result<(), String> {
    let mut ports = vec![(gateway.listeners[0].port, vec![""], Vec::new(), routes.plain)];
    if let Some(listener) = https.map(|position| &gateway.listeners[position]) {
        let (serving, refusing) = server_names(gateway, listener);
        ports.push((listener.port, serving, refusing, routes.secure));
    }

    let owner = planner.settings.owner();
    let name = planner.cluster.service_name(planner.settings, gateway.object.namespace(), gateway.object.name());
    for (number, serving, refusing, routes) in ports {
        let mut port = Port {
            entries: planner.entries,
            certificates: &Certificates::new(),
            owner: &owner,
            source: &host_source(&gateway.object, host),
            gateway: &name,
            prefix: gateway.prefix(&owner, number),
            number,
            policy: &gateway.policy,
            guards: &gateway.guards,
            has_separate_hosts: true,
        };
        if !serving.is_empty() {
            port.add_host(&host.name, &serving, routes)?;
        }
        if !refusing.is_empty() {
            port.refuse_host(&host.name, &refusing)?;
        }
    }
    Ok(())
}

/// The server names with which clients reach the host of this listener, and those of the wider listeners that must refuse
/// its requests, because they demand less from a handshake.
fn server_names<'a>(gateway: &'a PlannedGateway, own: &'a Listener) -> (Vec<&'a str>, Vec<&'a str>) {
    let is_valid = |listener: &&Listener| listener.protocol == ListenerProtocol::Https && listener.fault().is_none();
    let valid = || gateway.listeners.iter().filter(is_valid);

    // Clients without a server name reach all hosts, unless the default backend has a certificate for them.
    let has_catch_all = https_position(gateway, "").is_none() && valid().next().is_some();
    let is_served_by_catch_all = has_catch_all && own.fault().is_none() && own.terms == common_terms(valid());

    let mut serving = Vec::new();
    if own.fault().is_none() {
        serving.push(own.hostname.as_str());
    }
    if is_served_by_catch_all {
        serving.push("");
    }

    // A listener whose CA cannot be used has no terms, but is refused.
    let mut refusing = Vec::new();
    if own.terms != ApiGatewayTls::default() || own.refusal.is_some() {
        let wider = valid().filter(|other| other.hostname != own.hostname && covers(&other.hostname, &own.hostname));
        refusing.extend(wider.map(|other| other.hostname.as_str()));
        if has_catch_all && !is_served_by_catch_all {
            refusing.push("");
        }
    }
    (serving, refusing)
}

fn host_source(gateway: &Gateway, host: &Key) -> String {
    format!("{HOST_SOURCE}{host} of {}", gateway.name())
}

/// Whether a source of config entries is a host of an IngressClass.
pub(crate) fn is_host(source: &str) -> bool {
    source.starts_with(HOST_SOURCE)
}

/// The position of the listener that gets the HTTPS connections for a host.
fn https_position(gateway: &PlannedGateway, host: &str) -> Option<usize> {
    let listeners = gateway.listeners.iter().enumerate();
    let covering = listeners
        .filter(|(_, listener)| listener.protocol == ListenerProtocol::Https && covers(&listener.hostname, host));
    covering.min_by_key(|(_, listener)| specificity(&listener.hostname)).map(|(position, _)| position)
}

fn classes(cluster: &Cluster) -> impl Iterator<Item = &Arc<IngressClass>> {
    cluster
        .ingress_classes
        .values()
        .filter(|class| class.spec.controller == INGRESS_CONTROLLER && !class.is_being_deleted())
}

/// The Ingresses of a class, from the oldest to the newest.
fn of_class(settings: &Settings, cluster: &Cluster, class: &IngressClass) -> Vec<Arc<Ingress>> {
    let is_served = |ingress: &&Arc<Ingress>| {
        ingress.ingress_class() == Some(class.name()) && settings.watches(ingress.namespace())
    };
    let mut ingresses: Vec<_> = cluster.ingresses.values().filter(is_served).cloned().collect();
    ingresses.sort_by_cached_key(|ingress| ingress.age());
    ingresses
}

/// The Gateway of a class, with its listener for HTTP. It has the UID of the class, which owns its pods.
fn gateway(settings: &Settings, class: &IngressClass) -> Gateway {
    let mut gateway = Gateway { metadata: class.metadata.clone(), ..Gateway::default() };
    let chosen_name = class.annotation(crate::names::GATEWAY_NAME_ANNOTATION).map(str::to_owned);
    gateway.metadata.name = Some(chosen_name.unwrap_or_else(|| default_gateway_name(class.name())));
    gateway.metadata.namespace = Some(settings.namespace.clone());

    let http =
        ListenerSpec { name: "http".to_owned(), port: 80, protocol: ListenerProtocol::Http, ..ListenerSpec::default() };
    gateway.spec.listeners.push(http);
    gateway.spec.ingress_class = Some(class.name().to_owned());
    gateway.spec.infrastructure.annotations = settings.gateways.ingress.clone().unwrap_or_default().annotations;
    gateway
}

pub(crate) fn default_gateway_name(class: &str) -> String {
    format!("{class}-ingress")
}

/// The listener has the name `NAMESPACE/HOST`, by which the Ingresses of the host find its problems.
fn https_listener(host: &Key, secret: Key) -> ListenerSpec {
    let mut listener = ListenerSpec {
        name: host.to_string(),
        port: 443,
        hostname: host.name.clone(),
        protocol: ListenerProtocol::Https,
        ..ListenerSpec::default()
    };
    listener.tls.certificate_refs.push(ObjectRef {
        namespace: Some(secret.namespace),
        name: secret.name,
        ..ObjectRef::default()
    });
    listener
}

impl PlannedClass {
    /// The addresses for the status of each Ingress. Problems become Events, because these kinds have no conditions.
    pub(super) fn updates(&self, gateways: &[PlannedGateway], results: &WriteResults<'_>) -> Vec<Update> {
        let gateway = &gateways[self.gateway];
        let refused = results.refused.get(&source(&GATEWAY, &gateway.object)).map(|why| Fault::new("Invalid", why));
        let faults = [
            gateway.refusal.as_ref(),
            refused.as_ref(),
            results.deployed.get(&gateway.key()),
            gateway.invalid_policy.as_ref(),
        ];
        let mut updates = vec![Update {
            resource: INGRESS_CLASS,
            object: Arc::new(self.object.without_spec()),
            status: Value::Null,
            finalizers: None,
            faults: faults.into_iter().flatten().cloned().collect(),
        }];

        let status = json!({"loadBalancer": {"ingress": gateway.addresses.iter().map(|address| address_status(address)).collect::<Vec<_>>()}});
        for planned in &self.ingresses {
            let ingress = &planned.object;
            let problems = planned.problems(gateway, results.refused);

            // The API server omits an empty list, which would then always look like a change.
            let stays_empty = gateway.addresses.is_empty() && ingress.status.pointer("/loadBalancer/ingress").is_none();
            updates.push(Update {
                resource: INGRESS,
                object: Arc::new(ingress.without_spec()),
                status: if stays_empty { Value::Null } else { status.clone() },
                finalizers: None,
                faults: problems.into_iter().map(Fault::with("Invalid")).collect(),
            });
        }
        updates
    }
}

impl PlannedIngress {
    /// Why some requests fail, after the servers have refused the entries of these sources.
    pub(super) fn problems(&self, gateway: &PlannedGateway, refused: &BTreeMap<String, String>) -> Vec<String> {
        let mut problems = BTreeSet::from_iter(self.faults.iter().cloned());
        for host in self.object.hosts() {
            let key = Key::new(self.object.namespace(), host);
            let listener = gateway.listeners.iter().find(|listener| listener.name == key.to_string());
            if let Some(fault) = listener.and_then(|listener| listener.after(refused).fault().cloned()) {
                problems.insert(format!("the host {host:?} has no HTTPS: {}", fault.message));
            }

            let refusal = refused.get(&host_source(&gateway.object, &key));
            problems.extend(refusal.map(|why| format!("the servers refuse the routes of the host {host:?}: {why}")));
        }
        problems.into_iter().collect()
    }
}

fn address_status(address: &str) -> Value {
    if address.parse::<IpAddr>().is_ok() { json!({"ip": address}) } else { json!({"hostname": address}) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::IngressSettings;
    use crate::testing::{object, settings};

    #[test]
    fn tls_without_a_secret_needs_the_default_certificate() {
        let ingress: Ingress = object("spec: {tls: [{hosts: [a.test]}]}").into_typed();
        let mut settings = settings();
        assert!(warnings(&settings, &ingress)[0].contains("ingress.defaultCertificate"));

        let default_certificate = Some("wildcard".to_owned());
        settings.gateways.ingress = Some(IngressSettings { default_certificate, ..IngressSettings::default() });
        assert_eq!(warnings(&settings, &ingress), [""; 0]);
        assert_eq!(secrets(&settings, &Cluster::default())[0].key, Key::new(&settings.namespace, "wildcard"));
    }
}
