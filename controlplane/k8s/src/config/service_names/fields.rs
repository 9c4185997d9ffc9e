//! The fields of resources that name services.

use serde_json::Value;
use weft_model::catalog::is_same_setting;
use weft_model::config_entry::Kind;

/// A field that names a service, other than the one that the resource is about.
pub(in crate::config) struct Field {
    /// The path of an item or a list of items. Lists add no step, and `*` is any key of a map.
    pub(super) path: &'static str,
    /// The key of the name in an item; empty if the item is the name.
    pub(super) key: &'static str,
    pub(in crate::config) role: Role,
    /// Whether an empty list would be invalid, or would match everybody.
    pub(super) needs_item: bool,
}

/// What a name does, which decides whether it may stand for more pods than its author has written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::config) enum Role {
    /// The caller of an intention.
    Source,
    /// An item that allows nothing.
    Limit,
    /// An item that gives something to a caller.
    Caller,
    /// An item that makes a service reachable.
    Exposed,
    /// Where calls go, with a field `serviceSubset` beside it.
    Target,
    /// Where calls go, without a subset.
    WholeTarget,
    /// A version of a canary: a subset, or a service of the same namespace.
    Version,
}

pub(in crate::config) fn of(kind: Kind) -> impl Iterator<Item = &'static Field> {
    let has_extensions = matches!(kind, Kind::ServiceDefaults | Kind::ProxyDefaults);
    let of_extensions = if has_extensions { OF_EXTENSIONS } else { &[] };
    FIELDS.iter().filter(move |(of, _)| *of == kind).map(|(_, field)| field).chain(of_extensions)
}

const fn field(path: &'static str, key: &'static str, role: Role) -> Field {
    Field { path, key, role, needs_item: false }
}

const fn required(path: &'static str, key: &'static str, role: Role) -> Field {
    Field { path, key, role, needs_item: true }
}

const FIELDS: &[(Kind, Field)] = &[
    (Kind::ServiceIntentions, required("sources", "name", Role::Source)),
    (Kind::ServiceDefaults, field("upstreamConfig.overrides", "name", Role::Limit)),
    (Kind::ServiceDefaults, required("rateLimits.callers", "name", Role::Limit)),
    (Kind::ServiceDefaults, field("extAuthz", "service", Role::WholeTarget)),
    (Kind::ServiceRouter, field("routes.destination", "service", Role::Target)),
    (Kind::ServiceRouter, field("routes.destination.mirror", "service", Role::Target)),
    (Kind::ServiceRouter, required("routes.match.http.callers", "", Role::Caller)),
    (Kind::ServiceSplitter, field("splits", "service", Role::Target)),
    (Kind::ServiceResolver, field("redirect", "service", Role::Target)),
    (Kind::ServiceResolver, field("failover.*", "service", Role::Target)),
    (Kind::ServiceResolver, field("failover.*.targets", "service", Role::Target)),
    (Kind::IngressGateway, required("listeners.services", "name", Role::Exposed)),
    (Kind::TerminatingGateway, field("services", "name", Role::Exposed)),
    (Kind::ExportedServices, field("services", "name", Role::Exposed)),
    (Kind::Invariant, field("never.except", "", Role::Caller)),
    (Kind::Invariant, required("never", "from", Role::Limit)),
    (Kind::Invariant, required("never", "to", Role::Limit)),
    (Kind::Invariant, field("always.except", "", Role::Caller)),
    (Kind::Invariant, field("always", "from", Role::Limit)),
    (Kind::Invariant, field("always", "to", Role::Limit)),
    (Kind::Canary, field("", "from", Role::Version)),
    (Kind::Canary, field("", "to", Role::Version)),
];

const OF_EXTENSIONS: &[Field] = &[
    field("envoyExtensions.arguments", "service", Role::WholeTarget),
    field("envoyExtensions.arguments.config.*.target.service", "name", Role::WholeTarget),
    field("envoyExtensions.arguments.patches.resourceFilter.services", "name", Role::WholeTarget),
];

impl Field {
    /// The items of a spec or of a config entry.
    pub(in crate::config) fn items<'a>(&self, document: &'a Value) -> Vec<&'a Value> {
        let mut found = vec![document];
        for step in self.path.split_terminator('.') {
            let fields = found.into_iter().filter_map(Value::as_object).flatten();
            let values = fields.filter(|(key, _)| fits(step, key)).map(|(_, value)| value);
            found =
                values.flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)).collect();
        }
        found
    }

    /// The values at the end of the path: lists, or single items.
    pub(super) fn places<'a>(&self, spec: &'a mut Value) -> Vec<&'a mut Value> {
        let mut found = vec![spec];
        for step in self.path.split_terminator('.') {
            let fields = found.into_iter().flat_map(as_items).filter_map(Value::as_object_mut).flatten();
            found = fields.filter(|(key, _)| fits(step, key)).map(|(_, value)| value).collect();
        }
        found
    }

    pub(in crate::config) fn name<'a>(&self, item: &'a Value) -> &'a str {
        if self.key.is_empty() { item.as_str().unwrap_or_default() } else { text(item, self.key) }
    }

    /// Replaces the name of an item, and removes its namespace.
    pub(super) fn rename(&self, item: &mut Value, name: &str) {
        match item.as_object_mut() {
            Some(fields) => {
                fields.retain(|key, _| !fits(self.key, key) && !fits("namespace", key));
                fields.insert(self.key.to_owned(), name.into());
            }
            None => *item = name.into(),
        }
    }
}

pub(super) fn as_items(value: &mut Value) -> &mut [Value] {
    if let Value::Array(items) = value { items } else { std::slice::from_mut(value) }
}

/// The text of a field in any spelling; empty if it is missing.
pub(in crate::config) fn text<'a>(item: &'a Value, wanted: &str) -> &'a str {
    let found = item.as_object().into_iter().flatten().find(|(key, _)| fits(wanted, key));
    found.and_then(|(_, value)| value.as_str()).unwrap_or_default().trim()
}

fn fits(step: &str, key: &str) -> bool {
    step == "*" || is_same_setting(step, key)
}
