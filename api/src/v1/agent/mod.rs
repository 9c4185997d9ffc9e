//! `/v1/agent`: the agent itself, and the service instances and checks registered with it. These are the ones of its
//! node in the replicated catalog.

mod changes;
pub(crate) mod check;
pub(crate) mod connect;
mod describe;
mod health;
pub(crate) mod host;
mod local;
mod maintenance;
mod member;
mod metrics;
mod monitor;
mod processor;
mod reload;
mod service;
mod token;

pub(crate) use changes::changes;
pub(crate) use check::{checks, deregister_check, fail, pass, register_check, update, warn};
pub(crate) use connect::{authorize, leaf, roots};
pub(crate) use describe::{itself, version, xds};
pub(crate) use health::{health_by_id, health_by_name};
pub(crate) use host::host;
pub(crate) use maintenance::{node_maintenance, service_maintenance};
pub(crate) use member::{force_leave, join, leave, members};
pub(crate) use metrics::{metrics, stream as metrics_stream};
pub(crate) use monitor::monitor;
pub(crate) use reload::reload;
pub(crate) use service::{deregister_service, patch_service, register_service, service, services, writable_service};
pub(crate) use token::set_token;
