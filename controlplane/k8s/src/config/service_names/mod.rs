//! Names such as `svc:reviews`, with which a resource refers to a Service instead of an identity. No IO.
//!
//! ```text
//! resource, Accounts ─> one spec with identities for each account of its subject ─> config entries
//! ```
//!
//! Proxies know only identities. If an account stands for more than the Service, what denies applies to the whole account,
//! and what allows is left out.

mod accounts;
pub(super) mod fields;
mod rewrite;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde_json::Value;
use weft_model::config_entry::Kind;
use weft_model::names::namespace::is_valid;

pub(crate) use accounts::{Accounts, Remembered, remembered};
use fields::{Field, text};
pub(super) use rewrite::{Rewritten, SHARED, UNRESOLVED, rewrite};

use crate::kubernetes::{Key, Object};

const PREFIX: &str = "svc:";

/// Whether a name, with or without a namespace, is that of a Service.
pub(crate) fn is_service(name: &str) -> bool {
    name.splitn(2, '/').any(|part| part.starts_with(PREFIX))
}

/// All Services that a resource names.
///
/// # Errors
/// One of these names is invalid.
pub(crate) fn named_services(kind: Kind, resource: &Object) -> Result<BTreeSet<Key>, String> {
    let mut named = BTreeSet::from_iter(subject(kind, resource)?);
    for field in fields::of(kind) {
        for item in field.items(&resource.spec) {
            named.extend(in_item(resource, field, item)?);
        }
    }
    Ok(named)
}

/// The Service that a resource is about.
///
/// # Errors
/// Its name is invalid.
pub(crate) fn subject(kind: Kind, resource: &Object) -> Result<Option<Key>, String> {
    let (path, item) = if kind == Kind::ServiceIntentions {
        ("spec.destination", &resource.spec["destination"])
    } else if kind.is_of_service() {
        ("spec", &resource.spec)
    } else {
        return Ok(None);
    };
    parse(resource, item, text(item, "name")).map_err(|why| format!("{path}.name: {why}"))
}

fn in_item(resource: &Object, field: &Field, item: &Value) -> Result<Option<Key>, String> {
    parse(resource, item, field.name(item)).map_err(|why| {
        let steps: Vec<_> = ["spec", field.path, field.key].into_iter().filter(|step| !step.is_empty()).collect();
        format!("{}: {why}", steps.join("."))
    })
}

fn parse(resource: &Object, item: &Value, written: &str) -> Result<Option<Key>, String> {
    if !is_service(written) {
        return Ok(None);
    }
    if !text(item, "peer").is_empty() {
        return Err(format!("{written} is a Service of this cluster: name the service of a peer by its identity"));
    }

    let beside = text(item, "namespace");
    let (before, local) = written.split_once('/').unwrap_or((beside, written));
    let name = local.strip_prefix(PREFIX).unwrap_or_default();
    if !is_valid(name) || !(before.is_empty() || is_valid(before)) || !(beside.is_empty() || beside == before) {
        return Err(format!("expected svc:NAME or NAMESPACE/svc:NAME with one namespace, found {written:?}"));
    }

    let namespace =
        if before.is_empty() { destination_namespace(resource).unwrap_or(resource.namespace()) } else { before };
    Ok(Some(Key::new(namespace, name)))
}

/// The namespace that the sources of intentions inherit, if their destination names one.
fn destination_namespace(resource: &Object) -> Option<&str> {
    Some(text(&resource.spec["destination"], "namespace")).filter(|namespace| is_valid(namespace))
}
