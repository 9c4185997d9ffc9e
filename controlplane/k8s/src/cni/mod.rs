//! The redirection of pods without privileges in their namespaces.
//!
//! ```text
//! container runtime ─runs─> plugin ─socket─> agent ─enters the pod's network namespace─> rules of nftables
//! init container of a pod without rules ─waits, and is found by─┘
//! ```
//!
//! The plugin never fails, so that no other pod depends on weft. The init container keeps an unprotected pod from starting.
//! The exception is a pod that has joined the mesh while it ran, and so has no such container: see `proxies`.

mod agent;
mod installation;
mod network_config;
mod plugin;
pub(crate) mod proxies;
mod trial;
mod wait;

pub use agent::{Agent, Redirect};
pub use plugin::{Invocation, plugin};
pub use proxies::{Proxies, become_proxy};
pub use wait::{TEST_ADDRESS, wait};

/// The arguments of the init container that come before the flags of `weft connect redirect-traffic`.
pub(crate) const WAIT_COMMAND: [&str; 4] = ["k8s", "cni", "wait", "--"];
