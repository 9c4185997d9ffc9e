//! Runs Envoy: its bootstrap, its start and its end, and the relay for certificates in files.

pub mod bootstrap;
pub mod drain;
pub mod probes;
pub mod relay;
pub mod start;
pub mod version;
