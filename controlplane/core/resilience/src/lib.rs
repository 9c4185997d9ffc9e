//! Decides what a proxy does on a bad day. The built-in proxy and Envoy's advisor both use these types, which have no IO
//! and no clock: each time is an argument, counted from any fixed moment.
//!
//! ```text
//! caller:  Outcome of each attempt ─> Tally of each instance ─> ServiceHealth ─> ejections, failover, report
//! called:  arrivals, answers, abandoned requests ─> Limiter ─> admit, hold or shed
//! ```

pub mod admission;
pub mod health;
mod outcome;
pub mod report;
mod retry_budget;
pub mod wire;

pub use outcome::{Outcome, Tally, equivalent_status};
pub use retry_budget::RetryBudget;
