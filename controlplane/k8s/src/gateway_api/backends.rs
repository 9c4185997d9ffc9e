//! Compiles a route for one parent: resolves the backends of its rules, and adds the splitters that divide requests.

use std::collections::BTreeSet;

use serde_json::Value;
use weft_model::config_entry::{
    Kind, Route as RouterRoute, RouteDestination, RouteHttpMatch, RouteMirror, ServiceSplitter, SourceRanges,
    SourceRule, Split, Sticky, StickyCookie, TcpRouteService,
};
use weft_model::names::namespace::split;

use super::matches::{self, Match, Precedence};
use super::route::{Attachment, Route};
use super::rule::{self, Admission, Connection, Filters};
use super::{Planner, Reference, ext_authz, may_refer, tls_policy};
use crate::config::conditions::Fault;
use crate::config::entries::Entries;
use crate::kubernetes::Key;
use crate::kubernetes::api::{FilterType, MirrorFilter, ObjectRef, RouteRule, Service};
use crate::kubernetes::resource::{HTTP_ROUTE, SERVICE};
use crate::{lenient, names};

/// The parent for which a route is compiled.
#[derive(Clone, Copy)]
pub(super) struct Parent<'a> {
    /// The source of the parent's config entries.
    pub(super) source: &'a str,
    pub(super) namespace: &'a str,
    /// The protocol of a Service, which all backends must have; `None` for a Gateway.
    pub(super) protocol: Option<&'a str>,
    /// Whether a TrafficPolicy gives the whole Gateway an authorization service.
    pub(super) has_ext_authz: bool,
}

impl Parent<'_> {
    pub(super) const fn is_gateway(self) -> bool {
        self.protocol.is_none()
    }
}

/// A route of a `service-router`.
#[derive(Clone, Default)]
pub(super) struct Compiled {
    pub(super) precedence: Precedence,
    pub(super) route: RouterRoute,
    /// The backends of a route for connections, which has no `route`.
    pub(super) services: Vec<TcpRouteService>,
    /// The protocol of the backends; `None` if the proxy answers the requests itself.
    pub(super) protocol: Option<String>,
    pub(super) admission: Admission,
    /// The maximum size of a request body at a Gateway.
    pub(super) body_limit: Option<u64>,
    /// The host that the route matches at a Gateway; empty for all.
    pub(super) host: String,
}

impl Compiled {
    /// A route that answers the same requests with status 500.
    pub(super) fn failing(&self) -> Self {
        let route = rule::respond(rule::criteria_of(&mut self.route.clone()).clone(), 500);
        Self { precedence: self.precedence, route, ..Self::default() }.guarded()
    }

    /// Marks a route that fails in place of a restriction. Its list allows everybody, but makes a Gateway refuse the
    /// ambiguous paths that could bypass the route.
    pub(super) fn guarded(self) -> Self {
        let everybody =
            SourceRanges { allow: vec!["0.0.0.0/0".to_owned(), "::/0".to_owned()], ..SourceRanges::default() };
        Self { admission: Admission { sources: SourceRule::of([&everybody]), ..Admission::default() }, ..self }
    }
}

/// The rules of a route, each with its matches and filters. A rule with an invalid match has no matches.
pub(super) struct Rules(pub(super) Vec<(Vec<Match>, Result<Filters, String>)>);

impl Rules {
    /// Reads the rules without a look at their backends.
    ///
    /// # Errors
    /// No rule is valid. A route with a TrafficPolicy or an authorization service stays, so that no other route gets its requests.
    pub(super) fn read(route: &Route) -> Result<Self, Fault> {
        let read = |(position, rule): (usize, &RouteRule)| {
            let placed = |why| format!("rules[{position}]: {why}");
            match matches::of_rule(rule, route.is_grpc()) {
                Ok(matches) => {
                    let filters = filters(rule, &matches).map_err(placed);
                    (matches, filters)
                }
                Err(why) => (Vec::new(), Err(placed(why))),
            }
        };
        let rules: Vec<_> = route.object.spec.rules.iter().enumerate().map(read).collect();

        let mut all_filters = route.object.spec.rules.iter().flat_map(|rule| &rule.filters);
        if rules.iter().all(|(_, filters)| filters.is_err())
            && all_filters.all(|filter| filter.traffic_policy().is_none() && filter.kind != FilterType::ExternalAuth)
            && let Some((_, Err(first))) = rules.first()
        {
            return Err(Fault::new("UnsupportedValue", first));
        }
        Self(rules).with_matching(route)
    }

    /// Applies the annotation that chooses how the rules match.
    fn with_matching(mut self, route: &Route) -> Result<Self, Fault> {
        match route.object.annotation(names::MATCHING_ANNOTATION) {
            None => return Ok(self),
            Some(names::MATCHING_OF_ISTIO) if !route.is_grpc() => {}
            Some(other) => {
                let why =
                    crate::pod::annotations::expected(names::MATCHING_ANNOTATION, "istio, on an HTTPRoute", other);
                return Err(Fault::new("UnsupportedValue", why));
            }
        }

        for ((matches, filters), rule) in self.0.iter_mut().zip(&route.object.spec.rules) {
            for (translated, given) in matches.iter_mut().zip(&rule.matches) {
                translated.follow_istio(given);
            }
            if let Ok(filters) = filters {
                filters.follow_istio(rule);
            }
        }
        Ok(self)
    }
}

fn filters(rule: &RouteRule, matches: &[Match]) -> Result<Filters, String> {
    let filters = Filters::of_rule(rule)?;
    let of_backends = rule.backend_refs.iter().map(header_changes).collect::<Result<Vec<_>, _>>()?;
    let routes = matches.iter().flat_map(|Match { criteria, .. }| filters.routes(criteria));
    rule::check(routes.chain(of_backends.into_iter().map(rule::leading_to))).map(|()| filters)
}

/// Checks a rule of an HTTPRoute, without the objects that it refers to.
pub(crate) fn check_rule(rule: &Value) -> Result<(), String> {
    let rule = lenient::decode(rule);
    filters(&rule, &matches::of_rule(&rule, false)?).map(drop)
}

/// A destination with only the header changes of a backend's filters.
fn header_changes(backend: &ObjectRef) -> Result<RouteDestination, String> {
    let mut changes = RouteDestination::default();
    for filter in &backend.filters {
        rule::add_header_changes(&mut changes, filter)?;
    }
    Ok(changes)
}

/// Compiles the rules of one route.
struct Compiler<'a, 'p, 'd, 'e> {
    planner: &'a mut Planner<'p, 'd, 'e>,
    route: &'a Route,
    parent: Parent<'a>,
    attachment: Attachment,
}

/// The routes of a route's rules, and its status for the parent.
pub(super) fn compile(
    planner: &mut Planner<'_, '_, '_>,
    route: &Route,
    rules: &Rules,
    parent: Parent<'_>,
) -> (Vec<Compiled>, Attachment) {
    let attachment = Attachment { source: parent.source.to_owned(), ..Attachment::default() };
    let mut compiler = Compiler { planner, route, parent, attachment };
    let compiled = rules
        .0
        .iter()
        .enumerate()
        .flat_map(|(position, (matches, filters))| compiler.rule(position, matches, filters))
        .collect();
    (compiled, compiler.attachment)
}

/// Adds the entries that lead to an authorization service, as if it were a backend of the route. Returns its name in the
/// mesh, and the services behind it.
pub(super) fn authorizer(
    planner: &mut Planner<'_, '_, '_>,
    route: &Route,
    parent: Parent<'_>,
    callee: &ext_authz::Callee,
) -> Result<(String, BTreeSet<String>), String> {
    let unusable = |fault: Fault| format!("the authorization service cannot be called: {}", fault.message);
    let (found, _) = service(planner, route, parent, &callee.reference).map_err(unusable)?;

    // The route has the right to call the Service, but the protocol of the checks does not depend on its own.
    let route = Route::standing_for(HTTP_ROUTE, &found.key(), Vec::new());
    let reference = ObjectRef { namespace: None, ..callee.reference.clone() };
    let mut compiler = Compiler { planner, route: &route, parent, attachment: Attachment::default() };

    let connection = Connection { has_tls: callee.has_tls, ..Connection::default() };
    let mut protocol = callee.is_grpc.then(|| "grpc".to_owned());
    let name = compiler.backend_name(&reference, &connection, &mut protocol).map_err(unusable)?;
    Ok((name, compiler.attachment.called))
}

/// Compiles each match into the routes that `routes` builds from its criteria.
fn for_each_match(
    matches: &[Match],
    protocol: Option<&str>,
    routes: impl Fn(&RouteHttpMatch) -> Vec<RouterRoute>,
) -> Vec<Compiled> {
    let mut compiled = Vec::new();
    for Match { precedence, criteria } in matches {
        for route in routes(criteria) {
            compiled.push(Compiled {
                precedence: *precedence,
                route,
                protocol: protocol.map(str::to_owned),
                ..Compiled::default()
            });
        }
    }
    compiled
}

impl Compiler<'_, '_, '_, '_> {
    /// The routes of one rule. The requests that an invalid filter or backend would get are answered with an error.
    fn rule(&mut self, position: usize, matches: &[Match], filters: &Result<Filters, String>) -> Vec<Compiled> {
        // A gRPC client sees the status 503 as UNAVAILABLE.
        let failure = if self.route.is_grpc() { 503 } else { 500 };
        let fail_all = || for_each_match(matches, None, |criteria| vec![rule::respond(criteria.clone(), failure)]);

        let filters = match filters {
            Ok(filters) => filters,
            // The requests must not reach another rule: the filter that is missing may be one that refuses some.
            Err(why) => {
                let fault = Fault::new("UnsupportedValue", format!("Dropped Rule: {why}"));
                self.attachment.invalid_rule.get_or_insert(fault);
                return fail_all().into_iter().map(Compiled::guarded).collect();
            }
        };
        let filters = self.with_policies(filters.clone()).map_err(Fault::with("InvalidExtensionRef"));
        let Some(filters) = self.noted(filters) else { return fail_all().into_iter().map(Compiled::guarded).collect() };

        let valid = self.valid_rule(position, matches, &filters, failure);
        if !filters.admission.sources.is_closed() {
            self.attachment.has_open_rule = true;
            if valid.is_none() {
                self.attachment.rule_without_backend.get_or_insert(position);
            }
        }

        let mut compiled = valid.unwrap_or_else(fail_all);
        for route in &mut compiled {
            route.admission.clone_from(&filters.admission);
        }
        compiled
    }

    /// Adds the settings of a rule's TrafficPolicies to its filters.
    fn with_policies(&mut self, mut filters: Filters) -> Result<Filters, String> {
        if filters.policies.is_empty() && filters.ext_authz.is_empty() {
            return Ok(filters);
        }

        let keys: Vec<_> = filters.policies.iter().map(|name| Key::new(self.route.object.namespace(), name)).collect();
        let mut combined = self.planner.traffic_policies.combine(&keys, self.parent.source)?;
        combined.ext_authz.append(&mut filters.ext_authz);

        if !combined.sources.is_open() && !self.parent.is_gateway() {
            return Err("sourceRanges apply only to the routes of a Gateway: use intentions for a Service".to_owned());
        }
        if (!combined.ext_authz.is_empty() || combined.rate_limit.is_some()) && !self.parent.is_gateway() {
            return Err("extAuthz and rateLimit apply only to the routes of a Gateway: use ServiceDefaults".to_owned());
        }
        if combined.jwt.is_some() {
            return Err("jwt applies only to a whole Gateway: use intentions for a route's backends".to_owned());
        }

        let ext_authz = match combined.ext_authz.as_slice() {
            [] => None,
            [only] if only.rules.is_empty() && !self.parent.has_ext_authz => {
                let (service, called) = authorizer(self.planner, self.route, self.parent, &only.callee())?;
                self.attachment.called.extend(called);
                Some(only.settings(service))
            }
            _ => return Err(ext_authz::ONLY_ONE.to_owned()),
        };

        if let Some(rewrite) = combined.regex_rewrite {
            if filters.prefix.is_some() || filters.destination.regex_rewrite.is_some() || filters.redirect.is_some() {
                return Err("regexRewrite cannot be combined with a redirect or another rewrite of the path".to_owned());
            }
            filters.destination.regex_rewrite = Some(rewrite);
        }
        filters.destination.fault = combined.fault;
        if let Some(retry) = combined.retry {
            retry.replace_in(&mut filters.destination);
        }
        let admission = Admission { sources: combined.sources, ext_authz, rate_limit: combined.rate_limit };
        Ok(Filters { admission, ..filters })
    }

    /// The routes of a rule with valid filters; `None` if no valid backend gets requests. The share of invalid backends gets
    /// the status `failure`.
    fn valid_rule(
        &mut self,
        position: usize,
        matches: &[Match],
        filters: &Filters,
        failure: u16,
    ) -> Option<Vec<Compiled>> {
        if filters.redirect.is_some() {
            return Some(for_each_match(matches, None, |criteria| filters.routes(criteria)));
        }

        let mut protocol = self.parent.protocol.map(str::to_owned);
        let (service, failing_percent) = self.backends(position, &filters.connection, &mut protocol)?;
        let mirror = filters.mirrors.iter().filter_map(|mirror| self.mirror(mirror, &mut protocol)).collect();
        let destination = RouteDestination { service, mirror, ..filters.destination.clone() };
        let filters = Filters { destination, ..filters.clone() };

        Some(for_each_match(matches, protocol.as_deref(), |criteria| {
            let mut routes = filters.routes(criteria);
            // A route in front takes the share of the invalid backends.
            if failing_percent > 0.0 {
                let share = RouteHttpMatch { percent: Some(failing_percent), ..criteria.clone() };
                routes.insert(0, rule::respond(share, failure));
            }
            routes
        }))
    }

    /// The name that leads to the backends of a rule, and the percentage of the requests whose backends
    /// are invalid. `None` if no valid backend gets requests.
    ///
    /// Adds a splitter if one is needed, and records the first invalid backend in the route's status.
    fn backends(
        &mut self,
        position: usize,
        connection: &Connection,
        protocol: &mut Option<String>,
    ) -> Option<(String, f64)> {
        let route = self.route;
        let mut shares = Vec::<Split>::new();
        let mut invalid_weight = 0.0;
        for backend in &route.object.spec.rules[position].backend_refs {
            let weight = backend.weight.unwrap_or(1) as f64;
            let RouteDestination { request_headers, response_headers, .. } =
                header_changes(backend).unwrap_or_default();
            let differs =
                |share: &Split| share.request_headers != request_headers || share.response_headers != response_headers;

            match self.resolve(backend, connection, protocol) {
                None => invalid_weight += weight,
                Some(service) if shares.iter().any(|share| share.service == service && differs(share)) => {
                    let why = "two backends of a rule have the same instances, and different filters";
                    self.attachment.unresolved.get_or_insert(Fault::new("UnsupportedValue", why));
                    invalid_weight += weight;
                }
                Some(service) => {
                    shares.push(Split { service, weight, request_headers, response_headers, ..Split::default() })
                }
            }
        }

        let valid_weight: f64 = shares.iter().map(|share| share.weight).sum();
        if valid_weight <= 0.0 {
            return None;
        }
        let failing_percent = (invalid_weight / (valid_weight + invalid_weight) * 10_000.0).round() / 100.0;

        // A single backend without filters needs no splitter.
        let target = match &shares[..] {
            [only] if only.request_headers.is_none() && only.response_headers.is_none() => only.service.clone(),
            _ => {
                let splitter = ServiceSplitter { sticky: sticky(connection), ..splitter(shares) };
                self.add_splitter(position, &splitter, protocol.as_deref())?
            }
        };
        Some((target, failing_percent))
    }

    /// Adds the splitter of the rule at this position, and returns its name.
    fn add_splitter(&mut self, position: usize, splitter: &ServiceSplitter, protocol: Option<&str>) -> Option<String> {
        let Route { resource, object, .. } = self.route;
        let parent = format!("{} {}{}", resource.kind, self.parent.source, self.parent.protocol.unwrap_or_default());
        let owner = self.planner.settings.owner();
        let name = format!("{owner}_{}_{}_{position}_{}", object.namespace(), object.name(), names::digest(&parent, 6));

        // The ports of a Service share the splitter.
        if !self.planner.entries.wanted.contains_key(&(Kind::ServiceSplitter, name.clone())) {
            let added = self.planner.entries.add_virtual_document(&name, protocol?, self.parent.source, splitter);
            self.noted(added.map_err(Fault::with("UnsupportedValue")))?;
        }
        Some(name)
    }

    fn mirror(&mut self, mirror: &MirrorFilter, protocol: &mut Option<String>) -> Option<RouteMirror> {
        let service = self.resolve(&mirror.backend_ref, &Connection::default(), protocol)?;
        Some(RouteMirror { service, percent: mirror.percentage(), ..RouteMirror::default() })
    }

    /// Like [`Self::backend_name`], and records a fault in the route's status.
    fn resolve(
        &mut self,
        backend: &ObjectRef,
        connection: &Connection,
        protocol: &mut Option<String>,
    ) -> Option<String> {
        let name = self.backend_name(backend, connection, protocol);
        self.noted(name)
    }

    /// Adds the config entries that lead to a backend, and returns its name in the mesh. All backends of a rule need
    /// one `protocol`, which the first one sets if the parent has none.
    fn backend_name(
        &mut self,
        backend: &ObjectRef,
        connection: &Connection,
        protocol: &mut Option<String>,
    ) -> Result<String, Fault> {
        let route = self.route;
        let (service, port) = service(self.planner, route, self.parent, backend)?;
        self.attachment.called.extend(self.planner.destinations.services_behind(service, port));

        let key = service.key();
        let wanted = protocol.as_deref().unwrap_or(if route.is_grpc() { "grpc" } else { "http" }).to_owned();

        // Only Gateways apply BackendTLSPolicies.
        if self.parent.is_gateway()
            && let Some(name) =
                tls_policy::backend(self.planner, (service, port), connection, &wanted, self.parent.source)?
        {
            *protocol = Some(wanted);
            return Ok(name);
        }

        // A route may give a port a protocol only in its own namespace, or with a grant.
        let Planner { cluster, destinations, entries, .. } = &mut *self.planner;
        let may_change = may_refer(cluster, route.resource.kind, route.object.namespace(), SERVICE.kind, &key);
        let found = destinations
            .require_http(entries, service, port, may_change.then_some(wanted.as_str()))
            .map_err(Fault::with("UnsupportedProtocol"))?;

        // gRPC is HTTP/2, so these two can be mixed, but neither can be mixed with HTTP/1.
        let needed =
            if route.is_grpc() && found == "http" { "grpc" } else { protocol.get_or_insert_with(|| found.clone()) };
        if (found == "http") != (needed == "http") {
            let why =
                format!("the port {port} of the Service {key} has the protocol {found}, and the route needs {needed}");
            return Err(Fault::new("UnsupportedProtocol", why));
        }
        let affinity = connection.affinity.as_ref();
        destinations.balanced_backend(entries, service, port, needed, affinity).map_err(Fault::with("UnsupportedValue"))
    }

    fn noted<T>(&mut self, outcome: Result<T, Fault>) -> Option<T> {
        outcome.map_err(|fault| self.attachment.unresolved.get_or_insert(fault)).ok()
    }
}

/// The Service and the port that a backend names, if the route may use it.
pub(super) fn service<'a>(
    planner: &Planner<'a, '_, '_>,
    route: &Route,
    parent: Parent<'_>,
    backend: &ObjectRef,
) -> Result<(&'a Service, u16), Fault> {
    let cluster = planner.cluster;
    let reference = Reference::read(backend, route.object.namespace(), "", SERVICE.kind);
    let key = &reference.key;
    if !reference.is(&SERVICE) {
        return Err(Fault::new(
            "InvalidKind",
            format!("the backend {key} has the kind {}: expected a Service", reference.kind),
        ));
    }

    // In the mesh, intentions decide who may call a backend, so the Gateway API asks for no grant there.
    if parent.is_gateway() && !may_refer(cluster, route.resource.kind, route.object.namespace(), SERVICE.kind, key) {
        return Err(Fault::new(
            "RefNotPermitted",
            format!(
                "no ReferenceGrant in the namespace {} allows the backend {key} for {}s of {}",
                key.namespace,
                route.resource.kind,
                route.object.namespace()
            ),
        ));
    }
    let service = cluster
        .service(key)
        .ok_or_else(|| Fault::new("BackendNotFound", format!("the Service {key} does not exist")))?;
    // The namespace with the copies of the catalog's services need not be in the mesh.
    if !parent.is_gateway()
        && key.namespace != planner.settings.sync.write_namespace
        && cluster.mesh_namespace(planner.settings, &key.namespace).is_none()
    {
        return Err(Fault::new(
            "RefNotPermitted",
            format!("the namespace of the Service {key} is not in the mesh: label it"),
        ));
    }

    let port = match backend.port {
        None | Some(0) => planner.destinations.default_ports(service).first().copied(),
        Some(number) => service.tcp_port(number).map(|port| port.number),
    };
    planner.destinations.check_backend(service, port.unwrap_or_default()).map_err(Fault::with("UnsupportedValue"))?;
    let number = backend.port.unwrap_or_default();
    let missing = || Fault::new("BackendNotFound", format!("the Service {key} has no port {number}"));
    let port = port.ok_or_else(missing)?;

    // Calls carry the Gateway's identity. So a backend in another namespace needs a grant to redirect them, by
    // annotation, splitter or resolver, to a service that its namespace does not own.
    if parent.is_gateway() && parent.namespace != key.namespace {
        for name in planner.destinations.foreign_targets(planner.entries, service, port) {
            let (namespace, local) = split(&name);

            let to = Key::new(namespace, local);
            if namespace == key.namespace || !may_refer(cluster, route.resource.kind, &key.namespace, SERVICE.kind, &to)
            {
                let why =
                    format!("the Service {key} leads to {name}, and no ReferenceGrant in {namespace} allows that");
                return Err(Fault::new("RefNotPermitted", why));
            }
        }
    }
    Ok((service, port))
}

/// The names of the splitters that were added for the rules of a route.
pub(super) fn splitters(entries: &Entries<'_>, compiled: &[Compiled]) -> BTreeSet<String> {
    let targets = compiled.iter().flat_map(|compiled| &compiled.route.destination).map(|to| to.service.clone());
    targets.filter(|name| entries.wanted.contains_key(&(Kind::ServiceSplitter, name.clone()))).collect()
}

/// Removes the splitters of a route that is refused.
pub(super) fn remove_splitters(entries: &mut Entries<'_>, compiled: &[Compiled]) {
    for name in splitters(entries, compiled) {
        entries.wanted.remove(&(Kind::ServiceDefaults, name.clone()));
        entries.wanted.remove(&(Kind::ServiceSplitter, name));
    }
}

/// A second cookie keeps a session on its backend, while the weights change.
fn sticky(connection: &Connection) -> Option<Sticky> {
    let policy = connection.affinity.as_ref()?;
    let settings = policy.cookie_config.as_ref()?;
    let name = format!("{}-backend", policy.field_value);
    let cookie = StickyCookie { name, ttl: settings.ttl, path: settings.path.clone() };
    Some(Sticky { cookie: Some(cookie), ..Sticky::default() })
}

/// A `service-splitter` whose weights are in percent. The sum of the given weights must be above 0.
pub(super) fn splitter(shares: Vec<Split>) -> ServiceSplitter {
    let mut splits = Vec::<Split>::new();
    for share in shares {
        match splits.iter_mut().find(|known| known.service == share.service) {
            Some(known) => known.weight += share.weight,
            None => splits.push(share),
        }
    }
    let total: f64 = splits.iter().map(|split| split.weight).sum();

    // Rounding the running sum makes the hundredths of a percent add up to 100 %.
    let mut sum = 0.0;
    let mut assigned = 0.0;
    for split in &mut splits {
        sum += split.weight;
        let until_here = (sum / total * 10_000.0).round();
        split.weight = (until_here - assigned) / 100.0;
        assigned = until_here;
    }
    ServiceSplitter { splits, ..ServiceSplitter::default() }
}
