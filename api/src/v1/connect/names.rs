//! Parses service names in query parameters, and decides whether a call is allowed.

use weft_mesh::authz::{self, Terms};
use weft_model::ServiceName;
use weft_model::config_entry::Protocol;
use weft_model::intention::{Action, Intention};
use weft_model::names::{WILDCARD, namespace};
use weft_state::StateView;

use crate::call::Call;
use crate::error::ApiError;

/// The value of a required query parameter. The request is refused if it is missing or empty.
pub(crate) fn required<'a>(call: &'a Call, name: &str) -> Result<&'a str, ApiError> {
    match call.query.get(name) {
        Some(value) if !value.is_empty() => Ok(value),
        Some(_) | None => Err(ApiError::failed(format!("required query parameter '{name}' not set"))),
    }
}

/// Parses `name`, `namespace/name` or `partition/namespace/name`. The only partition is `default`.
pub(crate) fn service(call: &Call, parameter: &str, text: &str) -> Result<ServiceName, ApiError> {
    let refuse = |reason: &str| ApiError::failed(format!("{parameter} {text:?} is invalid: {reason}"));
    if text.starts_with("peer:") {
        return Err(refuse("cannot specify a peer here"));
    }
    let parts: Vec<&str> = text.split('/').collect();
    let (outer, name) = match parts.as_slice() {
        [outer @ .., name] if outer.len() <= 2 => (outer, *name),
        _ => return Err(refuse("input can contain at most two '/'")),
    };
    if let [unknown, _] = outer
        && *unknown != weft_names::PARTITION
    {
        return Err(refuse(&format!("{unknown:?} is not known here, only \"default\"")));
    }
    if name.is_empty() {
        return Err(refuse("the name is empty"));
    }
    let own = outer.last().copied().unwrap_or(call.scope.name());
    if (own, name) != (WILDCARD, WILDCARD) {
        namespace::check(own).map_err(|why| refuse(&format!("for the namespace, {why}")))?;
    }
    Ok(ServiceName::new(own, name))
}

/// Whether `source` may call `destination`, as enforced by the proxies.
pub(crate) fn decide(call: &Call, view: &StateView<'_>, source: &ServiceName, destination: &ServiceName) -> bool {
    let terms = Terms { default: call.host.mesh.default_policy(view), protocol: Protocol::Tcp, guard_paths: true };
    authz::decide(&in_force(view, destination), terms, source, None) == Action::Allow
}

/// The enforced intentions of a destination, without the ended grants that no leader has removed yet.
pub(crate) fn in_force(view: &StateView<'_>, destination: &ServiceName) -> Vec<Intention> {
    let mut all = view.enforced_intentions_to(destination);
    all.retain(|one| one.grant.as_ref().is_none_or(|grant| weft_clock::now() < grant.end));
    all
}
