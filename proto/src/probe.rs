//! The service by which proxies get the tasks of `weft verify`: generated from `weft/probe/v1/probe.proto`.

#![allow(missing_docs, unreachable_pub, clippy::all, clippy::wildcard_enum_match_arm)]

tonic::include_proto!("weft.probe.v1");
