//! Calls between the services of federated datacenters, with real processes: a server and a mesh gateway in each
//! datacenter, sidecars (Envoy or the built-in proxy), and backends inside the test process.
//!
//! `weft_testkit::envoy_binary` says where the tests look for Envoy.
#![allow(clippy::unwrap_used)]

mod addresses;
mod answers;
mod calls;
mod canaries;
mod demo;
mod detach;
mod enforced;
mod failover;
mod names;
mod operations;
mod paths;
mod revoked;
mod verify;
mod year;
