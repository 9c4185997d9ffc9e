//! The controller and the chart against an API server.

mod chart;
mod faults;
mod gateway_api;
mod pods;
mod resources;
mod scale;
mod sync;
