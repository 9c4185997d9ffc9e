//! The DNS interface: answers names in weft's domain from the replicated state.
//!
//! ```text
//! datagram ─> Message ─question─> ParsedName ─answer(State)─> Reply ─truncate─> datagram
//! ```
//!
//! Parsing names (`question`) and answering from the state (`answer`) are pure functions. Sockets, the clock and
//! recursors are used only at the edge ([`serve`]). By default reads are stale: every server answers from the state
//! that it has applied, also without a leader. The settings can require a newer state ([`Source`]).

mod answer;
mod elsewhere;
mod handle;
mod question;
mod record;
mod recursor;
mod relay;
mod response_cache;
mod serve;
mod settings;
mod source;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod truncate;

pub use elsewhere::OtherDatacenters;
pub use handle::{Handler, Metrics};
pub use hickory_proto::rr::Name;
pub use relay::Relay;
pub use serve::{Sockets, serve};
pub use settings::{KubernetesZone, Order, Settings, Soa, Staleness, Ttls};
pub use source::{AccessControl, Freshness, Source};
pub use truncate::Transport;
