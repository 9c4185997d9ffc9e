//! Compiles the Ingresses of one host into the routes of the listeners for HTTP and HTTPS.

use weft_model::config_entry::RouteAuthorization;

use super::PlannedIngress;
use super::auth_url::AuthUrl;
use super::host_tls::{Clients, HostTls};
use super::hosts::{Class, Host};
use super::paths::{self, Path, Translated};
use super::values::service_in_dns;
use crate::config::resources::source;
use crate::gateway_api::Planner;
use crate::gateway_api::backends::{self, Compiled, Rules};
use crate::gateway_api::ext_authz::{self, Callee};
use crate::gateway_api::gateway::{PlannedGateway, stored_size};
use crate::gateway_api::matches::Match;
use crate::gateway_api::route::Route;
use crate::gateway_api::rule::{Filters, respond};
use crate::kubernetes::Key;
use crate::kubernetes::api::{IngressBackend, IngressPort, ObjectRef, PortRef, RouteRule};
use crate::kubernetes::resource::{GATEWAY, GRPC_ROUTE, HTTP_ROUTE};

/// The most bytes that the routes of one host, and those of all hosts of a namespace, may take in config entries.
const HOST_BYTES_MAX: usize = 160 << 10;
const NAMESPACE_BYTES_MAX: usize = 5 << 20;

#[derive(Default)]
pub(super) struct HostRoutes {
    pub(super) plain: Vec<Compiled>,
    pub(super) secure: Vec<Compiled>,
}

/// Compiles a host of a class.
pub(super) struct Compiler<'a, 'p, 'd, 'e> {
    pub(super) planner: &'a mut Planner<'p, 'd, 'e>,
    pub(super) gateway: &'a PlannedGateway,
    pub(super) class: Class<'a>,
    /// What becomes of each Ingress of the class.
    pub(super) planned: &'a mut [PlannedIngress],
    /// The bytes that the routes of the host's namespace have taken so far.
    pub(super) namespace_bytes: &'a mut usize,
}

impl Compiler<'_, '_, '_, '_> {
    /// The routes of a host. The last one answers all its other requests, so that those of no other namespace get them.
    pub(super) fn host(&mut self, name: &str, host: &Host<'_>, has_tls: bool) -> HostRoutes {
        let (mut routes, status) = match self.open_host(name, host, has_tls) {
            Ok(routes) if host.is_refused() => (routes, 503),
            Ok(routes) => (routes, 404),
            Err(why) => {
                let hosts =
                    if name.is_empty() { "hosts without a rule".to_owned() } else { format!("the host {name:?}") };
                for position in &host.ingresses {
                    self.planned[*position].faults.push(format!("all requests for {hosts} get status 500: {why}"));
                }
                (HostRoutes::default(), 500)
            }
        };

        let last = answering(paths::all_paths(name, paths::LAST), status);
        routes.plain.push(last.clone());
        routes.secure.push(last);

        // A client can add a dot to any host, which then matches none of that host's routes.
        if name.is_empty() {
            let dotted = answering(paths::with_final_dot(), 404);
            routes.plain.push(dotted.clone());
            routes.secure.push(dotted);
        }
        routes
    }

    fn open_host(&mut self, name: &str, host: &Host<'_>, has_tls: bool) -> Result<HostRoutes, String> {
        if let Some(exposed) = host.exposed {
            return Err(format!("it covers the host {exposed:?}, for which the IngressClass has no room"));
        }

        // Without any routes, the host's requests would go to the default backend.
        let source = super::host_source(&self.gateway.object, &Key::new(host.namespace, name));
        if let Some(why) = self.planner.entries.first_refusal(&source) {
            return Err(format!("the servers refuse its routes: {why}"));
        }

        let all = self.class.all;
        host.check_restrictions(name, all)?;
        // Regular expressions ignore case, so they would otherwise take `/ADMIN` from a restricted `/admin`.
        let ignores_case = host.has_patterns(all);

        let tls = host.tls(all)?;
        if !has_tls && tls != HostTls::default() {
            return Err("it has annotations for TLS, but no Ingress lists it in spec.tls".to_owned());
        }

        let mut routes = HostRoutes::default();
        for &position in &host.ingresses {
            let Translated { options, paths, .. } = &all[position];
            for path in paths.iter().filter(|path| path.host == name) {
                let matches = if ignores_case { path.beside_patterns(options) } else { vec![path.matching.clone()] };
                for mut matching in matches {
                    matching.criteria.case_insensitive = ignores_case && matching.criteria.path_regex.is_empty();
                    self.add_match(position, path, matching, has_tls.then_some(&tls), &mut routes);
                }
            }
        }

        let size = |routes: &[Compiled]| {
            ext_authz::with_copies(&self.gateway.guards, routes.len(), stored_size(routes) + routes.len() * name.len())
        };
        let bytes = size(&routes.plain) + size(&routes.secure);
        if bytes > HOST_BYTES_MAX.min(NAMESPACE_BYTES_MAX - *self.namespace_bytes) {
            return Err(format!(
                "its routes take {bytes} bytes: a host may take {HOST_BYTES_MAX}, and all hosts of a namespace {NAMESPACE_BYTES_MAX}"
            ));
        }
        *self.namespace_bytes += bytes;
        Ok(routes)
    }

    /// Adds the routes for one match of a path of the Ingress at `position`. `tls` is `None` for a host without TLS.
    fn add_match(
        &mut self,
        position: usize,
        path: &Path<'_>,
        matching: Match,
        tls: Option<&HostTls>,
        routes: &mut HostRoutes,
    ) {
        let all = self.class.all;
        let options = &all[position].options;

        let mut filters = path.filters.clone();
        let authorization = options.auth_url.as_ref().map(|url| self.authorization(position, url, path.host));
        let is_closed = match authorization.transpose() {
            Ok(settings) => {
                filters.admission.ext_authz = settings;
                !options.faults.is_empty()
            }
            Err(why) => {
                self.planned[position].faults.push(format!("requests get status 500: {why}"));
                true
            }
        };

        let mut compile = |matching: Match, filters| {
            if is_closed {
                return vec![answering(matching, 500).guarded()];
            }
            self.path(position, path.backend, matching, filters)
        };

        let clients = tls.map_or(&Clients::Anybody, |tls| &tls.clients);
        if tls.is_some() {
            routes
                .secure
                .extend(compile(matching.clone(), paths::with_hsts(paths::describing(clients, filters.clone()))));
        }

        // No load balancer and no annotation can exempt a client from the host's demands on its handshake.
        let has_terms = tls.is_some_and(|tls| !tls.options.is_empty()) || matches!(clients, Clients::Verified { .. });
        let needs_tls = has_terms || options.forces_https || (tls.is_some() && !options.allows_plain_text);
        if *clients != Clients::Anybody {
            filters = paths::describing(&Clients::Unverified, filters);
        }

        if path.is_challenge || !needs_tls {
            routes.plain.extend(compile(matching, filters));
        } else if options.forces_https && !has_terms {
            routes.plain.extend(compile(paths::without_tls(matching.clone()), path.to_https()));
            routes.plain.extend(compile(matching, paths::with_hsts(filters)));
        } else {
            routes.plain.extend(compile(matching, path.to_https()));
        }
    }

    /// The authorization service of the Ingress at `position`, for the requests to one of its hosts.
    fn authorization(&mut self, position: usize, url: &AuthUrl, host: &str) -> Result<RouteAuthorization, String> {
        if !self.gateway.guards.is_empty() {
            return Err(ext_authz::ONLY_ONE.to_owned());
        }

        let ingress = self.class.all[position].ingress;
        let target = url.target(self.planner.cluster, self.class, ingress.namespace(), host)?;
        let reference = self.reference(&target.service, &target.port).map_err(|why| format!("auth-url: {why}"))?;
        let callee = Callee { reference, is_grpc: false, has_tls: target.has_tls };

        let source = source(&GATEWAY, &self.gateway.object);
        let route = Route::standing_for(HTTP_ROUTE, &Key::new(&target.caller, ingress.name()), Vec::new());
        let (service, called) = backends::authorizer(self.planner, &route, self.gateway.as_parent(&source), &callee)?;
        self.planned[position].called.extend(called);

        let settings = url.settings.clone();
        Ok(RouteAuthorization { service, host: target.host.unwrap_or(settings.host.clone()), ..settings })
    }

    /// Compiles a path of an Ingress as a route of the Gateway API with one rule.
    fn path(
        &mut self,
        position: usize,
        backend: Option<&IngressBackend>,
        matching: Match,
        filters: Filters,
    ) -> Vec<Compiled> {
        let ingress = &self.class.all[position].ingress.key();
        let reference = |backend: &IngressBackend| {
            let named = backend.service.as_ref().ok_or("a backend is not a Service")?;
            self.reference(&Key::new(&ingress.namespace, &named.name), &named.port)
        };
        let backend_refs = match backend.map(reference).transpose() {
            Ok(reference) => Vec::from_iter(reference),
            Err(why) => {
                self.planned[position].faults.push(why);
                Vec::new()
            }
        };

        let options = &self.class.all[position].options;
        let resource = if options.is_grpc { GRPC_ROUTE } else { HTTP_ROUTE };
        let route = Route::standing_for(resource, ingress, vec![RouteRule { backend_refs, ..RouteRule::default() }]);

        let source = source(&GATEWAY, &self.gateway.object);
        let rules = Rules(vec![(vec![matching], Ok(filters))]);
        let (mut compiled, attachment) =
            backends::compile(self.planner, &route, &rules, self.gateway.as_parent(&source));
        self.planned[position].faults.extend(attachment.unresolved.map(|fault| fault.message));
        self.planned[position].called.extend(attachment.called);
        for route in compiled.iter_mut().filter(|route| route.protocol.is_some()) {
            route.body_limit = options.body_limit;
        }
        compiled
    }

    /// An `ExternalName` for another Service stands for a reference to it, which needs a grant in another namespace.
    fn reference(&self, key: &Key, wanted: &IngressPort) -> Result<ObjectRef, String> {
        let service = self.planner.cluster.service(key).ok_or_else(|| format!("the Service {key} does not exist"))?;

        let named = service.tcp_ports().find(|port| port.name == wanted.name).map(|port| port.number);
        let port = wanted.number.or(named).ok_or_else(|| format!("the Service {key} has no port {}", wanted.name))?;

        // An annotation that names a service of the mesh overrides the external name.
        let aliased = match self.planner.destinations.annotated(service) {
            Some(_) => None,
            None => service.spec.external_name.as_deref().and_then(service_in_dns),
        };
        let port = match service.tcp_port(port).and_then(|own| own.target_port.as_ref()) {
            Some(PortRef::Number(target)) if aliased.is_some() => *target,
            Some(_) | None => port,
        };
        let Key { namespace, name } = aliased.unwrap_or_else(|| key.clone());
        Ok(ObjectRef { namespace: Some(namespace), name, port: Some(port), ..ObjectRef::default() })
    }
}

fn answering(matching: Match, status: u16) -> Compiled {
    Compiled { precedence: matching.precedence, route: respond(matching.criteria, status), ..Compiled::default() }
}
