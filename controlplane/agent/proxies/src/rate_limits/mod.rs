//! Rate limits that all instances of a service share. Proxies ask their agent about each request (Envoy's protocol RLS).
//! The agent answers with tokens that it has leased from the leader, which counts what it has granted in the last second.
//!
//! ```text
//! proxy ─request─> Leases of a server ─wanted tokens─> Grants of the leader
//! ```
//!
//! While the leader does not answer, a server goes on for a second with as many requests as before, then it allows all.
//! A new leader has granted nothing yet.

mod grants;
mod leases;
mod service;
mod window;

pub use grants::grant_tokens;
pub use service::{RateLimits, service};
