//! A model of an xDS client such as Envoy. It subscribes to all clusters and listeners and to the resources that they
//! refer to, warms clusters, acknowledges them only when they are warm, and rejects invalid resources.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use weft_xds::session::{Change, ErrorDetail, Protocol, Request, Response};
use weft_xds::set::{Name, PerType, Ref, Resource, ResourceType};

use crate::support::show;

use ResourceType::{Cluster, ClusterLoadAssignment, Listener, RouteConfiguration};

const TYPES: [ResourceType; 4] = [Cluster, ClusterLoadAssignment, Listener, RouteConfiguration];

/// How the model client rejects an xDS response with invalid resources.
#[derive(Debug, Clone, Copy)]
pub struct NackBehavior {
    /// Whether the error message names the invalid resources.
    pub names_invalid: bool,
    /// Whether the client applies the valid resources of a rejected response, as Envoy does.
    pub keeps_valid: bool,
}

impl NackBehavior {
    /// Whether the model client rejects responses like Envoy. Only then does the server know the client's resources
    /// after a NACK.
    pub fn is_like_envoy(self) -> bool {
        self.names_invalid && self.keeps_valid
    }
}

#[derive(Debug)]
pub struct Client {
    protocol: Protocol,
    nack_behavior: NackBehavior,
    held: PerType<BTreeMap<Name, Arc<Resource>>>,
    asked: PerType<BTreeSet<Name>>,
    started: PerType<bool>,
    version: PerType<String>,
    nonce: PerType<String>,
    /// Names of resources that the server may send even if they are unchanged.
    expected: PerType<BTreeSet<Name>>,
    /// Names of resources that a rejected response contained or removed. The server cannot know whether and in which
    /// version the client has them until the client accepts a response with them or reports them on a new stream. The
    /// server may therefore send them again unchanged, and then also the resources that a new version of them has to
    /// wait for.
    uncertain: PerType<BTreeSet<Name>>,
    warming: BTreeSet<Name>,
    late_acknowledgement: Option<Request>,
    pub outbox: VecDeque<Request>,
}

impl Client {
    pub fn new(protocol: Protocol, nack_behavior: NackBehavior) -> Self {
        let mut client = Self {
            protocol,
            nack_behavior,
            held: PerType::default(),
            asked: PerType::default(),
            started: PerType::default(),
            version: PerType::default(),
            nonce: PerType::default(),
            expected: PerType::default(),
            uncertain: PerType::default(),
            warming: BTreeSet::new(),
            late_acknowledgement: None,
            outbox: VecDeque::new(),
        };
        client.connect();
        client
    }

    pub fn held(&self, of: ResourceType) -> &BTreeMap<Name, Arc<Resource>> {
        &self.held[of]
    }

    pub fn asked(&self, of: ResourceType) -> &BTreeSet<Name> {
        &self.asked[of]
    }

    /// Whether the server cannot know if the client has this resource, because a rejected response contained it.
    pub fn is_uncertain(&self, of: ResourceType, name: &Name) -> bool {
        self.uncertain[of].contains(name)
    }

    pub fn is_warming(&self) -> bool {
        !self.warming.is_empty()
    }

    /// Opens a new ADS stream: the client requests all its subscriptions at once, and reports the resources that it
    /// has.
    pub fn connect(&mut self) {
        self.outbox.clear();
        self.nonce = PerType::default();
        self.started = PerType::default();
        self.expected = PerType::default();
        self.uncertain = PerType::default();
        // Envoy ends the warming of a cluster after a timeout, with the endpoints that it has.
        self.warming.clear();
        self.late_acknowledgement = None;
        for of in TYPES {
            if of.kind().wildcard || !self.asked[of].is_empty() {
                self.ask(of, self.asked[of].clone(), BTreeSet::new());
            }
        }
    }

    pub fn receive(&mut self, response: Response) {
        let of = response.of;
        assert!(response.nonce != self.nonce[of], "a nonce was used twice: {response:?}");
        self.nonce[of] = response.nonce.clone();
        if self.protocol == Protocol::Delta {
            self.assert_not_redundant(&response);
        }
        let bad = |resource: &&Arc<Resource>| show(resource).ends_with("=bad");
        let invalid: Vec<_> = response.resources.iter().filter(bad).cloned().collect();
        let before = self.held[of].clone();
        if invalid.is_empty() || self.nack_behavior.keeps_valid {
            self.apply(&response, &invalid);
        }
        if !invalid.is_empty() {
            let put = response.resources.iter().map(|r| r.name());
            let names: Vec<_> = put.chain(&response.removed).cloned().collect();
            self.expected[of].extend(names.iter().cloned());
            self.uncertain[of].extend(names);
            response.resources.iter().for_each(|r| self.expect_children(r));
            if self.held[of] != before {
                // The client now has resources of several versions. Envoy still reports the last accepted version, and
                // a server that does not know this client must rely on it.
                self.version[of].clear();
            }
        } else {
            self.version[of] = response.version.to_string();
        }
        self.update_children(of);
        let acknowledgement = self.acknowledgement(of, &response.nonce, &invalid);
        if of == Cluster && self.is_warming() {
            self.late_acknowledgement = Some(acknowledgement)
        } else {
            self.outbox.push_back(acknowledgement)
        }
        self.release_acknowledgement();
    }

    /// Ends the warming of clusters without the missing endpoints.
    pub fn end_warming(&mut self) {
        self.warming.clear();
        self.release_acknowledgement();
    }

    fn release_acknowledgement(&mut self) {
        if self.warming.is_empty() {
            self.outbox.extend(self.late_acknowledgement.take());
        }
    }

    fn apply(&mut self, response: &Response, invalid: &[Arc<Resource>]) {
        let of = response.of;
        let is_bad = |name: &Name| invalid.iter().any(|bad| bad.name() == name);
        if self.protocol == Protocol::Sotw && of.kind().wildcard {
            let named = |name: &Name| response.resources.iter().any(|r| r.name() == name);
            self.held[of].retain(|name, _| named(name));
        }
        let asked = &self.asked[of];
        let wanted = |name: &Name| of.kind().wildcard || asked.contains(name);
        let good = response.resources.iter().filter(|r| !is_bad(r.name()));
        let good: Vec<_> = good.filter(|r| wanted(r.name())).cloned().collect();
        for resource in &good {
            let name = resource.name().clone();
            let old = self.held[of].insert(name.clone(), resource.clone());
            let changed = old.is_none_or(|old| old != *resource);
            if self.uncertain[of].remove(&name) || changed {
                self.expect_children(resource);
            }
            if changed && children(resource).any(|child| child.of == ClusterLoadAssignment) {
                self.warming.insert(name.clone());
            }
            if of == ClusterLoadAssignment {
                self.warm(&name);
            }
        }
        for name in &response.removed {
            self.held[of].remove(name);
            self.uncertain[of].remove(name);
            if of == ClusterLoadAssignment {
                self.warm(name);
            }
        }
        let held = &self.held[Cluster];
        self.warming.retain(|name| held.contains_key(name));
    }

    fn expect_children(&mut self, parent: &Resource) {
        for child in children(parent) {
            self.expected[child.of].insert(child.name.clone());
        }
    }

    /// Records that the endpoints of a cluster were received. In this model they have the name of their cluster.
    fn warm(&mut self, endpoints: &Name) {
        self.warming.remove(endpoints);
    }

    fn update_children(&mut self, parent: ResourceType) {
        let Some(of) = TYPES.into_iter().find(|of| of.kind().parent == Some(parent)) else {
            return;
        };
        let parents = self.held[parent].values();
        let pointers = parents.flat_map(|resource| resource.refs());
        let wanted: BTreeSet<Name> =
            pointers.filter(|pointer| pointer.of == of).map(|pointer| pointer.name.clone()).collect();
        let added: BTreeSet<Name> = wanted.difference(&self.asked[of]).cloned().collect();
        let dropped: BTreeSet<Name> = self.asked[of].difference(&wanted).cloned().collect();
        self.asked[of] = wanted;
        self.held[of].retain(|name, _| !dropped.contains(name));
        if !added.is_empty() || !dropped.is_empty() {
            self.ask(of, added, dropped);
        }
    }

    fn ask(&mut self, of: ResourceType, added: BTreeSet<Name>, dropped: BTreeSet<Name>) {
        let first = !std::mem::replace(&mut self.started[of], true);
        self.expected[of].extend(added.iter().cloned());
        let strings = |names: &BTreeSet<Name>| names.iter().map(|n| n.to_string()).collect();
        let change = match self.protocol {
            Protocol::Delta => Change::Delta {
                subscribe: strings(&added),
                unsubscribe: strings(&dropped),
                initial: if first { self.versions(of) } else { HashMap::new() },
            },
            Protocol::Sotw => Change::Sotw { names: strings(&self.asked[of]), version: self.version[of].clone() },
        };
        let nonce = match self.protocol {
            Protocol::Delta => String::new(),
            Protocol::Sotw => self.nonce[of].clone(),
        };
        self.outbox.push_back(Request { of, nonce, error_detail: None, change });
    }

    fn versions(&self, of: ResourceType) -> HashMap<String, String> {
        let held = self.held[of].iter();
        held.map(|(name, resource)| (name.to_string(), resource.version().to_string())).collect()
    }

    fn acknowledgement(&self, of: ResourceType, nonce: &str, invalid: &[Arc<Resource>]) -> Request {
        let names: Vec<_> = invalid.iter().map(|r| r.name().to_string()).collect();
        let message = if self.nack_behavior.names_invalid {
            format!("Error adding/updating {}: odd", names.join(", "))
        } else {
            "odd".to_owned()
        };
        Request {
            of,
            nonce: nonce.to_owned(),
            error_detail: (!invalid.is_empty()).then_some(ErrorDetail { code: 13, message }),
            change: match self.protocol {
                Protocol::Delta => Change::Delta { subscribe: vec![], unsubscribe: vec![], initial: HashMap::new() },
                Protocol::Sotw => Change::Sotw {
                    names: self.asked[of].iter().map(|n| n.to_string()).collect(),
                    version: self.version[of].clone(),
                },
            },
        }
    }

    /// Panics if the server sends a resource that is unchanged, was not requested, and does not follow a changed
    /// parent.
    fn assert_not_redundant(&mut self, response: &Response) {
        let of = response.of;
        for resource in &response.resources {
            let asked = self.expected[of].remove(resource.name());
            let new = self.held[of].get(resource.name()) != Some(resource);
            assert!(asked || new, "the client already has {resource:?}");
        }
        for name in &response.removed {
            let asked = self.expected[of].remove(name);
            let unsure = !self.nack_behavior.is_like_envoy();
            let held = self.held[of].contains_key(name);
            assert!(asked || held || unsure, "unnecessary removal of {of:?} {name}");
        }
    }

    /// Panics if a listener or route refers to a cluster that the client does not have.
    pub fn assert_references_exist(&self) {
        for of in [Listener, RouteConfiguration] {
            for resource in self.held[of].values() {
                let pointers = resource.refs().iter().filter(|pointer| pointer.of == Cluster);
                for pointer in pointers {
                    assert!(
                        self.held[Cluster].contains_key(&pointer.name),
                        "{resource:?} refers to the cluster {}, but the client has only {:?}",
                        pointer.name,
                        self.held[Cluster].keys()
                    );
                }
            }
        }
    }
}

/// The references of a cluster or listener to resources that must be sent after a new version of it.
fn children(parent: &Resource) -> impl Iterator<Item = &Ref> {
    parent.refs().iter().filter(|child| child.of.kind().parent == Some(parent.resource_type()))
}
