//! Tests of whole agents that run in the test process, and the rules for the source tree.
#![allow(unreachable_pub, clippy::unwrap_used, clippy::wildcard_enum_match_arm)]

mod support;

mod access;
mod acl_corpus;
mod agent;
mod dns;
mod rest_corpus;
mod signals;
mod tidy;
mod xds;
