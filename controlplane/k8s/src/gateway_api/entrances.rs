//! What a plan says about each way into the mesh: Gateways, their routes, and Ingresses.

use std::collections::{BTreeMap, BTreeSet};

use super::Planned;
use super::gateway::PlannedGateway;
use super::route::{Attachment, Route};
use crate::cluster::Cluster;
use crate::config::resources::source;
use crate::kubernetes::resource::{GATEWAY, INGRESS};
use crate::kubernetes::{Key, Resource};

pub(crate) struct Entrance {
    pub(crate) resource: Resource,
    pub(crate) key: Key,
    /// The Gateway, whose identity the calls have.
    pub(crate) gateway: Key,
    /// The services with sidecars that get these calls.
    pub(crate) called: BTreeSet<String>,
    pub(crate) fidelity: Fidelity,
}

/// How a translation compares with its source. It never admits a request that the source refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fidelity {
    Exact,
    /// The requests are served, with these differences in what clients and applications see.
    Narrower(Vec<String>),
    /// Some or all requests fail, for these reasons.
    Closed(Vec<String>),
}

impl Fidelity {
    pub(super) fn of(faults: Vec<String>, differences: Vec<String>) -> Self {
        if !faults.is_empty() {
            Self::Closed(faults)
        } else if !differences.is_empty() {
            Self::Narrower(differences)
        } else {
            Self::Exact
        }
    }
}

impl Planned {
    pub(crate) fn entrances(&self, refused: &BTreeMap<String, String>) -> Vec<Entrance> {
        let mut entrances = Vec::new();
        for gateway in self.gateways.iter().filter(|gateway| gateway.object.spec.ingress_class.is_none()) {
            entrances.push(of_gateway(gateway, refused));
            entrances.extend(self.routes_of(gateway, refused));
        }

        for class in &self.ingresses {
            let gateway = &self.gateways[class.gateway];
            for ingress in &class.ingresses {
                let faults = [faults_of_all(gateway, refused), ingress.problems(gateway, refused)].concat();
                entrances.push(Entrance {
                    resource: INGRESS,
                    key: ingress.object.key(),
                    gateway: gateway.key(),
                    called: ingress.called.union(&gateway.called).cloned().collect(),
                    fidelity: Fidelity::of(faults, ingress.differences.clone()),
                });
            }
        }
        entrances
    }

    /// The hosts that Ingresses name and do not get, as `NAMESPACE/HOST`.
    pub(crate) fn refused_hosts(&self) -> BTreeSet<String> {
        self.ingresses.iter().flat_map(|class| &class.refused_hosts).map(ToString::to_string).collect()
    }

    /// The routes that name a Gateway which does not exist.
    pub(crate) fn orphans(&self, cluster: &Cluster) -> Vec<Entrance> {
        let is_known =
            |key: &Key| cluster.gateways.contains_key(key) || self.gateways.iter().any(|own| own.key() == *key);

        let mut orphans = Vec::new();
        for route in &self.routes {
            let parents = route.parent_references().filter(|(_, parent, _)| parent.is(&GATEWAY));
            for gateway in BTreeSet::from_iter(parents.map(|(_, parent, _)| parent.key).filter(|key| !is_known(key))) {
                let fidelity = Fidelity::Closed(vec!["this Gateway does not exist: correct parentRefs".to_owned()]);
                let key = route.object.key();
                orphans.push(Entrance { resource: route.resource, key, gateway, called: BTreeSet::new(), fidelity });
            }
        }
        orphans
    }

    /// The TrafficPolicies that restrict nothing because their Gateway is missing, each with the reason.
    pub(crate) fn policies_without_target(&self) -> Vec<(Key, String)> {
        self.traffic_policies.without_target(&self.gateways)
    }

    fn routes_of(&self, gateway: &PlannedGateway, refused: &BTreeMap<String, String>) -> Vec<Entrance> {
        let mut entrances = Vec::new();
        for route in &self.routes {
            let references = route.parent_references();
            let references = references.filter(|(_, parent, _)| parent.is(&GATEWAY) && parent.key == gateway.key());
            let attachments: Vec<_> = references.filter_map(|(position, ..)| route.parents.get(&position)).collect();
            if attachments.is_empty() {
                continue;
            }

            let mut faults = BTreeSet::from_iter(faults_of_all(gateway, refused));
            if gateway.refusal.is_none() {
                faults.extend(attachments.iter().flat_map(|attachment| faults_of_route(route, attachment)));
            }

            let called = attachments.iter().flat_map(|attachment| &attachment.called).chain(&gateway.called);
            entrances.push(Entrance {
                resource: route.resource,
                key: route.object.key(),
                gateway: gateway.key(),
                called: called.cloned().collect(),
                fidelity: Fidelity::of(faults.into_iter().collect(), Vec::new()),
            });
        }
        entrances
    }
}

fn faults_of_route(route: &Route, attachment: &Attachment) -> Vec<String> {
    let reported = [&attachment.refusal, &attachment.unresolved, &attachment.invalid_rule];
    let faults = Vec::from_iter(reported.into_iter().flatten().map(|fault| fault.message.clone()));
    if !faults.is_empty() || !route.is_http() {
        return faults;
    }

    // The Gateway API has no condition for these, because they can be intended.
    match attachment.rule_without_backend {
        Some(position) => vec![format!("rules[{position}] has no backend, so its requests fail")],
        None if route.object.spec.rules.is_empty() => vec!["it has no rules".to_owned()],
        None if !attachment.has_open_rule => {
            let hosts = route.object.spec.hostnames.join(", ");
            let scope = if hosts.is_empty() { String::new() } else { format!(" for {hosts}") };
            vec![format!("the TrafficPolicies of its rules refuse all requests{scope}, which may be intended")]
        }
        None => Vec::new(),
    }
}

fn of_gateway(gateway: &PlannedGateway, refused: &BTreeMap<String, String>) -> Entrance {
    let mut faults = faults_of_all(gateway, refused);
    for listener in &gateway.listeners {
        faults.extend(
            listener.after(refused).fault().map(|fault| format!("listener {}: {}", listener.name, fault.message)),
        );
    }

    Entrance {
        resource: GATEWAY,
        key: gateway.key(),
        gateway: gateway.key(),
        called: gateway.called.clone(),
        fidelity: Fidelity::of(faults, Vec::new()),
    }
}

/// Why a Gateway serves no request.
fn faults_of_all(gateway: &PlannedGateway, refused: &BTreeMap<String, String>) -> Vec<String> {
    let name = source(&GATEWAY, &gateway.object);
    if let Some(fault) = gateway.refusal.as_ref().or(gateway.invalid_policy.as_ref()) {
        return vec![format!("{name}: {}", fault.message)];
    }
    if let Some(why) = refused.get(&name) {
        return vec![format!("{name}: the servers refuse its entries: {why}")];
    }
    if gateway.policy.sources.is_closed() {
        return vec![format!("{name}: a TrafficPolicy refuses all addresses: change its sourceRanges")];
    }
    Vec::new()
}
