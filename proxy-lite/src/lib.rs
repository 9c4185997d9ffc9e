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
mod address;
mod admin;
mod buffer;
mod certificate;
mod clock;
mod config;
mod conn;
mod control_plane;
mod decode;
mod filter;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod hot_restart;
mod http1;
mod http2;
mod ids;
mod lifecycle;
mod listener;
mod matcher;
mod proxy;
mod reports;
mod request;
mod routes;
mod run;
mod state;
mod stats;
mod tcp_proxy;
mod tls;
mod upstream;
mod worker;
mod xds;

pub use admin::SetLogLevel;
pub use config::check_resource;
pub use control_plane::ControlPlane;
pub use hot_restart::Predecessor;
pub use run::{Settings, run};
pub use state::{Saved, StateDir};
