//! The controller and the chart against an API server.

mod chart;
mod faults;
mod gateway_api;
mod mirroring;
mod obstacles;
mod owners;
mod pods;
pub(crate) mod resources;
mod restore;
mod scale;
mod sync;
