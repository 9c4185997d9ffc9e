//! Tests of the data that decide about access: ACLs, intentions and revocations.

mod auth_methods;
mod catalog_permissions;
mod copies;
mod denied_callers;
mod holdings;
mod intention_queries;
mod intention_writes;
mod machines;
mod peer_revocations;
mod policies;
mod revocation_rows;
pub(crate) mod support;
mod tokens;
