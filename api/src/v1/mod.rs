//! The endpoint handlers, one module per API area. Reads are pure functions of a view of the state.
//!
//! A handler that asks all servers declares its call beside it. The modules are public for the features that answer.

pub mod access_logs;
pub mod acl;
pub mod agent;
pub(crate) mod api_gateway;
pub mod arrival;
pub mod catalog;
pub mod changes;
pub mod config_entry;
pub mod connect;
pub mod coordinate;
pub mod datacenters;
pub mod discovery_chain;
pub mod edges;
pub mod event;
pub mod explain;
pub mod exported;
pub mod federation;
pub mod health;
pub mod impact;
mod imported;
pub mod internal_ui;
pub mod kv;
pub mod links;
pub mod lint;
pub(crate) mod machines;
pub mod nodes;
pub mod operator;
pub mod peering;
mod plan;
pub mod prove;
mod provenance;
pub mod proxies;
pub mod query;
pub mod revisions;
pub mod revived;
mod select;
pub mod session;
pub mod snapshot;
pub mod status;
pub mod stream;
pub mod topology;
pub mod trial;
pub mod txn;
pub mod virtual_ip;
pub mod weft;
