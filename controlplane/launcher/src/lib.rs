//! Starts and supervises the data plane of a machine: Envoy, weft's own proxies, gRPC programs without a sidecar, and the rules
//! that redirect connections. The commands of `weft connect` read their flags, and call this crate.

mod agent_changes;
pub mod envoy;
pub mod grpc;
pub mod nftables;
pub mod supervisor;
pub mod transparent;
