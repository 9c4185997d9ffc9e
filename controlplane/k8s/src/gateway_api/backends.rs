//! Compiles a route for one parent: resolves the backends of its rules, and adds the splitters that divide requests.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use weft_model::config_entry::Kind;
use weft_model::names::namespace::split;

use super::route::{Attachment, Route};
use super::rule::{self, Filters, Match, Precedence};
use super::{Planner, Reference, may_refer, tls_policy};
use crate::config::conditions::Fault;
use crate::config::entries::Entries;
use crate::kubernetes::resource::SERVICE;
use crate::kubernetes::{Key, Object, items, text};
use crate::names;
use crate::pod::port_number;
use crate::pod::selection::tcp_ports;

/// The parent for which a route is compiled.
#[derive(Clone, Copy)]
pub(super) struct Parent<'a> {
    /// The source of the parent's config entries.
    pub(super) source: &'a str,
    pub(super) namespace: &'a str,
    /// The protocol of a Service, which all backends must have; `None` for a Gateway.
    pub(super) protocol: Option<&'a str>,
}

/// A route of a `service-router`.
#[derive(Clone)]
pub(super) struct Compiled {
    pub(super) precedence: Precedence,
    pub(super) route: Value,
    /// The protocol of the backends; `None` if the proxy answers the requests itself.
    pub(super) protocol: Option<String>,
}

/// The rules of a route, each with its matches and filters. A rule with an invalid match has no matches.
pub(super) struct Rules(Vec<(Vec<Match>, Result<Filters, String>)>);

impl Rules {
    /// Reads the rules without a look at their backends.
    ///
    /// # Errors
    /// No rule is valid.
    pub(super) fn read(route: &Route) -> Result<Self, Fault> {
        let read = |(position, rule): (usize, &Value)| {
            let placed = |why| format!("rules[{position}]: {why}");
            match rule::matches(rule, route.is_grpc()) {
                Ok(matches) => {
                    let filters = filters(rule, &matches).map_err(placed);
                    (matches, filters)
                }
                Err(why) => (Vec::new(), Err(placed(why))),
            }
        };
        let rules: Vec<_> = items(&route.object.spec["rules"]).iter().enumerate().map(read).collect();
        match rules.iter().map(|(_, filters)| filters.as_ref().err()).collect::<Option<Vec<_>>>().as_deref() {
            Some([first, ..]) => Err(Fault::new("UnsupportedValue", *first)),
            Some([]) | None => Ok(Self(rules)),
        }
    }
}

fn filters(rule: &Value, matches: &[Match]) -> Result<Filters, String> {
    let filters = Filters::of_rule(rule)?;
    let of_backends = items(&rule["backendRefs"]).iter().map(split_fields).collect::<Result<Vec<_>, _>>()?;
    let routes = matches.iter().flat_map(|one| filters.routes(&one.criteria, &Map::new()));
    rule::check(routes.chain(of_backends.into_iter().map(|fields| json!({"Destination": fields})))).map(|()| filters)
}

/// The fields of a split for the filters of a backend.
fn split_fields(backend: &Value) -> Result<Map<String, Value>, String> {
    items(&backend["filters"]).iter().map(rule::header_changes).collect()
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

impl Compiler<'_, '_, '_, '_> {
    fn rule(&mut self, position: usize, matches: &[Match], filters: &Result<Filters, String>) -> Vec<Compiled> {
        // A gRPC client sees the status 503 as UNAVAILABLE.
        let failure = if self.route.is_grpc() { 503 } else { 500 };
        let of_all = |routes: &dyn Fn(&Value) -> Vec<Value>, protocol: Option<String>| -> Vec<_> {
            let of_match = |one: &Match| {
                let precedence = one.precedence;
                let protocol = protocol.clone();
                routes(&one.criteria).into_iter().map(move |route| Compiled {
                    precedence,
                    route,
                    protocol: protocol.clone(),
                })
            };
            matches.iter().flat_map(of_match).collect()
        };
        let failing = |criteria: &Value| vec![rule::respond(criteria.clone(), failure)];
        let filters = match filters {
            Ok(filters) if filters.redirect.is_some() => {
                return of_all(&|criteria| filters.routes(criteria, &Map::new()), None);
            }
            Ok(filters) => filters,
            // The requests must not reach another rule: the filter that is missing may be one that refuses some.
            Err(why) => {
                self.attachment
                    .invalid_rule
                    .get_or_insert_with(|| Fault::new("UnsupportedValue", format!("Dropped Rule: {why}")));
                return of_all(&failing, None);
            }
        };
        let mut protocol = self.parent.protocol.map(str::to_owned);
        let Some((mut target, failing_percent)) = self.backends(position, &mut protocol) else {
            return of_all(&failing, None);
        };
        target.insert(
            "Mirror".to_owned(),
            filters.mirrors.iter().filter_map(|mirror| self.mirror(mirror, &mut protocol)).collect(),
        );
        let routes = |criteria: &Value| {
            let mut share = criteria.clone();
            share["Percent"] = json!(failing_percent);
            (failing_percent > 0.0)
                .then(|| rule::respond(share, failure))
                .into_iter()
                .chain(filters.routes(criteria, &target))
                .collect()
        };
        of_all(&routes, protocol)
    }

    /// The fields of a destination that lead to the backends of a rule, and the percentage of the requests whose backends
    /// are invalid. `None` if no valid backend gets requests.
    fn backends(&mut self, position: usize, protocol: &mut Option<String>) -> Option<(Map<String, Value>, f64)> {
        let route = self.route;
        let mut shares = Vec::new();
        let mut invalid = 0.0;
        for backend in items(&route.object.spec["rules"][position]["backendRefs"]) {
            let weight = backend["weight"].as_f64().unwrap_or(1.0);
            let fields = split_fields(backend).unwrap_or_default();
            let Some(target) = self.resolve(backend, protocol) else {
                invalid += weight;
                continue;
            };
            if shares
                .iter()
                .any(|(known, _, other): &(String, f64, Value)| *known == target && other.as_object() != Some(&fields))
            {
                self.noted::<()>(Err(Fault::new(
                    "UnsupportedValue",
                    "two backends of a rule have the same instances, and different filters",
                )));
                invalid += weight;
                continue;
            }
            shares.push((target, weight, fields.into()));
        }
        let valid: f64 = shares.iter().map(|share| share.1).sum();
        let target = match &shares[..] {
            _ if valid <= 0.0 => return None,
            [(target, _, fields)] if *fields == json!({}) => target.clone(),
            _ => {
                let object = &route.object;
                let digest = names::digest(
                    &format!(
                        "{} {}{}",
                        route.resource.kind,
                        self.parent.source,
                        self.parent.protocol.unwrap_or_default()
                    ),
                    6,
                );
                let name = format!(
                    "{}_{}_{}_{position}_{digest}",
                    self.planner.settings.owner(),
                    object.namespace(),
                    object.name()
                );
                let entry = (Kind::ServiceSplitter, splitter(shares.into_iter()));
                // The ports of a Service share the splitter.
                if !self.planner.entries.wanted.contains_key(&(Kind::ServiceSplitter, name.clone())) {
                    let added =
                        self.planner.entries.add_virtual(entry, &name, protocol.as_deref()?, self.parent.source);
                    self.noted(added.map_err(Fault::with("UnsupportedValue")))?;
                }
                name
            }
        };
        Some((fields(&target), (invalid / (valid + invalid) * 10_000.0).round() / 100.0))
    }

    fn mirror(&mut self, mirror: &Value, protocol: &mut Option<String>) -> Option<Value> {
        let mut fields = fields(&self.resolve(&mirror["backendRef"], protocol)?);
        let fraction = &mirror["fraction"];
        let of_fraction =
            || Some(fraction["numerator"].as_f64()? / fraction["denominator"].as_f64().unwrap_or(100.0) * 100.0);
        fields.insert(
            "Percent".to_owned(),
            json!(mirror["percent"].as_f64().or_else(of_fraction).map(|percent| percent.min(100.0))),
        );
        Some(fields.into())
    }

    /// The name of a backend. All backends of a rule need one protocol, which the first one sets if the parent has none.
    fn resolve(&mut self, backend: &Value, protocol: &mut Option<String>) -> Option<String> {
        let service = service(self.planner, self.route, self.parent, backend);
        let name = service.and_then(|(service, port)| {
            let usual =
                protocol.clone().unwrap_or_else(|| if self.route.is_grpc() { "grpc" } else { "http" }.to_owned());
            if self.parent.protocol.is_none()
                && let Some(name) = tls_policy::backend(self.planner, (service, port), &usual, self.parent.source)?
            {
                *protocol = Some(usual);
                return Ok(name);
            }
            let from = (self.route.resource.kind, self.route.object.namespace());
            let may_change = may_refer(self.planner.cluster, from, (SERVICE.kind, &service.key()));
            let Planner { destinations, entries, .. } = &mut *self.planner;
            let wanted = protocol.as_deref().unwrap_or(if self.route.is_grpc() { "grpc" } else { "http" });
            let found = destinations
                .require_http(entries, (service, port), may_change.then_some(wanted))
                .map_err(Fault::with("UnsupportedProtocol"))?;
            let needed = if self.route.is_grpc() && found == "http" {
                "grpc"
            } else {
                protocol.get_or_insert_with(|| found.clone())
            };
            // gRPC is HTTP/2.
            if (found == "http") != (needed == "http") {
                let key = service.key();
                return Err(Fault::new(
                    "UnsupportedProtocol",
                    format!(
                        "the port {port} of the Service {key} has the protocol {found}, and the route needs {needed}"
                    ),
                ));
            }
            destinations.backend(entries, service, port, needed).map_err(Fault::with("UnsupportedValue"))
        });
        self.noted(name)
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
    backend: &Value,
) -> Result<(&'a Object, u16), Fault> {
    let cluster = planner.cluster;
    let reference = Reference::read(backend, &route.object, ("", SERVICE.kind));
    let key = &reference.key;
    if !reference.is(&SERVICE) {
        return Err(Fault::new(
            "InvalidKind",
            format!("the backend {key} has the kind {}: expected a Service", reference.kind),
        ));
    }
    // In the mesh, intentions decide who may call a backend, so the Gateway API asks for no grant there.
    if parent.protocol.is_none()
        && !may_refer(cluster, (route.resource.kind, route.object.namespace()), (SERVICE.kind, key))
    {
        return Err(Fault::new(
            "RefNotPermitted",
            format!("no ReferenceGrant in the namespace {} allows the backend {key}", key.namespace),
        ));
    }
    let service = cluster
        .get(&SERVICE, key)
        .ok_or_else(|| Fault::new("BackendNotFound", format!("the Service {key} does not exist")))?;
    if parent.protocol.is_some()
        && key.namespace != planner.settings.sync.write_namespace
        && cluster.mesh_namespace(planner.settings, &key.namespace).is_none()
    {
        return Err(Fault::new(
            "RefNotPermitted",
            format!("the namespace of the Service {key} is not in the mesh: label it"),
        ));
    }
    let port = match port_number(&backend["port"]) {
        Some(port) => tcp_ports(service).any(|(number, _)| number == port).then_some(port),
        None => planner.destinations.default_ports(service).first().copied(),
    };
    planner.destinations.check_backend(service, port.unwrap_or_default()).map_err(Fault::with("UnsupportedValue"))?;
    let missing = || Fault::new("BackendNotFound", format!("the Service {key} has no port {}", backend["port"]));
    let port = port.ok_or_else(missing)?;
    // A Gateway lends its identity to the backends of other namespaces, which must not pass its calls on to third ones.
    if parent.protocol.is_none() && parent.namespace != key.namespace {
        for name in planner.destinations.foreign_targets(planner.entries, service, port) {
            let (namespace, local) = split(&name);
            let from = (route.resource.kind, key.namespace.as_str());
            let to = Key::new(namespace, local);
            if namespace == key.namespace || !may_refer(cluster, from, (SERVICE.kind, &to)) {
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
    let targets = compiled.iter().map(|one| text(&one.route["Destination"]["Service"]).to_owned());
    targets.filter(|name| entries.wanted.contains_key(&(Kind::ServiceSplitter, name.clone()))).collect()
}

/// Removes the splitters of a route that is refused.
pub(super) fn remove_splitters(entries: &mut Entries<'_>, compiled: &[Compiled]) {
    for name in splitters(entries, compiled) {
        entries.wanted.remove(&(Kind::ServiceDefaults, name.clone()));
        entries.wanted.remove(&(Kind::ServiceSplitter, name));
    }
}

fn fields(service: &str) -> Map<String, Value> {
    Map::from_iter([("Service".to_owned(), json!(service))])
}

/// The fields of a `service-splitter`. Each share has a target, a weight, and the other fields of its split. The sum of
/// the weights must be above 0.
pub(super) fn splitter(shares: impl Iterator<Item = (String, f64, Value)>) -> Value {
    let mut merged = Vec::<(String, f64, Value)>::new();
    for share in shares {
        match merged.iter_mut().find(|known| known.0 == share.0) {
            Some(known) => known.1 += share.1,
            None => merged.push(share),
        }
    }
    let total: f64 = merged.iter().map(|share| share.1).sum();
    // Rounding the running sum makes the hundredths of a percent add up to 100 %.
    let mut sum = 0.0;
    let mut given = 0.0;
    let split = |(target, weight, mut split): (String, f64, Value)| {
        sum += weight;
        let until_here = (sum / total * 10_000.0).round();
        split["Weight"] = json!((until_here - std::mem::replace(&mut given, until_here)) / 100.0);
        split["Service"] = json!(target);
        split
    };
    json!({"Splits": merged.into_iter().map(split).collect::<Vec<_>>()})
}
