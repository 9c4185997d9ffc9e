//! `/v1/catalog`: all nodes, services and checks of the datacenter.

pub(crate) mod authorize;
pub(crate) mod central;
pub(crate) mod gateway;
pub(super) mod imported;
pub(super) mod node_name;
mod read;
pub(crate) mod tagged;
pub(crate) mod write;

pub(crate) use gateway::gateway_services;
pub(crate) use read::{connect, node, node_services, nodes, service, services};
pub(crate) use write::{deregister, register};
