//! weft's own sidecar proxy. It takes the same xDS resources as Envoy and interoperates with Envoy sidecars.
//!
//! ```text
//! control plane ─delta ADS─> xds ─Resources─> config ─Config─> each thread's listeners
//!                             ^                                      │
//!                             └──────── acknowledged once all threads work with it
//! own key ─signing request─> certificate ──────────> config
//! state on disk ─at the start, without a control plane─> xds, certificate
//! application ─> listener ─> http1 or tcp ─> endpoint, over mutual TLS ─> the other sidecar ─> its application
//! ```
//!
//! `run` starts the proxy, and returns when it ends or when another process has taken over (`hot_restart`).
//!
//! `stats` holds the counters, `reports` sends them to the control plane, `access_log` writes the access logs, and `admin` is the admin interface, which drains
//! listeners and ends the proxy through `lifecycle`.
//!
//! A resource with a field that this proxy cannot enforce is rejected as a whole, and the calls that depend on it are
//! refused.

mod access_log;
mod admin;
mod certificate;
mod clock;
mod config;
mod data;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod hot_restart;
mod http1;
mod http2;
mod ids;
mod lifecycle;
mod proxy;
mod reports;
mod run;
mod shared_limits;
mod state;
mod stats;
mod tls;
mod xds;

pub use admin::SetLogLevel;
pub use config::check_resource;
pub use hot_restart::Predecessor;
pub use run::{ControlPlane, Settings, run};
pub use state::{Saved, StateDir};
