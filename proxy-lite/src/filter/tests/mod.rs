//! The filters, from their xDS messages to their decisions. The expected behaviour is that of Envoy.

mod ext_authz;
mod jwt_providers;
mod jwt_requirements;
mod rate_limits;
mod rbac;
mod settings;
pub(crate) mod support;
