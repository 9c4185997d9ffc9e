//! Turns the full names and IDs in a response into the form of Consul Enterprise: local ones, with the namespace in a field
//! beside them.

use std::sync::Arc;

use serde_json::{Map, Value};
use weft_model::config_entry::namespaces::to_consul_form;
use weft_model::names::namespace::{self, DEFAULT};
use weft_state::State;

use crate::call::Call;

/// The fields with the name of a service, each with the field for its namespace.
const NAMES: [(&str, &str); 4] = [
    ("Service", "Namespace"),
    ("ServiceName", "Namespace"),
    ("SourceName", "SourceNS"),
    ("DestinationName", "DestinationNS"),
];

/// The fields with a name or ID in the namespace of their row.
const LOCAL: [&str; 6] =
    ["ID", "ServiceID", "CheckID", "AliasService", "DestinationServiceName", "DestinationServiceID"];

/// The fields whose keys are chosen by users.
const OPAQUE: [&str; 8] =
    ["Meta", "NodeMeta", "ServiceMeta", "Config", "Header", "EnvoyExtensions", "Permissions", "Match"];

/// The endpoints that return an object whose keys are names or IDs, with the JSON pointer to it.
const KEYED: [(&str, &str); 4] = [
    ("/v1/catalog/services", ""),
    ("/v1/agent/services", ""),
    ("/v1/agent/checks", ""),
    ("/v1/catalog/node/{node}", "/Services"),
];

/// The beginnings of the paths of the endpoints with services in their responses.
const OF_CATALOG: [&str; 9] = [
    "/v1/agent/check",
    "/v1/agent/connect/ca/leaf/",
    "/v1/agent/health/",
    "/v1/agent/service",
    "/v1/catalog/",
    "/v1/health/",
    "/v1/internal/ui/",
    "/v1/query",
    "/v1/txn",
];

/// Likewise for those whose responses name services of other namespaces than the request's.
const OF_POLICY: [&str; 4] =
    ["/v1/connect/intentions", "/v1/discovery-chain/", "/v1/exported-services", "/v1/imported-services"];

/// Likewise for those that list the services of a gateway, which may be in any namespace.
const OF_GATEWAYS: [&str; 2] = ["/v1/catalog/gateway-services/", "/v1/internal/ui/gateway-services-nodes/"];

/// Likewise for those that return ACL objects.
const OF_ACLS: [&str; 5] =
    ["/v1/acl/auth-method", "/v1/acl/binding-rule", "/v1/acl/polic", "/v1/acl/role", "/v1/acl/token"];

/// How the response to one request is converted.
pub(crate) struct Conversion {
    path: &'static str,
    /// Whether the request names another namespace than `default`, or all.
    is_asked: bool,
    /// Whether full names are split.
    splits: bool,
    /// Whether the request names the namespace `default`, and the partition. Its rows then name them too, because Terraform
    /// replaces a resource whose namespace or partition it does not read back.
    names_default: bool,
    names_partition: bool,
    own: String,
    state: Arc<State>,
}

impl Conversion {
    /// `None` if the response stays as it is.
    pub(crate) fn of(call: &Call) -> Option<Self> {
        let (path, is_asked) = (call.path, !namespace::is_default(&call.scope.given));
        let is_below = |all: &[&str]| all.iter().any(|begin| path.starts_with(begin));
        let (names_default, names_partition) = (call.scope.given == DEFAULT, call.scope.names_partition);
        let splits = path.starts_with("/v1/config/")
            || (is_asked && is_below(&OF_CATALOG))
            || (names_default && is_below(&OF_GATEWAYS))
            || (is_below(&OF_POLICY) && (is_asked || call.host.store.current().uses_namespaces()));
        let applies = splits || ((names_default || names_partition) && (is_below(&OF_CATALOG) || is_below(&OF_ACLS)));
        (applies && !call.scope.has_full_names).then(|| Self {
            path,
            is_asked,
            splits,
            names_default,
            names_partition,
            own: call.scope.name().to_owned(),
            state: call.host.store.current(),
        })
    }

    /// Converts a whole response.
    pub(crate) fn response(&self, value: &mut Value) {
        self.rows(value);
        let keyed = KEYED.iter().find(|(path, _)| *path == self.path).and_then(|(_, at)| value.pointer_mut(at));
        if let Some(Value::Object(rows)) = keyed {
            *rows = std::mem::take(rows).into_iter().map(|(key, row)| (local(&self.own, &key).into(), row)).collect();
        }
    }

    /// Converts a row, or a list of rows.
    pub(crate) fn rows(&self, value: &mut Value) {
        match value {
            Value::Array(rows) => rows.iter_mut().for_each(|row| self.rows(row)),
            _ if self.path.starts_with("/v1/config/") => {
                to_consul_form(value, self.is_asked);
                let name = value["Name"].as_str().unwrap_or_default().to_owned();
                value.as_object_mut().into_iter().for_each(|entry| self.label(entry, Some(&name)));
            }
            Value::Object(row) if self.path.starts_with("/v1/acl/") => self.label(row, Some("")),
            Value::Object(row) => {
                if self.splits {
                    self.object(row, "", DEFAULT);
                }
                if self.names_default || self.names_partition {
                    self.label_catalog(value);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }

    /// Labels the instances, checks and nodes in a value.
    fn label_catalog(&self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.label_catalog(item)),
            Value::Object(object) => {
                let text = |field: &str| object.get(field).and_then(Value::as_str).map(str::to_owned);
                let name = text("Service").or_else(|| text("ServiceName"));
                if name.is_some() || text("Node").is_some() {
                    self.label(object, name.as_deref());
                }
                let is_plain = |key: &str| !OPAQUE.contains(&key) && !key.ends_with("TaggedAddresses");
                object.iter_mut().filter(|(key, _)| is_plain(key)).for_each(|(_, inner)| self.label_catalog(inner));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }

    /// Adds the `default` that the request has named. An object without a `name` has no namespace.
    fn label(&self, object: &mut Map<String, Value>, name: Option<&str>) {
        let is_in_default = name.is_some_and(|name| namespace::split(name).0 == DEFAULT || self.state.is_literal(name));
        for (field, is_named) in
            [("Namespace", self.names_default && is_in_default), ("Partition", self.names_partition)]
        {
            if is_named {
                object.entry(field).or_insert(DEFAULT.into());
            }
        }
    }

    /// Converts the value of the field `key`, in a row of the namespace `outer`.
    fn object(&self, object: &mut Map<String, Value>, key: &str, outer: &str) {
        let pairs: &[_] = match key {
            "Upstreams" => &[("DestinationName", "DestinationNamespace")],
            "Gateway" | "Service" if object.contains_key("Name") => &[("Name", "Namespace")],
            "" if self.path == "/v1/internal/ui/services" => &[("Name", "Namespace")],
            _ => &NAMES,
        };
        let mut own = outer.to_owned();
        for (name, field) in pairs {
            let Some(Value::String(full)) = object.get_mut(*name).filter(|name| **name != "") else { continue };
            own = if self.state.is_literal(full) { DEFAULT } else { namespace::split(full).0 }.to_owned();
            *full = local(&own, full).to_owned();
            if self.is_asked || own != DEFAULT {
                object.insert((*field).to_owned(), own.as_str().into());
            }
        }
        for (key, value) in object.iter_mut().filter(|(key, _)| !OPAQUE.contains(&key.as_str())) {
            match value {
                Value::String(text) if LOCAL.contains(&key.as_str()) => *text = local(&own, text).to_owned(),
                Value::Object(inner) => self.object(inner, key, &own),
                Value::Array(items) => {
                    items.iter_mut().filter_map(Value::as_object_mut).for_each(|inner| self.object(inner, key, &own));
                }
                Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
            }
        }
    }
}

/// A full name or ID without this namespace.
fn local<'a>(own: &str, full: &'a str) -> &'a str {
    let (namespace, local) = namespace::split(full);
    if namespace == own { local } else { full }
}
