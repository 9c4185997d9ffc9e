//! Tests of the ADS service over gRPC, with an in-process client for both xDS variants.

mod client;
mod server;

mod conformance;
mod end_of_streams;
mod identity;
mod invalid_requests;
mod leak;
mod ledger;
mod node;
mod slow_clients;
