//! Tests of authorization, proofs, explanations and plans.
#![allow(clippy::unwrap_used)]

mod api_gateway;
mod authz;
mod default_policy;
mod explain;
mod peers;
mod topology;
