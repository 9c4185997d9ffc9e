//! Tests of the decoding and validation of documents.
#![allow(clippy::unwrap_used)]

mod config_entries;
mod registrations;
