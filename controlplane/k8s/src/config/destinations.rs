//! What a Service of Kubernetes is in the mesh. No IO.
//!
//! The identity of a pod is its service account, and a Service selects pods by their labels. So a Service can stand for a
//! service of the mesh, for a subset of one, or for several.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::entries::Entries;
use super::resources::source;
use crate::cluster::Cluster;
use crate::endpoints::Groups;
use crate::kubernetes::resource::SERVICE;
use crate::kubernetes::{Key, Object, text};
use crate::names;
use crate::owners::uses::Subject;
use crate::pod::annotations::{self, Annotations};
use crate::pod::registration::Group;
use crate::pod::selection::{Selection, cluster_ip, tcp_ports};
use crate::report::Problem;
use crate::settings::{Settings, may_use};

/// The most virtual IPs that the servers accept for a service.
pub(super) const ADDRESSES_MAX: usize = 8;

const NAME_MAX: usize = 255;

/// A service of the mesh, or a subset of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    pub(crate) service: String,
    /// Empty for all instances.
    pub(crate) subset: String,
}

/// The cluster IPs that lead to a service of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) ips: Vec<String>,
    /// A number that changes when the servers may have dropped the addresses with the service's last instance.
    pub(crate) generation: u64,
}

/// The Services of the cluster as destinations in the mesh.
pub(crate) struct Destinations<'a> {
    settings: &'a Settings,
    cluster: &'a Cluster,
    /// The groups of pods that each Service selects, without those that get no calls.
    selected: BTreeMap<Key, Vec<(&'a Group, &'a Selection)>>,
    /// The groups of each service, with their generations.
    groups: BTreeMap<&'a str, Vec<(&'a Group, u64)>>,
    /// The service whose router has the routes of a Service.
    routed: BTreeMap<Key, String>,
}

impl<'a> Destinations<'a> {
    pub(crate) fn new(settings: &'a Settings, cluster: &'a Cluster, groups: &'a Groups) -> Self {
        let mut this =
            Self { settings, cluster, selected: BTreeMap::new(), groups: BTreeMap::new(), routed: BTreeMap::new() };
        for (group, generation) in groups {
            this.groups.entry(&group.service).or_default().push((group, *generation));
            for selection in group.selections.iter().filter(|_| group.has_port) {
                this.selected
                    .entry(Key::new(&group.namespace, &selection.service))
                    .or_default()
                    .push((group, selection));
            }
        }
        this
    }

    /// Whether pods with sidecars run a service with this name.
    pub(crate) fn has_pods(&self, service: &str) -> bool {
        self.groups.contains_key(service)
    }

    /// The services that run in a namespace.
    pub(crate) fn services_in(&self, namespace: &str) -> Vec<&str> {
        let runs_there = |groups: &[(&Group, u64)]| groups.iter().any(|(group, _)| group.namespace == namespace);
        self.groups.iter().filter(|(_, groups)| runs_there(groups)).map(|(service, _)| *service).collect()
    }

    /// The services of a Service's pods, each with whether the Service selects all of its pods. A Service without such
    /// pods stands for the service in its annotation, or for that with its name unless this runs in another namespace.
    fn members<'s>(&self, service: &'s Object) -> Vec<(&'s str, bool)>
    where
        'a: 's,
    {
        let Some(selected) = self.selected.get(&service.key()) else {
            let is_of_others = |name: &&str| {
                self.groups.get(name).into_iter().flatten().any(|(group, _)| group.namespace != service.namespace())
            };
            let name = annotated(service).or_else(|| Some(service.name()).filter(|name| !is_of_others(name)));
            return name.map(|name| (name, true)).into_iter().collect();
        };
        let names: BTreeSet<&str> = selected.iter().map(|(group, _)| group.service.as_str()).collect();
        let count = |name: &str| selected.iter().filter(|(group, _)| group.service == name).count();
        let all = |name: &str| self.groups.get(name).into_iter().flatten().filter(|(group, _)| group.has_port).count();
        names.into_iter().map(|name| (name, all(name) == count(name))).collect()
    }

    /// The instances that a Service stands for. Subsets are added to the resolvers of their services.
    pub(crate) fn targets(&self, entries: &mut Entries<'_>, service: &Object) -> Result<Vec<Target>, String> {
        let target = |(name, is_whole): (&str, bool)| {
            if is_whole {
                return self
                    .check_name(service, name)
                    .map(|()| Target { service: name.to_owned(), subset: String::new() });
            }
            let tag = names::selected_by(&self.settings.cluster, service.namespace(), service.name());
            let start: String = service.name().chars().take(50).collect();
            let subset = format!("{start}-{}", names::digest(&tag, 6));
            let resolver = entries.shared(Kind::ServiceResolver, name).map_err(|why| {
                format!(
                    "the Service {} selects only some pods of the service {name}, which needs a subset, but {why}",
                    service.key()
                )
            })?;
            resolver["Subsets"][&subset] = json!({"Filter": format!("{tag:?} in Service.Tags")});
            Ok(Target { service: name.to_owned(), subset })
        };
        self.members(service).into_iter().map(target).collect()
    }

    /// Checks that routes can use a port of a Service: only the default port of an instance has routes.
    pub(crate) fn check_port(&self, service: &Object, port: u16) -> Result<(), String> {
        let mut selections = self.selected.get(&service.key()).into_iter().flatten();
        if selections.all(|(_, selection)| selection.default_ports.contains(&port)) {
            return Ok(());
        }
        Err(format!(
            "the port {port} of the Service {} does not lead to the default port of its pods, which alone has routes: \
             make it the first port of the Service, or the first one in the pods' annotation {}",
            service.key(),
            annotations::PORT
        ))
    }

    /// The protocol of a service to which routes lead through `via`. A service without one gets the `appProtocol` of `via`,
    /// or else `default`; without a default, the route may not change the service.
    pub(crate) fn require_http(
        &self,
        entries: &mut Entries<'_>,
        name: &str,
        via: &Object,
        default: Option<&str>,
    ) -> Result<String, String> {
        if let Some(protocol) = entries.protocol(name).filter(|protocol| protocol != "tcp") {
            return Ok(protocol);
        }
        self.check_name(via, name).and_then(|()| self.check_owner(via, name))?;
        let default = default.ok_or_else(|| format!("the service {name} has the protocol tcp, which a route of another namespace cannot change: set appProtocol in its Service"))?;
        let groups = self.groups.get(name).into_iter().flatten();
        let other_ports: Vec<_> = groups.flat_map(|(group, _)| group.other_ports.iter().cloned()).collect();
        entries.require_http(name, self.app_protocol(via).unwrap_or(default), &other_ports)
    }

    /// The protocol that the services of a Service have already.
    pub(crate) fn protocol(&self, entries: &Entries<'_>, service: &Object) -> Option<String> {
        self.members(service)
            .into_iter()
            .find_map(|(name, _)| entries.protocol(name).filter(|protocol| protocol != "tcp"))
    }

    fn check_name(&self, service: &Object, name: &str) -> Result<(), String> {
        // The sync names services of the catalog in its own namespace.
        if service.namespace() == self.settings.sync.write_namespace && service.label(names::SYNCED_LABEL).is_some() {
            return Ok(());
        }
        self.cluster.namespace(service.namespace()).map_or(Ok(()), |namespace| may_use(namespace, name))
    }

    /// Checks that the entries of a service may be written for a Service.
    fn check_owner(&self, service: &Object, name: &str) -> Result<(), String> {
        self.cluster.owners.check(self.settings, service.namespace(), &Subject::Service(name.to_owned()))
    }

    /// The protocol that a Service declares for the default port of its pods.
    fn app_protocol(&self, service: &Object) -> Option<&'static str> {
        let (_, port) = tcp_ports(service).find(|(number, _)| self.check_port(service, *number).is_ok())?;
        match text(&port["appProtocol"]).to_lowercase().as_str() {
            "http" | "kubernetes.io/ws" => Some("http"),
            "http2" | "kubernetes.io/h2c" => Some("http2"),
            "grpc" => Some("grpc"),
            _ => None,
        }
    }

    /// Gives the services of pods the protocols that their Services declare, unless they have one.
    pub(crate) fn add_protocols(&self, entries: &mut Entries<'_>) {
        for service in self.selected.keys().filter_map(|key| self.cluster.get(&SERVICE, key)) {
            let Some(protocol) = self.app_protocol(service) else { continue };
            for (name, _) in self.members(service) {
                // A protocol that the user has set in another way wins.
                let _ = self.require_http(entries, name, service, Some(protocol));
            }
        }
    }

    /// The service whose router gets the routes of a Service, and whether only the controller uses its name. It is a name
    /// that callers outside Kubernetes use too, if that stands for the same instances.
    pub(crate) fn router_of(&self, service: &Object) -> Result<(String, bool), String> {
        let name = match self.members(service)[..] {
            [(name, is_whole)] if is_whole || name == service.name() => Some(name),
            [_] => None,
            // The name of the Service may also be that of a service whose pods it does not select.
            ref several => {
                Some(service.name()).filter(|name| !self.has_pods(name) || several.iter().any(|it| it.0 == *name))
            }
        };
        let name = name.filter(|name| self.check_owner(service, name).is_ok());
        match name.filter(|name| self.routed.values().all(|other| other != name)) {
            Some(name) => self.check_name(service, name).map(|()| (name.to_owned(), false)),
            None => Ok((self.alias(service), true)),
        }
    }

    pub(crate) fn set_router(&mut self, service: &Object, router: String) {
        self.routed.insert(service.key(), router);
    }

    /// The name of a service without instances that stands for a Service.
    pub(crate) fn alias(&self, service: &Object) -> String {
        format!("{}_{}_{}", self.settings.owner(), service.namespace(), service.name())
    }

    /// The cluster IPs of each service, and the problems of Services.
    pub(crate) fn addresses(&self, entries: &mut Entries<'_>) -> (BTreeMap<String, Addresses>, Vec<Problem>) {
        let (mut all, mut problems) = (BTreeMap::<String, Addresses>::new(), Vec::new());
        let mut services: Vec<_> = self.cluster.all(&SERVICE).filter(|service| self.is_destination(service)).collect();
        services.sort_by_cached_key(|service| service.age());
        for service in services {
            let Some(ip) = cluster_ip(service) else { continue };
            let added = self.entry_point(entries, service, &all).and_then(|name| {
                let generations =
                    self.groups.get(name.as_str()).into_iter().flatten().map(|(_, generation)| *generation);
                let addresses = all.entry(name.clone()).or_default();
                addresses.generation = generations.min().unwrap_or_default();
                if addresses.ips.len() >= ADDRESSES_MAX {
                    return Err(format!("more than {ADDRESSES_MAX} Services stand for the service {name}"));
                }
                addresses.ips.push(ip.to_owned());
                Ok(())
            });
            let faults = added.map_err(|why| format!("sidecars cannot call the Service: {why}")).err();
            problems.extend(
                faults.into_iter().chain(self.misdirected(service)).map(|why| Problem::of(SERVICE, service, why)),
            );
        }
        (all, problems)
    }

    fn is_destination(&self, service: &Object) -> bool {
        let (key, namespace) = (service.key(), service.namespace());
        let may_name = || {
            namespace == self.settings.sync.write_namespace
                || self.cluster.mesh_namespace(self.settings, namespace).is_some()
        };
        self.selected.contains_key(&key)
            || self.routed.contains_key(&key)
            || (annotated(service).is_some() && may_name())
    }

    fn misdirected(&self, service: &Object) -> Option<String> {
        let port =
            self.selected.get(&service.key())?.iter().find_map(|(_, selection)| selection.misdirected_ports.first())?;
        Some(format!(
            "calls to the port {port} do not reach its targetPort: only the first port of a service can have another number \
             than its target, and the containers must declare the other ports"
        ))
    }

    /// The service that gets the calls to the cluster IP of a Service.
    fn entry_point(
        &self,
        entries: &mut Entries<'_>,
        service: &Object,
        known: &BTreeMap<String, Addresses>,
    ) -> Result<String, String> {
        if let Some(router) = self.routed.get(&service.key()) {
            return Ok(router.clone());
        }
        // An alias keeps the routes of another Service away from this one, and has room for more addresses.
        if let [(name, true)] = self.members(service)[..]
            && (!self.selected.contains_key(&service.key()) || self.routed.values().all(|router| router != name))
            && known.get(name).is_none_or(|addresses| addresses.ips.len() < ADDRESSES_MAX)
        {
            self.check_name(service, name)?;
            // A service behind a terminating gateway has no instances in the mesh, so only a resolver lets it have addresses.
            if !self.has_pods(name) && entries.is_linked(name) {
                // The resolver of somebody else serves as well.
                let _ = entries.shared(Kind::ServiceResolver, name);
            }
            return Ok(name.to_owned());
        }
        let targets = self.targets(entries, service)?;
        let protocols: BTreeSet<_> =
            targets.iter().map(|it| entries.protocol(&it.service).unwrap_or_else(|| "tcp".to_owned())).collect();
        let protocol = protocols.first().map_or("tcp", String::as_str);
        let entry = match &targets[..] {
            [] => return Err("it stands for no service".to_owned()),
            [one] => {
                (Kind::ServiceResolver, json!({"Redirect": {"Service": one.service, "ServiceSubset": one.subset}}))
            }
            _ if protocol != "tcp" && protocols.len() == 1 => {
                (Kind::ServiceSplitter, splitter(targets.iter().map(|target| (target.clone(), 1.0, json!({})))))
            }
            _ => {
                let names: Vec<_> = targets.iter().map(|target| target.service.as_str()).collect();
                return Err(format!(
                    "it selects the pods of several services ({}): give them one service account, or the same kind of HTTP as their protocol",
                    names.join(", ")
                ));
            }
        };
        let alias = self.alias(service);
        entries.add_virtual(entry, &alias, protocol, &source(&SERVICE, service)).map(|()| alias)
    }
}

/// The service that the annotation of a Service without a selector names.
fn annotated(service: &Object) -> Option<&str> {
    Annotations(service.annotations()).text(annotations::SERVICE).filter(|name| {
        service.spec["selector"].is_null() && name.len() <= NAME_MAX && name.contains(char::is_alphanumeric)
    })
}

/// The fields of a `service-splitter`. Each share has a target, a weight, and the other fields of its split. The sum of
/// the weights must be above 0.
pub(crate) fn splitter(shares: impl Iterator<Item = (Target, f64, Value)>) -> Value {
    let mut merged = Vec::<(Target, f64, Value)>::new();
    for share in shares {
        match merged.iter_mut().find(|known| known.0 == share.0) {
            Some(known) => known.1 += share.1,
            None => merged.push(share),
        }
    }
    let total: f64 = merged.iter().map(|share| share.1).sum();
    // Rounding the running sum makes the hundredths of a percent add up to 100 %.
    let (mut sum, mut given) = (0.0, 0.0);
    let split = |(target, weight, mut split): (Target, f64, Value)| {
        sum += weight;
        let until_here = (sum / total * 10_000.0).round();
        split["Weight"] = json!((until_here - std::mem::replace(&mut given, until_here)) / 100.0);
        (split["Service"], split["ServiceSubset"]) = (json!(target.service), json!(target.subset));
        split
    };
    json!({"Splits": merged.into_iter().map(split).collect::<Vec<_>>()})
}
