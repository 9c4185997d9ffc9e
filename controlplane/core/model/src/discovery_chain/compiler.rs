//! Compiles routers and splitters into nodes of a discovery chain. Finished nodes are kept, so that each one is
//! compiled only once.

use std::collections::BTreeMap;

use weft_names::{PARTITION, namespace, qualified};

use super::{
    ChainError, CompiledChain, CompiledRoute, CompiledSplit, CompiledTarget, Entries, Node, NodeKind, Request,
    STEPS_MAX, Target, graph, protocol,
};
use crate::config_entry::{
    Document, Protocol, Route, RouteDestination, RouteHttpMatch, RouteMatch, ServiceRouter, ServiceSplitter,
};

pub(super) struct Compiler<'a> {
    pub(super) entries: &'a dyn Entries,
    pub(super) request: &'a Request,
    /// The protocol of the first service in the discovery chain. All services of a chain must have the same one.
    protocol: Option<String>,
    /// Whether the discovery chain has a router, or a splitter that divides only requests.
    needs_http: bool,
    /// The number of nested splitters that are being compiled.
    depth: usize,
    pub(super) nodes: BTreeMap<String, Node>,
    pub(super) targets: BTreeMap<String, CompiledTarget>,
    /// The upstream settings that changed the discovery chain. The customization hash is computed from them.
    customized: Vec<String>,
}

impl<'a> Compiler<'a> {
    pub(super) fn new(entries: &'a dyn Entries, request: &'a Request) -> Self {
        Self {
            entries,
            request,
            protocol: None,
            needs_http: false,
            depth: 0,
            nodes: BTreeMap::new(),
            targets: BTreeMap::new(),
            customized: Vec::new(),
        }
    }

    /// Compiles the chain from its first node, which is the service's router, splitter or resolver, whichever exists
    /// first. Then checks and simplifies the graph.
    pub(super) fn compile(mut self) -> Result<CompiledChain, ChainError> {
        let service = self.request.service.clone();
        self.check_protocol(&service)?;
        let start = match self.router(&service)? {
            Some(key) => key,
            None => self.splitter_or_resolver(&self.target_of(&service, ""))?,
        };

        let mut protocol = self.protocol.clone().unwrap_or_default();
        if self.needs_http && !Protocol::parse(&protocol).is_http() {
            return Err(ChainError::NotHttp { chain: service, protocol });
        }
        let wanted = &self.request.overrides.protocol;
        if !wanted.is_empty() && *wanted != protocol {
            self.customized.push(format!("protocol={wanted}"));
            protocol.clone_from(wanted);
        }

        graph::refuse_cycles(&self.nodes, &start)?;
        graph::flatten(&mut self.nodes, &service)?;
        graph::drop_unused(&mut self.nodes, &mut self.targets, &start);

        Ok(CompiledChain {
            default: self.is_default_chain(&start),
            namespace: namespace::split(&service).0.to_owned(),
            service_name: service,
            partition: PARTITION,
            datacenter: self.request.datacenter.clone(),
            customization_hash: hash(&mut self.customized),
            protocol,
            start_node: start,
            nodes: self.nodes,
            targets: self.targets,
        })
    }

    /// Whether the chain is only an implicit resolver for the service itself, so that no entry has shaped it.
    fn is_default_chain(&self, start: &str) -> bool {
        let Some(resolver) = self.nodes.get(start).and_then(|node| node.resolver.as_ref()) else { return false };
        let Some(target) = self.targets.get(&resolver.target) else { return false };
        resolver.default && target.service.as_str() == self.request.service
    }

    /// Reads a part of an entry. A copy of a large entry for each target would take long.
    pub(super) fn read<T: Document, R>(&self, name: &str, part: impl FnOnce(&T) -> R) -> Option<R> {
        T::of(&*self.entries.entry(T::KIND, name)?).map(part)
    }

    fn target_of(&self, service: &str, subset: &str) -> Target {
        Target {
            service: service.into(),
            subset: subset.to_owned(),
            datacenter: self.request.datacenter.clone(),
            ..Target::default()
        }
    }

    /// Checks that the service has the protocol of the discovery chain.
    pub(super) fn check_protocol(&mut self, service: &str) -> Result<(), ChainError> {
        let protocol = protocol(self.entries, service);
        match &self.protocol {
            Some(known) if *known != protocol => Err(ChainError::MixedProtocols {
                chain: self.request.service.clone(),
                service: service.to_owned(),
                found: protocol,
                expected: known.clone(),
            }),
            Some(_) => Ok(()),
            None => {
                self.protocol = Some(protocol);
                Ok(())
            }
        }
    }

    /// Whether the routers and splitters of services apply to the discovery chain. They do not if the upstream
    /// overrides the protocol with one that is not HTTP.
    fn routes_requests(&self) -> bool {
        let wanted = &self.request.overrides.protocol;
        wanted.is_empty() || Protocol::parse(wanted).is_http()
    }

    /// Compiles the router of the service, and returns the key of the router's node in the discovery chain. `None` if
    /// the service has no router.
    fn router(&mut self, service: &str) -> Result<Option<String>, ChainError> {
        let Some(router) = self.read(service, ServiceRouter::clone) else { return Ok(None) };
        if !self.routes_requests() {
            return Ok(None);
        }
        self.needs_http = true;

        let mut node = Node::new(NodeKind::Router, qualified(service));
        for definition in router.routes.into_iter().chain([default_route(service)]) {
            let (destination, subset) = match &definition.destination {
                Some(to) => (non_empty_or(&to.service, service), to.service_subset.as_str()),
                None => (service, ""),
            };

            // A route that names a subset bypasses the splitter.
            let target = self.target_of(destination, subset);
            let next_node =
                if subset.is_empty() { self.splitter_or_resolver(&target)? } else { self.resolver(target)? };

            let mut mirror_nodes = Vec::new();
            for mirror in definition.destination.iter().flat_map(|to| &to.mirror) {
                mirror_nodes.push(self.resolver(self.target_of(&mirror.service, &mirror.service_subset))?);
            }
            node.routes.push(CompiledRoute { definition, next_node, mirror_nodes });
        }
        Ok(Some(self.add_node(node)))
    }

    fn splitter_or_resolver(&mut self, target: &Target) -> Result<String, ChainError> {
        match self.splitter(target.service.as_str())? {
            Some(key) => Ok(key),
            None => self.resolver(target.clone()),
        }
    }

    /// Compiles the splitter of the service, and returns the key of the splitter's node in the discovery chain. `None`
    /// if the service has no splitter.
    fn splitter(&mut self, service: &str) -> Result<Option<String>, ChainError> {
        let mut node = Node::new(NodeKind::Splitter, qualified(service));
        let key = node.key();
        if self.nodes.contains_key(&key) {
            return Ok(Some(key));
        }
        let Some(splitter) = self.read(service, ServiceSplitter::clone) else { return Ok(None) };
        if self.request.overrides.skips_splitters || !(splitter.connections || self.routes_requests()) {
            return Ok(None);
        }
        self.needs_http |= !splitter.connections;
        self.enter_splitter()?;

        // Add the splitter's unfinished node first, so that a cycle ends the recursion. `graph::refuse_cycles` reports
        // it later.
        self.add_node(node.clone());

        node.sticky = splitter.sticky;
        for definition in splitter.splits {
            // A split to another whole service continues with that service's splitter, if it has one.
            let destination = non_empty_or(&definition.service, service).to_owned();
            let is_elsewhere = destination != service && definition.service_subset.is_empty();
            let nested_splitter = if is_elsewhere { self.splitter(&destination)? } else { None };
            let next_node = match nested_splitter {
                Some(key) => key,
                None => self.resolver(self.target_of(&destination, &definition.service_subset))?,
            };
            node.splits.push(CompiledSplit { weight: definition.weight, definition, next_node });
        }

        self.depth -= 1;
        Ok(Some(self.add_node(node)))
    }

    fn enter_splitter(&mut self) -> Result<(), ChainError> {
        self.depth += 1;
        if self.depth <= STEPS_MAX {
            return Ok(());
        }
        Err(ChainError::TooManySplitters { chain: self.request.service.clone() })
    }

    pub(super) fn customize(&mut self, how: String) {
        if !self.customized.contains(&how) {
            self.customized.push(how);
        }
    }

    /// Adds a node to the chain, and returns its key.
    pub(super) fn add_node(&mut self, node: Node) -> String {
        let key = node.key();
        self.nodes.insert(key.clone(), node);
        key
    }
}

fn non_empty_or<'a>(named: &'a str, own: &'a str) -> &'a str {
    if named.is_empty() { own } else { named }
}

/// The last route of every service router, which sends all other requests to the router's own service.
fn default_route(service: &str) -> Route {
    let http = RouteHttpMatch { path_prefix: "/".to_owned(), ..RouteHttpMatch::default() };
    Route {
        criteria: Some(RouteMatch { http: Some(http) }),
        destination: Some(RouteDestination {
            service: service.to_owned(),
            namespace: namespace::split(service).0.to_owned(),
            partition: PARTITION.to_owned(),
            ..RouteDestination::default()
        }),
        ..Route::default()
    }
}

/// A hash of the upstream settings that changed the discovery chain; empty if none did.
fn hash(customized: &mut [String]) -> String {
    customized.sort();
    if customized.is_empty() { String::new() } else { digest(&customized.join(";")) }
}

/// A hash of settings as eight hexadecimal digits (FNV-1a), the same on every server and in every version.
#[must_use]
pub fn digest(settings: &str) -> String {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    format!("{:08x}", settings.bytes().fold(0x811c_9dc5, step))
}
