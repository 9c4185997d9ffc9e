//! Tests of the xDS resources that are compiled from a state for each proxy.
#![allow(clippy::unwrap_used)]

mod authority;
mod datacenters;
mod golden;
mod laws;
mod own_proxy;
mod render;
mod scale;
mod world;
