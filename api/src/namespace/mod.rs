//! The namespace of a request. Handlers see only full names: this module makes them from the path and the parameters, and
//! [`answers`] turns those in a response into Consul's form. There is one partition, `default`.

pub(crate) mod answers;

use http::HeaderMap;
use weft_host::Host;
use weft_model::config_entry::Kind;
use weft_model::feature::NAMESPACES;
use weft_model::health::Check;
use weft_model::names::WILDCARD;
use weft_model::names::namespace::{self, FULL_NAMES};
use weft_state::{State, StateView};

use crate::error::ApiError;
use crate::query::Query;
use crate::route::{Route, Verb};

/// The headers that [`Scope::of`] reads. Most requests have none of them.
const HEADERS: [&str; 3] = ["x-consul-namespace", "x-consul-partition", FULL_NAMES.0];

/// Paths of endpoints that have no namespaces in Consul either. They ignore the namespace and partition of a request.
const WITHOUT: [&str; 6] =
    ["/v1/catalog/nodes", "/v1/coordinate/", "/v1/event/", "/v1/namespaces", "/v1/operator/", "/v1/status/"];

/// Paths of endpoints that have namespaces only in Consul. They refuse one, because tenants would share their data.
const GLOBAL: [&str; 3] = ["/v1/acl/", "/v1/kv/", "/v1/session/"];

/// The parameters that name a service, for the endpoints whose paths begin with the first text.
const PARAMETERS: [(&str, &[&str]); 6] = [
    ("/v1/weft/edges", &["service", "from", "to"]),
    ("/v1/weft/refusals", &["service", "from", "to"]),
    ("/v1/weft/tap", &["service", "from", "to"]),
    ("/v1/weft/prove", &["from", "except", "to"]),
    ("/v1/weft/proxies", &["service"]),
    ("/v1/weft/revisions", &["name"]),
];

/// Whether an endpoint reads the namespace of a request.
pub(crate) fn applies_to(route: &Route) -> bool {
    !WITHOUT.iter().chain(&GLOBAL).any(|begin| route.path.starts_with(begin))
}

/// The namespaces that a request is about, and the form of names in its response.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Scope {
    /// Empty if the request names none; `*` for all.
    given: String,
    names_partition: bool,
    has_full_names: bool,
}

impl Scope {
    pub(crate) fn of(route: &Route, query: &Query, headers: &HeaderMap) -> Result<Self, ApiError> {
        let is_named =
            query.has("ns") || query.has("partition") || headers.keys().any(|name| HEADERS.contains(&name.as_str()));
        if !is_named || WITHOUT.iter().any(|begin| route.path.starts_with(begin)) {
            return Ok(Self::default());
        }
        let takes_wildcard = |key| route.verb == Verb::Get || (key == "ns" && route.path.starts_with("/v1/config"));
        let read = |parameter: &'static str, header: &str, check: &dyn Fn(&str) -> Result<(), String>| {
            let of_header =
                headers.get(header).map(|name| String::from_utf8_lossy(name.as_bytes())).unwrap_or_default();
            let given = [("query parameter", parameter, query.text(parameter)), ("header", header, &of_header)];
            for (place, key, name) in given {
                if !namespace::is_default(name) && (name != WILDCARD || !takes_wildcard(parameter)) {
                    check(name).map_err(|why| ApiError::bad_request(format!("Invalid {place}: {key:?} - {why}")))?;
                }
            }
            Ok::<_, ApiError>(
                given.into_iter().map(|(.., name)| name).find(|name| !name.is_empty()).unwrap_or_default().to_owned(),
            )
        };
        let given = read("ns", "X-Consul-Namespace", &|name| {
            match GLOBAL.iter().any(|it| route.path.starts_with(it)) {
                true => Err("Namespaces are a Consul Enterprise feature for keys, sessions and ACL objects: only services have them in weft".to_owned()),
                false => namespace::check(name),
            }
        })?;
        let refuse = |_: &str| Err("Partitions are a Consul Enterprise feature".to_owned());
        let names_partition = read("partition", "X-Consul-Partition", &refuse)? == namespace::DEFAULT;
        let has_full_names = headers.get(FULL_NAMES.0).is_some_and(|form| form == FULL_NAMES.1);
        Ok(Self { given, names_partition, has_full_names })
    }

    pub(crate) const fn has_full_names(&self) -> bool {
        self.has_full_names
    }

    /// Like [`Self::name`], for a config entry: `*` is the namespace of the intentions for all destinations.
    pub(crate) fn of_entries(&self) -> &str {
        &self.given
    }

    /// The namespace of the names that have none; empty for `default`.
    pub(crate) fn name(&self) -> &str {
        if matches!(self.given.as_str(), WILDCARD | namespace::DEFAULT) { "" } else { &self.given }
    }

    /// Refuses a write with the namespace `*`, unless it is one of the entry for all services.
    pub(crate) fn check_written(&self, name: &str) -> Result<(), ApiError> {
        match self.given == WILDCARD && name != namespace::ALL {
            true => Err(ApiError::bad_request("Invalid namespace: only the config entry \"*\" can be in \"*\"")),
            false => Ok(()),
        }
    }

    /// The namespace in a field of the body, or else that of the request.
    pub(crate) fn or_field(&self, field: &str) -> Result<String, ApiError> {
        namespace::check(field).map_err(|why| ApiError::bad_request(format!("Invalid Namespace: {why}")))?;
        Ok(if field.is_empty() { self.name() } else { field }.to_owned())
    }

    /// Whether a list includes the rows with this full name.
    pub(crate) fn lists(&self, state: &State, name: &str) -> bool {
        let own = || if state.is_literal(name) { namespace::DEFAULT } else { namespace::split(name).0 };
        match self.given.as_str() {
            WILDCARD => true,
            "" => self.has_full_names || matches!(own(), namespace::DEFAULT | WILDCARD),
            given => [given, WILDCARD].contains(&own()),
        }
    }

    /// Likewise for a check. Those of nodes are in each list.
    pub(crate) fn lists_check(&self, state: &State, check: &Check) -> bool {
        check.service_id.is_empty() || self.lists(state, check.service_name.as_str())
    }

    /// Likewise for a config entry. Until the cluster uses namespaces, a slash is a plain character in the name of a route
    /// or certificate, and in all names of an upgraded cluster.
    pub(crate) fn lists_entry(&self, state: &State, kind: Kind, name: &str) -> bool {
        !kind.has_namespaces()
            || self.lists(state, name)
            || (self.name().is_empty()
                && !state.uses_namespaces()
                && (!kind.is_of_service() || state.first_level() < NAMESPACES))
    }

    /// The rest of a request's path with the full name or ID.
    pub(crate) fn qualify_path(&self, route: &Route, host: &Host, rest: String) -> String {
        let ends_with = |ends: [&str; 2]| ends.iter().any(|end| route.path.ends_with(end));
        let (is_name, is_id) = (ends_with(["{service}", "{gateway}"]), ends_with(["{service_id}", "{check_id}"]));
        if let Some(local) = self.in_default(&rest).filter(|_| is_name || is_id)
            && !is_registered(host, &namespace::join(self.name(), &rest))
        {
            return local.to_owned();
        }
        match (self.name(), rest.split_once('/')) {
            (_, Some((kind, name))) if route.path == "/v1/config/{kind}/{name}" => match Kind::parse(kind) {
                Some(known) if !known.has_namespaces() => rest,
                _ if self.given == WILDCARD && name == WILDCARD => format!("{kind}/{}", namespace::ALL),
                Some(known) if self.name().is_empty() && known.is_of_service() => {
                    let is_stored = StateView::new(&host.store.current()).config_entry(known, name).is_some();
                    format!("{kind}/{}", self.in_default(name).filter(|_| !is_stored).unwrap_or(name))
                }
                _ if self.name().is_empty() => rest,
                _ => format!("{kind}/{}", namespace::qualify(self.name(), name)),
            },
            ("", _) => rest,
            (own, _) if is_name => namespace::qualify(own, &rest),
            (own, _) if is_id => namespace::join(own, &rest),
            _ => rest,
        }
    }

    /// The name or ID for which a client with full names has written `default/NAME`.
    fn in_default<'a>(&self, full: &'a str) -> Option<&'a str> {
        full.strip_prefix("default/").filter(|local| self.has_full_names && !local.is_empty() && !local.contains('/'))
    }

    /// The parameters of a request with full names.
    pub(crate) fn qualify_query(&self, route: &Route, mut query: Query) -> Query {
        let is_global = || Kind::parse(query.text("kind")).is_some_and(|kind| !kind.has_namespaces());
        if let Some((_, names)) = PARAMETERS.iter().find(|(begin, _)| route.path.starts_with(begin) && !is_global()) {
            query
                .values_mut(names)
                .filter(|value| *value != WILDCARD || route.path.starts_with("/v1/weft/revisions"))
                .for_each(|value| *value = namespace::qualify(self.name(), value));
        }
        query
    }
}

/// Whether a service has exactly this name, or an instance or check of the agent this ID.
fn is_registered(host: &Host, text: &str) -> bool {
    let (state, node) = (host.store.current(), &host.agent.node.name);
    let view = StateView::new(&state);
    view.service(node, &text.into()).is_some()
        || view.check(node, &text.into()).is_some()
        || !view.instances(&text.into()).is_empty()
}
