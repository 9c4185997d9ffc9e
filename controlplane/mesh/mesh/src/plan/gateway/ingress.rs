//! The plan of an ingress gateway: a listener for each port of its `ingress-gateway` entry.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use weft_model::ServiceName;
use weft_model::config_entry::{
    GatewaySds, GatewayTls, IngressGateway, IngressLimits, IngressListener, IngressService, SourceRule, TlsDirection,
};
use weft_model::names::{ALL, namespace};
use weft_state::StateView;

use super::edge::{self, Edge};
use super::ingress_names::DnsNames;
use super::{EdgeChain, EdgeTls, EdgeTraffic, Gateway, RouteGroup, SecretRef, VirtualHost};
use crate::Mesh;
use crate::defaults::Defaults;
use crate::gateway::{check_protocol, hosts};
use crate::plan::Plan;
use crate::routing::http_route::header_edits;
use crate::routing::{Criteria, Route};

/// The header in which the response to a request for an unknown host lists the known ones.
const HOSTS_HEADER: &str = "x-weft-hosts";
/// The most hosts in that header.
const HOSTS_SHOWN: usize = 16;

/// A listener of the config entry while it is planned.
struct Listener<'a> {
    entry: &'a IngressGateway,
    spec: &'a IngressListener,
    names: &'a DnsNames,
    about: String,
    /// The hosts that belong to a service already.
    taken: BTreeSet<String>,
}

/// Adds the listeners and clusters of an ingress gateway to its plan.
pub(super) fn add(plan: &mut Plan, mesh: &Mesh, view: &StateView<'_>, gateway: &Gateway<'_>) {
    let entry = gateway.entry::<IngressGateway>(plan, mesh, view);
    let mut edge = Edge::new(plan, mesh, view, gateway);
    let names = DnsNames::of(&edge);
    for spec in &entry.listeners {
        let about = format!("listener on port {} of {}", spec.port, gateway.service.id);
        let mut listener = Listener { entry: &entry, spec, names: &names, about, taken: BTreeSet::new() };
        if spec.protocol == "tcp" {
            listener.add_tcp(&mut edge);
        } else {
            listener.add_http(&mut edge);
        }
    }
    edge.finish(&entry.listeners.iter().map(|listener| listener.port).collect());
}

/// Whether a service has the kind of protocol of its listener. The notices about the entry name those that do not.
fn has_protocol(edge: &Edge<'_>, service: &ServiceName, is_http: bool) -> bool {
    check_protocol(edge.view, service, is_http).is_ok()
}

impl Listener<'_> {
    fn add_tcp(&self, edge: &mut Edge<'_>) {
        let Some(service) = self.spec.services.first() else { return };
        if !has_protocol(edge, &service.name.as_str().into(), false) {
            return;
        }
        let chain = edge.upstream(&service.name.as_str().into(), false, self.limits(&service.name, service)).and_then(
            |upstream| {
                let tls = self.own_tls(edge, service)?.or_else(|| self.tls(edge));
                Ok(self.chain(Vec::new(), tls, EdgeTraffic::Tcp(upstream.outbound)))
            },
        );
        match chain {
            Ok(chain) => edge.listen(&service.name, self.spec.port, &[chain]),
            Err(why) => edge.plan.notice(&self.about, format!("{why}; the port is closed")),
        }
    }

    /// Adds an HTTP listener with a virtual host for each service. A service with its own certificate gets its own
    /// filter chain, which clients select by server name. All other services share the default chain.
    fn add_http(&mut self, edge: &mut Edge<'_>) {
        let spec = self.spec;
        let mut chains = Vec::new();
        let mut hosts = Vec::new();
        for name in edge.view.ingress_services(spec).into_keys() {
            // Skip services without an HTTP protocol. The notices about the config entry report them.
            if !has_protocol(edge, &name, true) {
                continue;
            }
            let Some(service) = spec.service(name.as_str()) else { continue };

            let planned = self.own_tls(edge, service).and_then(|tls| {
                let host = self.host(edge, &name, service, tls.is_some())?;
                Ok((host, tls))
            });
            match planned {
                Ok((host, None)) => hosts.push(host),
                Ok((host, tls)) => {
                    let server_names = host.domains.clone();
                    let table = format!("{}_{name}", spec.port);
                    chains.push(self.chain(server_names, tls, edge.http(table, vec![host])));
                }
                Err(why) => edge.plan.notice(&self.about, format!("{why}; {name} is not exposed")),
            }
        }

        let tls = self.tls(edge);
        // A listener whose services all have their own certificates accepts no connections without TLS.
        if chains.is_empty() || !hosts.is_empty() {
            if !hosts.iter().flat_map(|host| &host.domains).any(|domain| domain == hosts::ANY) {
                hosts.push(edge::any_host("unknown host", self.not_found()));
            }
            let traffic = edge.http(spec.port.to_string(), hosts);
            chains.push(self.chain(Vec::new(), tls, traffic));
        }

        edge.listen(&spec.protocol, spec.port, &chains);
    }

    /// A filter chain with the settings that all chains of the listener have.
    fn chain(&self, server_names: Vec<String>, tls: Option<EdgeTls>, mut traffic: EdgeTraffic) -> EdgeChain {
        if let EdgeTraffic::Http(http) = &mut traffic {
            http.has_grpc_web = self.spec.grpc_web;
        }
        EdgeChain { server_names, tls, traffic, sources: SourceRule::of(&self.spec.source_ranges) }
    }

    /// The virtual host of a service. `service` is its item in the listener, which may be the wildcard.
    ///
    /// Also adds the service's clusters to the plan, and reserves its domains on this listener.
    fn host(
        &mut self,
        edge: &mut Edge<'_>,
        name: &ServiceName,
        service: &IngressService,
        has_own_tls: bool,
    ) -> Result<VirtualHost, String> {
        let mut ignored = Vec::new();
        let written = service.hosts.as_deref().unwrap_or_default();
        let mut domains: Vec<String> = written.iter().filter_map(|host| hosts::parse(host).ok()).collect();
        if has_own_tls && (written.is_empty() || domains.iter().any(|domain| domain == hosts::ANY)) {
            return Err("a service with its own TLS.SDS needs Hosts other than \"*\"".to_owned());
        }

        // Without `Hosts`, the service gets default ones. A host belongs to the first service that claims it.
        let is_alone = self.spec.services.len() == 1 && !namespace::is_wildcard(&service.name);
        if written.is_empty() && is_alone && !Defaults::of(edge.view).are_consuls() {
            // There is nothing to choose from, so clients need no particular Host header.
            domains.push(hosts::ANY.to_owned());
        } else if written.is_empty() && hosts::is_name(name.local()) {
            domains.extend(self.names.hosts(name.as_str()));
        }
        domains.retain(|domain| self.taken.insert(domain.clone()));

        let request_headers = header_edits(service.request_headers.as_slice(), &mut ignored);
        let response_headers = header_edits(service.response_headers.as_slice(), &mut ignored);
        for why in ignored {
            edge.plan.notice(&self.about, why);
        }
        if domains.is_empty() {
            return Err("the service has no valid host that no other service has: set Hosts".to_owned());
        }

        let upstream = edge.upstream(name, true, self.limits(name.as_str(), service))?;
        let translates_grpc_web = self.spec.grpc_web && upstream.speaks_http2();
        let mut groups = vec![RouteGroup { translates_grpc_web, ..upstream.routes() }];
        // Requests whose host names another namespace get status 404. In a cluster upgraded from a version without
        // namespaces, `any_caller` is not `ALL` until one is used, so its routes stay the same.
        if written.is_empty() && name.is_in_default() && edge.view.any_caller() == ALL {
            let unknown = Route { criteria: self.names.outside_default(), ..self.not_found() };
            groups.insert(0, RouteGroup::without_clusters(vec![unknown]));
        }

        Ok(VirtualHost {
            name: name.to_string(),
            domains,
            request_headers,
            response_headers,
            groups,
            ..VirtualHost::default()
        })
    }

    /// The route for unknown hosts. It lists what the entry says, and not the services that the wildcard stands for.
    fn not_found(&self) -> Route {
        let hosts_of = |service: &IngressService| match service.hosts.as_deref().unwrap_or_default() {
            [] if namespace::is_wildcard(&service.name) => vec![dns_labels("<service>", &service.name) + ".*"],
            [] => hosts::parse(namespace::split(&service.name).1)
                .map(|name| dns_labels(&name, &service.name) + ".*")
                .into_iter()
                .collect(),
            written => written.iter().filter_map(|host| hosts::parse(host).ok()).collect(),
        };

        let known: Vec<String> = self.spec.services.iter().flat_map(hosts_of).take(HOSTS_SHOWN).collect();
        let header = (HOSTS_HEADER.to_owned(), known.join(", "));
        edge::respond(Criteria::any().path, 404, "no service has this host\n", vec![header])
    }

    /// The `TLS` blocks that apply to the listener, its own first.
    fn blocks(&self) -> impl Iterator<Item = &GatewayTls> {
        self.spec.tls.iter().chain([&self.entry.tls])
    }

    fn sds(&self) -> Option<&GatewaySds> {
        self.blocks().filter_map(|tls| tls.sds.as_ref()).find(|sds| !sds.cert_resource.is_empty())
    }

    /// The TLS for the services without a certificate of their own.
    fn tls(&self, edge: &mut Edge<'_>) -> Option<EdgeTls> {
        let certificate = match self.sds() {
            Some(sds) => SecretRef { name: sds.cert_resource.clone(), server: Some(sds.cluster_name.clone()) },
            None if self.blocks().any(|tls| tls.enabled) => {
                let services = edge.view.ingress_services(self.spec);
                let of_dns = self.names.certified(&services.keys().map(ServiceName::namespace).collect());
                let written = self.spec.services.iter().flat_map(|service| service.hosts.iter().flatten());
                edge.builtin_certificate(of_dns.iter().chain(written).filter_map(|host| hosts::parse(host).ok()))
            }
            None => return None,
        };
        Some(self.with_versions(edge, certificate))
    }

    /// The TLS of a service that has its own certificate.
    fn own_tls(&self, edge: &mut Edge<'_>, service: &IngressService) -> Result<Option<EdgeTls>, String> {
        let Some(sds) = service.tls.as_ref().and_then(|tls| tls.sds.as_ref()) else { return Ok(None) };
        let server = std::iter::once(sds).chain(self.sds()).map(|sds| &sds.cluster_name).find(|name| !name.is_empty());
        if server.is_none() || sds.cert_resource.is_empty() {
            return Err("TLS.SDS of the service needs ClusterName and CertResource".to_owned());
        }
        Ok(Some(self.with_versions(edge, SecretRef { name: sds.cert_resource.clone(), server: server.cloned() })))
    }

    /// The TLS settings for a certificate. Each version and the cipher suites come from the first block that sets them.
    fn with_versions(&self, edge: &mut Edge<'_>, certificate: SecretRef) -> EdgeTls {
        let first_set =
            |field: fn(&GatewayTls) -> &String| self.blocks().map(field).find(|text| !text.is_empty()).cloned();
        let suites = self.blocks().map(|tls| &tls.cipher_suites).find(|suites| !suites.is_empty());
        let versions = TlsDirection {
            tls_min_version: first_set(|tls| &tls.tls_min_version).unwrap_or_default(),
            tls_max_version: first_set(|tls| &tls.tls_max_version).unwrap_or_default(),
            cipher_suites: suites.cloned().unwrap_or_default(),
        };

        edge::tls(versions, vec![certificate], &self.about, &mut edge.plan.notices)
    }

    /// The limits of a service, or else the entry's `Defaults`, as keys of an upstream's `Config` map. All listeners call
    /// a service through one cluster, so the lowest of their limits applies.
    fn limits(&self, name: &str, service: &IngressService) -> Map<String, Value> {
        let IngressLimits { max_connections, max_pending_requests, max_concurrent_requests, passive_health_check } =
            self.entry.defaults.clone().unwrap_or_default();

        let same_kind =
            self.entry.listeners.iter().filter(|other| (other.protocol == "tcp") == (self.spec.protocol == "tcp"));
        let items = same_kind.filter_map(|listener| listener.service(name));
        let lowest = |limit: fn(&IngressService) -> u32, default: u32| {
            items.clone().map(|item| if limit(item) > 0 { limit(item) } else { default }).filter(|max| *max > 0).min()
        };

        let limits = [
            ("max_connections", lowest(|item| item.max_connections, max_connections)),
            ("max_pending_requests", lowest(|item| item.max_pending_requests, max_pending_requests)),
            ("max_concurrent_requests", lowest(|item| item.max_concurrent_requests, max_concurrent_requests)),
        ];
        let limits: Map<_, _> =
            limits.into_iter().filter_map(|(key, max)| Some((key.to_owned(), json!(max?)))).collect();

        let mut config = Map::new();
        if !limits.is_empty() {
            config.insert("limits".to_owned(), Value::Object(limits));
        }
        if let Some(check) = service.passive_health_check.clone().or(passive_health_check) {
            config.insert("passive_health_check".to_owned(), weft_codec::json::value(&check));
        }
        config
    }
}

/// The beginning of the DNS name of a service's gateways, with `first` in place of the service's local name.
fn dns_labels(first: &str, service: &str) -> String {
    match namespace::split(service).0 {
        namespace::DEFAULT => format!("{first}.ingress"),
        namespace => format!("{first}.ingress.{namespace}.ns"),
    }
}
