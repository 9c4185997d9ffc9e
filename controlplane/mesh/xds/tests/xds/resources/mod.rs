//! Tests of the xDS resources that are compiled from a state for each proxy.

pub(crate) mod authority;
mod built_in_proxy;
mod containers;
mod custom_listener;
mod datacenters;
mod default_timeout;
mod dry_run;
mod envoy_versions;
mod gateway_paths;
mod gateway_routes;
pub(crate) mod golden;
mod growth;
mod installations;
mod last_resort;
mod laws;
mod misdirected;
mod on_demand;
mod passed_filters;
mod remote_addresses;
mod render;
mod revocations;
mod revoked;
mod scale;
mod unused_filters;
mod without_ipv6;
pub(crate) mod world;
