//! A seeded discrete-event simulation of callers, sidecars and applications.
//!
//! ```text
//! Day ─> calls ─> Balancer (built-in proxy or Envoy) ─> Sidecar ─> Application ─> Results
//! ```
//!
//! `WEFT_SEED=N` replays one seed and prints its days. `WEFT_SEEDS=N` runs N seeds, and `--nocapture` shows the margins.

mod application;
mod bad_days;
mod balancer;
mod builtin;
mod day;
mod drawn_days;
mod envoy;
mod good_days;
mod inputs;
mod mixed_timeouts;
mod results;
mod sidecar;
mod trials;
mod world;
