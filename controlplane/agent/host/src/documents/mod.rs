//! Consul's documents that both requests and snapshots contain, with their conversion into the model.

pub mod acl;
pub mod catalog;
pub mod certificates;
pub mod namespace;
