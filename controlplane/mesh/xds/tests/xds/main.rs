//! Tests of Envoy's resources, of sessions, of the ADS service, and of both with a real Envoy.
#![allow(unreachable_pub, clippy::unwrap_used)]

mod support;

mod envoy;
mod grpc;
mod laws;
mod resources;
mod rules;
