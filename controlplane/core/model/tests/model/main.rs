//! Tests of the decoding and validation of documents, and of the decisions about access.
#![allow(clippy::unwrap_used)]

mod acl;
mod config_entries;
mod intentions;
mod registrations;
mod revocations;
