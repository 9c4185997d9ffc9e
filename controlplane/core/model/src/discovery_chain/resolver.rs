//! Compiles resolvers into nodes of a discovery chain: redirects, subsets, failover, and services outside the mesh.

use std::sync::Arc;

use weft_names::PARTITION;

use super::compiler::Compiler;
use super::target::Change;
use super::{
    CONNECT_TIMEOUT, ChainError, CompiledResolver, CompiledTarget, Failover, Node, NodeKind, STEPS_MAX, Target,
};
use crate::catalog::MeshGateway;
use crate::config_entry::{
    ConfigEntry, Kind, LocalityMode, PROXY_DEFAULTS_NAME, ProxyDefaults, ResolverFailover, ResolverTarget,
    ServiceDefaults, ServiceResolver,
};
use crate::time::{GoDuration, Timeout};

impl Compiler<'_> {
    /// Compiles the resolver node of a target, after following redirects. Returns the node's key.
    pub(super) fn resolver(&mut self, target: Target) -> Result<String, ChainError> {
        let (target, entry) = self.resolve(target)?;
        let resolver: Option<&ServiceResolver> = entry.as_ref().and_then(|entry| entry.document());
        let key = format!("resolver:{}", target.id());
        if self.nodes.contains_key(&key) {
            return Ok(key);
        }

        let compiled_target = self.compiled_target(&target, resolver)?;
        let mut compiled = CompiledResolver {
            connect_timeout: compiled_target.connect_timeout,
            default: resolver.is_none(),
            request_timeout: Timeout::default(),
            target: compiled_target.id.clone(),
            failover: None,
        };
        self.targets.insert(compiled_target.id.clone(), compiled_target);

        let mut node = Node::new(NodeKind::Resolver, target.id());
        node.is_local_first = match resolver.and_then(|resolver| resolver.prioritize_by_locality.as_ref()) {
            Some(locality) => locality.mode == LocalityMode::Failover,
            None => self.read(PROXY_DEFAULTS_NAME, ProxyDefaults::is_local_first) == Some(true),
        };

        if let Some(resolver) = resolver {
            node.load_balancer.clone_from(&resolver.load_balancer);
            compiled.request_timeout = resolver.request_timeout;

            // The failover policy of the subset overrides the one for all subsets.
            if let Some(policy) = resolver.failover.get(&target.subset).or_else(|| resolver.failover.get("*")) {
                let targets = self.failover(&target, policy)?;
                if !targets.is_empty() {
                    compiled.failover = Some(Failover { targets });
                }
            }
        }

        node.resolver = Some(compiled);
        Ok(self.add_node(node))
    }

    /// Follows redirects and default subsets. Returns the final target with its `service-resolver`.
    fn resolve(&mut self, from: Target) -> Result<(Target, Option<Arc<ConfigEntry>>), ChainError> {
        let (target, resolver) = self.follow_redirects(Target { is_escaped: false, ..from })?;
        Ok((target.named_in(self.entries), resolver))
    }

    /// Follows redirects and default subsets until the target no longer changes. Apply refuses entries with the errors
    /// that this finds, so all versions of weft must find the same ones.
    fn follow_redirects(&mut self, from: Target) -> Result<(Target, Option<Arc<ConfigEntry>>), ChainError> {
        let mut target = from;
        let mut visited: Vec<String> = Vec::new();
        loop {
            // This cluster's entries do not apply to the services of a peer.
            if !target.peer.is_empty() {
                return Ok((target, None));
            }
            self.check_protocol(target.service.as_str())?;

            let id = target.id();
            let is_cycle = visited.contains(&id);
            visited.push(id);
            if is_cycle {
                return Err(ChainError::CircularRedirect { targets: visited });
            }
            if visited.len() > STEPS_MAX {
                return Err(ChainError::TooManyRedirects { chain: self.request.service.clone() });
            }

            let entry = self.entries.entry(Kind::ServiceResolver, target.service.as_str());
            let Some(resolver) = entry.as_ref().and_then(|entry| entry.document::<ServiceResolver>()) else {
                return if target.subset.is_empty() { Ok((target, None)) } else { Err(no_subset(&target)) };
            };
            let redirect = resolver.redirect.as_ref().map(|to| Change {
                service: &to.service,
                subset: &to.service_subset,
                datacenter: &to.datacenter,
                peer: &to.peer,
            });
            let redirected = redirect.map(|redirect| target.changed(redirect)).filter(|to| *to != target);

            if let Some(to) = redirected {
                self.refuse_external(&target, resolver)?;
                target = to;
            } else if target.subset.is_empty() && !resolver.default_subset.is_empty() {
                target.subset.clone_from(&resolver.default_subset);
            } else if !target.subset.is_empty() && !resolver.subsets.contains_key(&target.subset) {
                return Err(no_subset(&target));
            } else {
                return Ok((target, entry));
            }
        }
    }

    /// Completes a target with its connect timeout, server name, subset filter and mesh gateway mode.
    fn compiled_target(
        &mut self,
        target: &Target,
        resolver: Option<&ServiceResolver>,
    ) -> Result<CompiledTarget, ChainError> {
        // The upstream's timeout overrides the resolver's.
        let written = resolver.map(|resolver| resolver.connect_timeout).filter(|timeout| !timeout.is_zero());
        let mut connect_timeout = written.unwrap_or(CONNECT_TIMEOUT);
        if let Some(wanted) = self.request.overrides.connect_timeout.map(GoDuration)
            && wanted != connect_timeout
        {
            connect_timeout = wanted;
            self.customize(format!("connect_timeout={}", wanted.0.as_nanos()));
        }

        let name = target.sni(&self.request.trust_domain);
        let external_sni = self.external_sni(target.service.as_str());
        if let Some(resolver) = resolver {
            self.refuse_external(target, resolver)?;
        }

        Ok(CompiledTarget {
            id: target.id(),
            service: target.service.clone(),
            service_subset: target.subset.clone(),
            namespace: target.service.namespace().to_owned(),
            partition: PARTITION,
            datacenter: if target.peer.is_empty() { target.datacenter.clone() } else { "".into() },
            peer: target.peer.clone(),
            mesh_gateway: self.mesh_gateway(target),
            subset: resolver.and_then(|resolver| resolver.subsets.get(&target.subset).cloned()).unwrap_or_default(),
            connect_timeout,
            external: external_sni.is_some(),
            sni: external_sni.unwrap_or_else(|| name.clone()),
            name,
            is_escaped: target.is_escaped,
        })
    }

    /// The mesh gateway mode for a discovery chain's target, which is set only for other datacenters and peers.
    fn mesh_gateway(&mut self, target: &Target) -> MeshGateway {
        let caller_datacenter = self.request.overrides.caller_datacenter.as_ref().unwrap_or(&self.request.datacenter);
        if target.datacenter == *caller_datacenter && target.peer.is_empty() {
            return MeshGateway::default();
        }

        // The upstream overrides the target's `service-defaults`, which override `proxy-defaults`.
        let of_service = self.read(target.service.as_str(), |entry: &ServiceDefaults| entry.mesh_gateway.clone());
        let mut gateway = of_service.unwrap_or_default();
        if gateway.mode.is_empty() {
            let of_mesh = self.read(PROXY_DEFAULTS_NAME, |entry: &ProxyDefaults| entry.mesh_gateway.clone());
            gateway = of_mesh.unwrap_or_default();
        }

        let wanted = &self.request.overrides.mesh_gateway_mode;
        if !wanted.is_empty() && *wanted != gateway.mode {
            gateway.mode.clone_from(wanted);
            self.customize(format!("mesh_gateway={wanted}"));
        }
        gateway
    }

    fn external_sni(&self, service: &str) -> Option<String> {
        self.read(service, |defaults: &ServiceDefaults| defaults.external_sni.clone()).filter(|sni| !sni.is_empty())
    }

    /// Refuses redirects, subsets and failover for services with `ExternalSNI`, as Consul does.
    fn refuse_external(&self, target: &Target, resolver: &ServiceResolver) -> Result<(), ChainError> {
        let feature = match resolver {
            ServiceResolver { redirect: Some(_), .. } => "redirects",
            ServiceResolver { subsets, .. } if !subsets.is_empty() => "subsets",
            ServiceResolver { failover, .. } if !failover.is_empty() => "failover",
            ServiceResolver { .. } => return Ok(()),
        };
        match self.external_sni(target.service.as_str()) {
            None => Ok(()),
            Some(_) => Err(ChainError::ExternalService { service: target.service.as_str().to_owned(), feature }),
        }
    }

    /// Compiles the failover targets and returns their ids. The failover settings of these targets themselves do not
    /// apply.
    fn failover(&mut self, target: &Target, policy: &ResolverFailover) -> Result<Vec<String>, ChainError> {
        let base = Change { service: &policy.service, subset: &policy.service_subset, ..Change::default() };
        let changes: Vec<Change<'_>> = if !policy.targets.is_empty() {
            policy.targets.iter().map(named).collect()
        } else if policy.datacenters.is_empty() {
            vec![base]
        } else {
            policy.datacenters.iter().map(|datacenter| Change { datacenter, ..base }).collect()
        };

        let mut ids = Vec::new();
        for change in changes {
            let other = target.changed(change);
            if other == *target {
                continue;
            }
            let (other, entry) = self.resolve(other)?;
            let compiled = self.compiled_target(&other, entry.as_ref().and_then(|entry| entry.document()))?;
            ids.push(compiled.id.clone());
            self.targets.insert(compiled.id.clone(), compiled);
        }
        Ok(ids)
    }
}

fn named(target: &ResolverTarget) -> Change<'_> {
    Change {
        service: &target.service,
        subset: &target.service_subset,
        datacenter: &target.datacenter,
        peer: &target.peer,
    }
}

fn no_subset(target: &Target) -> ChainError {
    ChainError::UnknownSubset { service: target.service.as_str().to_owned(), subset: target.subset.clone() }
}
