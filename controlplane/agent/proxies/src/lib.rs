//! What a server does for proxies: their xDS streams, their certificates and their shared rate limits.
//!
//! ```text
//! streams ─leaves─> authority ─who trusts a new root─> rollout ─> the ledgers of all servers
//! ```

pub mod authority;
pub mod probers;
pub mod rate_limits;
pub mod rollout;
pub mod streams;
