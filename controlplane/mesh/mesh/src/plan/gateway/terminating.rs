//! The plan of a terminating gateway: the inbound side of a sidecar once for each linked service, with that service's
//! leaf and intentions. The server name of a connection selects the service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::config_entry::{Kind, LinkedService, Protocol, ServiceResolver, TerminatingGateway};
use weft_model::discovery_chain::Target;
use weft_model::peering::RoutedTarget;
use weft_names::outside::Rules;
use weft_state::StateView;

use super::{
    DnsDiscovery, Gateway, GatewayPart, GatewaySecret, LeafRequest, LinkedCluster, Origination, SecretSource,
    TerminatingListener,
};
use crate::address::Bind;
use crate::defaults::Defaults;
use crate::gateway::hosts;
use crate::opaque::Opaque;
use crate::plan::inbound::{self, CONNECT_TIMEOUT_MS, Linked};
use crate::plan::{
    ClusterId, Inbound, ListenerForm, Part, Passthrough, Plan, Tokens, Tracing, TrustBundle, filters, telemetry,
};
use crate::routing::{Action, Balance, HashPolicy, Hashed};
use crate::{Mesh, Notice, destinations, outside, peers};

/// The plan of a terminating gateway while it is built.
struct Planner<'a> {
    plan: &'a mut Plan,
    mesh: &'a Mesh,
    view: &'a StateView<'a>,
    gateway: &'a Gateway<'a>,
    trust_domain: &'a str,
    chains: Vec<Arc<Inbound>>,
    /// The server names of `chains`.
    server_names: BTreeSet<String>,
    names_for_peers: BTreeMap<RoutedTarget, Vec<String>>,
    tokens: Tokens,
    tracing: Option<Tracing>,
    dns: DnsDiscovery,
}

/// Adds the listeners and clusters of a terminating gateway to its plan. `withheld` names the linked services whose
/// leaf certificates the gateway does not get; they have no filter chains or clusters.
pub(super) fn add(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    gateway: &Gateway<'_>,
    withheld: &BTreeSet<ServiceName>,
) {
    let entry = gateway.entry::<TerminatingGateway>(plan, mesh, view);
    let mut binds = Vec::new();
    for address in &gateway.addresses {
        match address.bind() {
            Ok(bind) => binds.push((address.listener_name(), bind)),
            Err(why) => plan.notice(&gateway.about, why),
        }
    }
    plan.of_entries.extend(crate::no_effect::stored_proxy_defaults(view));

    let trust = mesh.trust(view);
    let Some(trust) = &trust.value else { return };
    let Some((_, first_bind)) = binds.first() else { return };
    let tracing = telemetry::add_tracing(plan, &Opaque::new(&gateway.about, [&gateway.config]));
    let mut planner = Planner {
        dns: gateway.dns_discovery(plan, view),
        plan,
        mesh,
        view,
        gateway,
        trust_domain: &trust.domain,
        chains: Vec::new(),
        server_names: BTreeSet::new(),
        names_for_peers: names_for_peers(mesh, view, &trust.domain),
        tokens: Tokens::default(),
        tracing,
    };

    // A withheld service gets no filter chains, but its leaf certificate is still requested.
    for (service, linked) in view.linked_services(&entry) {
        let added = planner.check(&service, linked).and_then(|()| {
            planner.plan.leaves.insert(LeafRequest::Linked(service.clone()));
            if withheld.contains(&service) { Ok(()) } else { planner.add_service(&service, linked, first_bind) }
        });
        if let Err(why) = added {
            planner.plan.notice(planner.about(&service), format!("{why}; the gateway refuses calls to the service"));
        }
    }

    // The services share one set of JWT providers, and all addresses get the same filter chains.
    let Planner { chains, mut tokens, .. } = planner;
    if !tokens.0.is_empty() {
        tokens.0.sort();
        tokens.0.dedup();
        plan.parts.insert(Part::Tokens(Arc::new(tokens.for_form(gateway.form))));
    }
    for (name, bind) in binds {
        plan.add_gateway_part(GatewayPart::Terminating(TerminatingListener {
            name,
            bind,
            chains: chains.clone(),
            form: gateway.form,
        }));
    }
}

/// The server names by which peers call the targets of this datacenter.
fn names_for_peers(mesh: &Mesh, view: &StateView<'_>, trust_domain: &str) -> BTreeMap<RoutedTarget, Vec<String>> {
    let local = &mesh.scope().datacenter;
    let mut names = BTreeMap::<_, Vec<_>>::new();
    for (peer, _) in view.peers().iter().filter(|(_, peer)| peer.trust_domain != trust_domain) {
        for called in peers::served_targets(view, local, peer) {
            let target = RoutedTarget::of(&peers::local_target(view, local, &called, ""));
            names.entry(target).or_default().push(peers::server_name(&called, "", peer, trust_domain));
        }
    }
    names
}

impl Planner<'_> {
    fn about(&self, service: &ServiceName) -> String {
        format!("service {service} of {}", self.gateway.service.id)
    }

    /// Plans what all filter chains of a service have in common, and returns it with the limit of the connections to
    /// the service. Fails if the gateway cannot protect the service as its config entries demand.
    fn inbound(&mut self, service: &ServiceName, bind: &Bind, about: &str) -> Result<(Inbound, Option<u32>), String> {
        let (inbound, max_connections) =
            inbound::of_linked(self.view, service, bind.clone(), about, &mut self.plan.notices)?;
        let Gateway { service: gateway, filters, form, .. } = self.gateway;
        let filters = filters::of_linked(self.plan, self.mesh, self.view, gateway, filters, service, *form);
        filters.check(inbound.protocol)?;

        let tokens = Tokens::of(self.view, service, &mut self.plan.of_entries);
        let has_tokens = inbound.protocol.is_http() && !tokens.0.is_empty();
        self.tokens.0.extend(tokens.0);

        let service_header_limit =
            self.view.service_defaults(service.as_str()).and_then(|defaults| defaults.max_request_headers_kb);
        let inbound = Inbound {
            form: self.gateway.form,
            // The Raft index of the last event that must close the service's open connections.
            cut: inbound::last_cut(self.view, service, self.gateway.form),
            tracing: self.tracing.clone(),
            has_tokens,
            has_separate_callers: self.gateway.form.separates_callers(inbound.protocol),
            limits: inbound.limits.with_lowest([service_header_limit, self.gateway.limits.request_headers_kb]),
            connection_filters: filters.of_connections(inbound.protocol),
            extensions: filters.http,
            logs: filters.logs,
            is_adaptive: self.gateway.is_adaptive(self.view),
            ..inbound
        };
        Ok((inbound, max_connections))
    }

    /// Adds a filter chain and a cluster for each target of a linked service. A target whose server name is taken is
    /// left out with a notice.
    fn add_service(&mut self, service: &ServiceName, linked: &LinkedService, bind: &Bind) -> Result<(), String> {
        let about = self.about(service);
        let (inbound, max_connections) = self.inbound(service, bind, &about)?;

        let config = Opaque::new(&self.gateway.about, [&self.gateway.config]);
        let (resolver_timeout_ms, balance, mut hash) = self.balancing(service);
        HashPolicy::fall_back(&mut hash, Hashed::Connection);
        let gateway_timeout_ms = config.number("connect_timeout_ms", &mut self.plan.notices).filter(|ms| *ms > 0);
        let tls = self.origination(service, linked);

        for target in self.targets(service) {
            let server_name = target.sni(self.trust_domain);
            if !self.server_names.insert(weft_names::server_name::for_tls(&server_name.to_ascii_lowercase())) {
                self.plan.notice(&about, format!("another service or subset has the server name {server_name}"));
                continue;
            }

            // The pseudo-subset `RANGES` stands for the wildcards and networks of a `Destination`. Without rules in
            // `outside`, its connections are closed.
            let has_ranges = target.subset == destinations::RANGES;
            let outside = if has_ranges { self.ranges(service, linked, inbound.protocol) } else { None };
            let id = ClusterId::plain(target);
            let rewrites_host = !linked.disable_auto_host_rewrite;
            let linked = Linked {
                cluster: id.name(self.trust_domain),
                server_name,
                is_for_peer: false,
                rewrites_host,
                hash: hash.clone(),
                outside,
            };
            let chain = Arc::new(Inbound { linked: Some(linked), ..inbound.clone() });

            // Repeat the chain for each server name by which a cluster peer calls the target.
            self.add_peers(&id.target, &chain);
            if chain.protocol.is_http() {
                self.plan.add_gateway_part(GatewayPart::LinkedRoutes(Arc::clone(&chain)));
            }

            self.plan.add_gateway_part(GatewayPart::LinkedCluster(Box::new(LinkedCluster {
                id,
                protocol: chain.protocol,
                connect_timeout_ms: gateway_timeout_ms.unwrap_or(resolver_timeout_ms),
                balance,
                max_connections,
                keeps_header_case: chain.keeps_header_case,
                tls: tls.clone(),
                dns: self.dns,
                resilience: chain.is_adaptive.then(|| crate::plan::resilience::of_linked(&chain.service, balance)),
            })));
            self.chains.push(chain);
        }
        Ok(())
    }

    /// The rules for the wildcards and networks of a service's `Destination`; `None`: their connections are closed.
    fn ranges(&mut self, service: &ServiceName, linked: &LinkedService, protocol: Protocol) -> Option<Arc<Rules>> {
        let obstacle = if protocol.is_http() {
            "its wildcards and networks need the protocol tcp"
        } else if !linked.ca_file.is_empty() {
            "the gateway cannot begin TLS for a wildcard or a network"
        } else if self.gateway.form == ListenerForm::BuiltInProxy {
            self.plan.parts.insert(Part::Passthrough(Passthrough::Anywhere));
            return Some(Arc::new(outside::of_gateway(&self.mesh.outside(self.view).value, service)));
        } else if self.gateway.form.is_surely_envoy() {
            "only the built-in proxy connects to wildcards and networks"
        } else {
            return None;
        };
        self.plan.notice(self.about(service), format!("{obstacle}; the gateway refuses these calls"));
        None
    }

    /// Repeats the filter chain of a target for each server name by which a peer calls it.
    fn add_peers(&mut self, target: &Target, chain: &Inbound) {
        let key = RoutedTarget::of(target);
        for server_name in self.names_for_peers.remove(&key).unwrap_or_default() {
            if self.server_names.insert(weft_names::server_name::for_tls(&server_name.to_ascii_lowercase())) {
                let linked = chain.linked.clone().map(|linked| Linked { server_name, is_for_peer: true, ..linked });
                self.chains.push(Arc::new(Inbound { linked, ..chain.clone() }));
                self.plan.parts.insert(Part::TrustBundle(TrustBundle::LinkedCallers(key.service.clone())));
            }
        }
    }

    /// Checks the names that TLS handshakes for the service carry.
    fn check(&mut self, service: &ServiceName, linked: &LinkedService) -> Result<(), String> {
        if !hosts::is_name(service.local()) {
            return Err("the name is not valid in a TLS server name".to_owned());
        }
        if !linked.ca_file.is_empty() && (linked.sni.len() > 255 || linked.sni.contains(char::is_control)) {
            return Err(format!("SNI {:?} is not a host name", linked.sni));
        }
        if linked.ca_file.is_empty() && !linked.sni.is_empty() {
            let reason = "SNI has no effect: without CAFile, the gateway calls the service without TLS";
            self.plan.of_entries.push(Notice::new(self.about(service), reason));
        }
        Ok(())
    }

    /// The service, each of its subsets, and each address of its `Destination`.
    fn targets(&self, service: &ServiceName) -> Vec<Target> {
        let entry = self.view.config_entry(Kind::ServiceResolver, service.as_str());
        let resolver = entry.as_ref().and_then(|entry| entry.value.document::<ServiceResolver>());

        // The empty subset is the whole service.
        let mut subsets = vec![String::new()];
        if let Some(resolver) = resolver {
            subsets.extend(resolver.subsets.keys().cloned());
        }
        let outside = self.view.service_defaults(service.as_str()).and_then(|defaults| defaults.destination);
        if let Some(destination) = outside.as_deref() {
            for (.., subset) in destinations::subsets(destination) {
                subsets.push(subset);
            }
            if destination.has_ranges() {
                subsets.push(destinations::RANGES.to_owned());
            }
        }

        let whole_service =
            Target { service: service.clone(), datacenter: self.mesh.scope().datacenter.clone(), ..Target::default() };
        subsets.into_iter().map(|subset| Target { subset, ..whole_service.clone() }.named_in(self.view)).collect()
    }

    /// The connect timeout and the load balancer of the service's resolver, because the gateway chooses the instance.
    fn balancing(&self, service: &ServiceName) -> (u64, Balance, Vec<HashPolicy>) {
        let chain = self.mesh.chain(self.view, service);
        let routing = chain.value.resolved.as_deref().ok();
        let service_target =
            routing.and_then(|routing| routing.targets.iter().find(|(target, _)| target.service == *service));
        let Some((_, destination)) = service_target else {
            return (CONNECT_TIMEOUT_MS, Balance::of(None, Defaults::of(self.view)), Vec::new());
        };

        let hash = match routing.and_then(|routing| routing.routes.last()).map(|route| &route.action) {
            Some(Action::Forward(forward)) => forward.hash.clone(),
            Some(Action::Redirect(_) | Action::Respond(_)) | None => Vec::new(),
        };
        (destination.policy.connect_timeout_ms, destination.policy.balance, hash)
    }

    /// Adds the secrets for TLS to the service. As secrets, files that the gateway cannot read affect only this service.
    fn origination(&mut self, service: &ServiceName, linked: &LinkedService) -> Option<Origination> {
        if linked.ca_file.is_empty() {
            return None;
        }
        let mut add = |prefix: &str, source| {
            let name = format!("{prefix}:{service}");
            self.plan.add_gateway_part(GatewayPart::Secret(GatewaySecret { name: name.clone(), source }));
            name
        };
        let roots = add("ca-file", SecretSource::CaFile(linked.ca_file.clone()));
        let files = SecretSource::Files { certificate: linked.cert_file.clone(), key: linked.key_file.clone() };
        let certificate = (!linked.cert_file.is_empty()).then(|| add("cert-file", files));
        let accepts_any_name = linked.sni.is_empty() && Defaults::of(self.view).are_consuls();
        Some(Origination { roots, certificate, server_name: linked.sni.clone(), accepts_any_name })
    }
}
