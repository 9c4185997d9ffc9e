//! Tests of authorization and plans.
#![allow(clippy::unwrap_used)]

mod api_gateway;
mod authz;
mod default_policy;
mod guard;
mod peers;
mod revoked;
mod support;
mod virtual_ports;
