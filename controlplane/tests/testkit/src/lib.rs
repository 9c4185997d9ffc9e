//! What tests with real processes and sockets share. Everything that a test starts here ends when it is dropped, and a
//! failed test prints the end of each log. A test fails if an Envoy [complains](envoy_complaints) about its
//! configuration.
//!
//! | to start | use |
//! |---|---|
//! | one agent on free ports | [`Agent`] |
//! | an agent, and two services with sidecars | [`Plan`] |
//! | several pairs of sidecars in front of a test's own application | [`Paths`] |
//! | servers and client agents on a subnet of their own | [`Cluster`] |
//! | datacenters with mesh gateways | [`Federation`] |
//! | Envoy or the built-in proxy | [`Sidecar`] |
//! | an application | [`Backend`] |
//! | hosts in network namespaces, and commands of their users | [`Host`] |
//! | a network with a delay | [`Link`] |
//! | processes whose wall clock jumps | [`Clock`] |
//! | an xDS stream | [`AdsClient`] |
//! | the Helm chart with its controller | [`kubernetes::Installation`] |
//!
//! Tests run in many processes at once, so they get ports from [`free_port`] and addresses from a [`Subnet`]. They wait
//! with [`until`] or [`until_ok`].
//!
//! This crate runs the [`binary`] and imports none of the agent's crates, so it compiles at the same time as they do.
#![allow(clippy::unwrap_used, clippy::new_without_default)]

mod addresses;
mod ads;
mod agent;
mod backend;
mod background_calls;
mod call;
mod client;
mod clock;
mod cluster;
pub mod corpus;
mod datacenter;
mod host;
mod http;
mod isolation;
pub mod kubernetes;
pub mod like;
mod link;
mod mesh;
mod pair;
mod path;
mod process;
mod programs;
pub mod schema;
mod scratch;
mod seed;
mod server;
mod sidecar;
mod streaming;
mod strict_envoy;
mod tls;
mod until;
mod upstream;
pub mod websocket;

pub use self::http::{Api, Reply};
pub use addresses::{Reservation, Subnet, free_port, reserve};
pub use ads::{AdsClient, Xds, grpc_channel};
pub use agent::{Agent, Storage};
pub use backend::{Backend, Body, Failure, grpc_message};
pub use background_calls::{BackgroundCalls, CallResults};
pub use call::{Http1, Line, call_once, closing_tcp, exchange, grpc, grpc_with, http2_at_once, raw, tcp};
pub use client::{Answer, Client};
pub use clock::{Clock, clock_offset};
pub use cluster::Cluster;
pub use datacenter::{Datacenter, Federation};
pub use host::{CLOSED, Host, REFUSED, TIMED_OUT};
pub use isolation::{in_own_network, in_own_process, skip, test_name};
pub use link::Link;
pub use mesh::{BuiltInProxy, Instance, Mesh, Plan, Protocol, callee, caller};
pub use pair::{first_call, pair};
pub use path::{Paths, Program, SidecarPath, serve};
pub use process::{Output, Process, repository, run};
pub use programs::{binary, build_folder, envoy_binary, envoy_version, program_from};
pub use scratch::Scratch;
pub use seed::seeded;
pub use server::{Server, Setup};
pub use sidecar::{ProxyKind, SMALL_ENVOY, Sidecar, envoy_bootstrap, state_dir};
pub use streaming::{AnyError, Chunks, HttpConnection, chunks, one_chunk, serve_http};
pub use strict_envoy::{envoy_complaints, validate_with_envoy};
pub use tls::{Handshake, Identity, OtherAuthority, any_server, envoy_client};
pub use until::{SECOND, print_times, try_until, until, until_ok};
pub use upstream::Upstream;
