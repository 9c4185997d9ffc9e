//! The filters that allow or refuse a call: RBAC, JWTs, rate limits and external authorization. Each file has one of
//! Envoy's filters, with its conversion from xDS. `request` and `tcp_proxy` apply the filters, and ask other services.

mod ext_authz;
pub(crate) mod jwt;
mod local_rate_limit;
mod rbac;
mod route_check;
mod settings;
mod shared_limit;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub(crate) mod tests;

pub(crate) use ext_authz::{AuthorizationService, HeaderNames};
pub(crate) use local_rate_limit::{ClientLimits, ConnectionRate, RateLimits};
pub(crate) use rbac::{ClientAddresses, RBAC, Rules, Verdict};
pub(crate) use route_check::RouteCheck;
pub(crate) use settings::{Filter, FilterSettings};
pub(crate) use shared_limit::SharedLimit;
