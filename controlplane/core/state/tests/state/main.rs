//! Tests of the state: commands in, replies and views out.
#![allow(clippy::unwrap_used)]

mod reported_addresses;
mod support;

mod access;
mod apply;
mod backups;
mod datacenters;
mod default_policy;
mod federation_guards;
mod growth;
mod jwt_keys;
mod laws;
mod layout;
mod levels;
mod locks;
mod machine_groups;
mod ports;
mod pruning;
mod queries;
mod recovery;
mod restore;
mod restore_guards;
mod revoked;
mod spelling;
mod transactions;
mod virtual_ips;
mod waiting;
mod write_guards;
