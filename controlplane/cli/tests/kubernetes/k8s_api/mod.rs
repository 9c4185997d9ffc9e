//! The controller and the chart against an API server.

mod chart;
mod faults;
mod gateway_api;
mod obstacles;
mod mirroring;
mod owners;
mod pods;
pub(crate) mod resources;
mod scale;
mod sync;
