//! `extAuthz` of a TrafficPolicy: an authorization service for the rules of routes, or for some requests of a whole Gateway.

use std::collections::BTreeSet;

use serde::Deserialize;
use weft_model::config_entry::{RouteAuthorization, RouteHeader, RouteHttpMatch};
use weft_model::{Faults, GoDuration};
use weft_names::patterns::literal;

use super::backends::Compiled;
use super::matches::header_matching;
use super::rule;
use crate::kubernetes::api::{ExternalAuthFilter, ObjectRef};
use crate::kubernetes::resource::SERVICE;

/// Each rule adds a copy of all routes of its Gateway.
const RULES_MAX: usize = 8;

pub(super) const ONLY_ONE: &str =
    "a rule can have one authorization service, without rules, and only if no TrafficPolicy gives its Gateway one";

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ExtAuthz {
    backend_ref: Backend,
    grpc: bool,
    timeout: GoDuration,
    path: String,
    path_prefix: String,
    host: String,
    #[serde(rename = "signInURL")]
    sign_in_url: String,
    headers: Vec<String>,
    client_headers: Vec<String>,
    /// Empty: all requests.
    pub(super) rules: Vec<Rule>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Backend {
    name: String,
    namespace: Option<String>,
    port: Option<u16>,
}

/// The requests for which all fields hold. A host or a path may begin or end with `*`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Rule {
    hosts: Vec<String>,
    not_hosts: Vec<String>,
    paths: Vec<String>,
    not_paths: Vec<String>,
    methods: Vec<String>,
    not_methods: Vec<String>,
    without_headers: Vec<String>,
}

/// The port of a Service that gets the checks.
pub(super) struct Callee {
    pub(super) reference: ObjectRef,
    pub(super) is_grpc: bool,
    pub(super) has_tls: bool,
}

/// The authorization service of the requests of a Gateway that meet all conditions.
#[derive(Clone)]
pub(super) struct Guard {
    conditions: Vec<RouteHeader>,
    settings: RouteAuthorization,
}

impl ExtAuthz {
    /// Translates the Gateway API's own filter.
    pub(super) fn of_filter(filter: &ExternalAuthFilter) -> Result<Self, String> {
        let ObjectRef { kind, name, namespace, port, .. } = filter.backend_ref.clone();
        let grpc = filter.protocol == "GRPC";
        if filter.forward_body.is_some() || kind.is_some_and(|kind| kind != SERVICE.kind) {
            return Err("externalAuth needs a Service as its backend, and no forwardBody".to_owned());
        }
        // An empty list stands for all headers, which clients could then forge.
        if !grpc && filter.http.allowed_response_headers.is_empty() {
            return Err("externalAuth.http.allowedResponseHeaders must list the headers for the backend".to_owned());
        }

        let settings = Self {
            backend_ref: Backend { name, namespace, port },
            grpc,
            path_prefix: filter.http.path.clone(),
            headers: filter.http.allowed_response_headers.clone(),
            ..Self::default()
        };
        let mut faults = Faults::default();
        settings.validate("externalAuth", false, &mut faults);
        faults.0.first().map_or(Ok(settings), |fault| Err(fault.to_string()))
    }

    pub(super) fn validate(&self, place: &str, has_targets: bool, faults: &mut Faults) {
        if self.backend_ref.name.is_empty() {
            faults.add(format!("{place}.backendRef.name"), "must be the name of a Service");
        }

        let settings = self.settings("service".to_owned());
        settings.validate(place, faults);
        if self.grpc && settings.needs_http() {
            faults.add(format!("{place}.grpc"), "cannot be combined with path or pathPrefix");
        }

        if !self.rules.is_empty() && !has_targets {
            faults.add(
                format!("{place}.rules"),
                "needs a Gateway in targetRefs: a route selects requests by its matches",
            );
        }
        if self.rules.len() > RULES_MAX {
            faults.add(format!("{place}.rules"), format!("can have at most {RULES_MAX} items"));
        }
        for (position, given) in self.rules.iter().enumerate() {
            let criteria = RouteHttpMatch { header: given.conditions(), ..RouteHttpMatch::default() };
            if let Err(why) = given.check_wildcards().and_then(|()| rule::check([rule::respond(criteria, 500)])) {
                faults.add(format!("{place}.rules[{position}]"), why);
            }
        }
    }

    /// Whether a request may need two different checks, of which it would get only one.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        let is_same_check = self.backend_ref == other.backend_ref
            && self.grpc == other.grpc
            && self.settings(String::new()) == other.settings(String::new());
        let shares_host = self.hosts().zip(other.hosts()).is_none_or(|(own, others)| !own.is_disjoint(&others));
        !is_same_check && shares_host
    }

    /// The hosts of all checked requests; `None` unless each rule lists them without wildcards.
    fn hosts(&self) -> Option<BTreeSet<String>> {
        let is_listed =
            |rule: &Rule| !rule.hosts.is_empty() && !rule.hosts.iter().any(|host| host.contains(['*', ':']));
        let names =
            self.rules.iter().flat_map(|rule| &rule.hosts).map(|host| host.trim_end_matches('.').to_lowercase());
        (!self.rules.is_empty() && self.rules.iter().all(is_listed)).then(|| names.collect())
    }

    pub(super) fn callee(&self) -> Callee {
        let Backend { name, namespace, port } = self.backend_ref.clone();
        Callee {
            reference: ObjectRef { name, namespace, port, ..ObjectRef::default() },
            is_grpc: self.grpc,
            has_tls: false,
        }
    }

    /// `service` is the name of the backend in the mesh.
    pub(super) fn settings(&self, service: String) -> RouteAuthorization {
        let Self { timeout, path, path_prefix, host, sign_in_url, headers, client_headers, .. } = self.clone();
        RouteAuthorization { service, timeout, path, path_prefix, host, sign_in_url, headers, client_headers }
    }

    pub(super) fn guards(&self, service: String) -> Vec<Guard> {
        let settings = self.settings(service);
        if self.rules.is_empty() {
            return vec![Guard { conditions: Vec::new(), settings }];
        }
        self.rules.iter().map(|rule| Guard { conditions: rule.conditions(), settings: settings.clone() }).collect()
    }
}

impl Rule {
    fn check_wildcards(&self) -> Result<(), String> {
        let mut values = [&self.hosts, &self.not_hosts, &self.paths, &self.not_paths].into_iter().flatten();
        let is_invalid = |value: &&String| {
            let rest = value.strip_prefix('*').or(value.strip_suffix('*')).unwrap_or(value);
            value.is_empty() || rest.contains(['*', '?'])
        };
        match values.find(is_invalid) {
            Some(value) => {
                Err(format!("{value:?} must be a host or a path, with at most one * at its beginning or end"))
            }
            None => Ok(()),
        }
    }

    fn conditions(&self) -> Vec<RouteHeader> {
        // Applications take a host with a final dot for the same one.
        let fields = [
            (":authority", r"(?i:{})\.?(?::[0-9]*)?", &self.hosts, &self.not_hosts),
            (":path", r"(?:{})(?:\?.*)?", &self.paths, &self.not_paths),
            (":method", "{}", &self.methods, &self.not_methods),
        ];

        let mut conditions = Vec::new();
        for (name, frame, listed, excluded) in fields {
            for (values, invert) in [(listed, false), (excluded, true)] {
                if !values.is_empty() {
                    let patterns: Vec<_> = values.iter().map(|value| pattern(value)).collect();
                    let condition = header_matching(name, &frame.replace("{}", &patterns.join("|")));
                    conditions.push(RouteHeader { invert, ..condition });
                }
            }
        }

        let absent =
            |name: &String| RouteHeader { name: name.clone(), present: true, invert: true, ..Default::default() };
        conditions.extend(self.without_headers.iter().map(absent));
        conditions
    }
}

/// The regular expression for a value. Its wildcard does not reach into the query.
fn pattern(value: &str) -> String {
    value.split('*').map(literal).collect::<Vec<_>>().join("[^?]*")
}

/// Puts a copy of the routes in front for each guard. The first guard whose conditions hold decides about a request.
pub(super) fn guarded(guards: &[Guard], routes: Vec<Compiled>) -> Vec<Compiled> {
    let mut all = Vec::new();
    for Guard { conditions, settings } in guards {
        for route in &routes {
            let mut copy = route.clone();
            rule::criteria_of(&mut copy.route).header.extend(conditions.iter().cloned());
            copy.admission.ext_authz = Some(settings.clone());
            all.push(copy);
        }
        if conditions.is_empty() {
            return all;
        }
    }
    all.extend(routes);
    all
}

/// The bytes that routes take with their copies, if they take `bytes` without.
pub(super) fn with_copies(guards: &[Guard], routes: usize, bytes: usize) -> usize {
    let copies = guards.iter().map(|guard| bytes + routes * rule::stored_bytes(&guard.conditions));
    bytes + copies.sum::<usize>()
}
