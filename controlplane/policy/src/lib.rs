//! The reports about calls between services. Pure functions: no runtime, no clock.
//!
//! ```text
//! weft_mesh::call ─ the ends of a call, with the rules there ─> explanations, proofs, lint, trials, canaries, topology
//! ```
//!
//! No report reads the intentions of a service itself (`clippy.toml`), so that all of them agree.

pub mod affected;
pub mod canary;
pub mod explain;
pub mod lint;
mod openings;
pub mod prove;
pub mod suggest;
pub mod topology;
pub mod trial;
