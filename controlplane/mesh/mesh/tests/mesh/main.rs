//! Tests of authorization and plans.
#![allow(clippy::unwrap_used)]

mod api_gateway;
mod authz;
mod default_policy;
mod peers;
