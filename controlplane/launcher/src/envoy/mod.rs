//! Runs Envoy: its bootstrap, its start and its end, its advisor, and the relay for certificates in files.

mod advisor;
pub mod bootstrap;
pub mod drain;
pub mod probes;
pub mod relay;
pub mod socket;
pub mod start;
pub mod version;
