//! Test helpers: agents, sidecars and backends that stop when dropped, clients, and waiting with a deadline.

mod agent;
mod backend;
mod background_calls;
mod call;
mod envoy;
mod http;
mod mesh;
mod ports;
mod process;
mod scratch;
mod tls;
mod until;

pub(crate) use agent::Agent;
pub(crate) use backend::{Backend, Body, Failure, grpc_message};
pub(crate) use background_calls::BackgroundCalls;
pub(crate) use call::{Http1, Line, closing_tcp, exchange, grpc, grpc_with, http2_at_once, raw, tcp};
pub(crate) use envoy::{Envoy, Xds, state_dir};
pub(crate) use http::Reply;
pub(crate) use mesh::{Instance, Mesh, OwnProxy, Plan, Protocol, callee, caller};
pub(crate) use ports::free_port;
pub(crate) use process::{Process, run};
pub(crate) use scratch::{Parallelism, Scratch};
pub(crate) use tls::{Handshake, Identity, OtherAuthority, any_server};
pub(crate) use until::{SECOND, print_times, until, until_ok};
