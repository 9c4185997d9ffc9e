//! The interface between the test harness and a system under test.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::Method;
use serde_json::Value;

use crate::client::{Failure, HttpClient, Reply, Request};

/// The name, addresses and directories of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerInfo {
    pub name: String,
    pub number: u8,
    /// The number of the server's datacenter; 1 is the primary.
    pub datacenter: u8,
    pub client: Ipv4Addr,
    pub bind: Ipv4Addr,
    pub advertise: Ipv4Addr,
    pub data: PathBuf,
    /// The server's own network namespace, if it has one.
    pub netns: Option<PathBuf>,
    /// Whether the server is one of the initial servers, also after it has lost its data. In the argument `me` of
    /// [`System::args`]: whether the server must bootstrap a cluster when it starts.
    pub founder: bool,
}

/// The servers that a starting server is told about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peers {
    /// The initial servers of its datacenter.
    pub founders: Vec<ServerInfo>,
    /// The current members of its datacenter, including the starting server.
    pub members: Vec<ServerInfo>,
    /// The servers of the other datacenters.
    pub remote: Vec<ServerInfo>,
}

/// The raft state that a server reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    pub leads: bool,
    pub term: u64,
    /// The index of the last applied log entry.
    pub applied: u64,
    /// The raft state as JSON, for the checkers: the response of weft's debug endpoint, or the same fields of another
    /// system as far as it reports them.
    pub body: Value,
}

impl View {
    /// A numeric field of the reported raft state; 0 if it is missing.
    #[must_use]
    pub fn number(&self, key: &str) -> u64 {
        self.body.get(key).and_then(Value::as_u64).unwrap_or(0)
    }

    /// A boolean field of the reported raft state; false if it is missing.
    #[must_use]
    pub fn is(&self, key: &str) -> bool {
        self.body.get(key).and_then(Value::as_bool).unwrap_or(false)
    }

    /// The ids of the voters in the server's raft configuration.
    #[must_use]
    pub fn voters(&self) -> Vec<u64> {
        let members = self.body.get("Members").and_then(Value::as_array).into_iter().flatten();
        let votes = members.filter(|member| member.get("Voter").and_then(Value::as_bool).unwrap_or(false));
        votes.filter_map(|member| member.get("ID")?.as_u64()).collect()
    }
}

/// A system under test.
pub trait System: Send + Sync {
    /// The name of the system under test in run configurations and for workloads.
    fn name(&self) -> &str;
    /// The path of the system's server program.
    fn program(&self) -> PathBuf;
    /// The command-line arguments with which a server is started.
    fn args(&self, me: &ServerInfo, peers: &Peers) -> Vec<String>;
    /// The environment variables that each server gets.
    fn env(&self) -> Vec<(String, String)> {
        Vec::new()
    }
    /// The port at which each server accepts clients.
    fn client_port(&self) -> u16;
    /// The port at which each server accepts other servers.
    fn peer_port(&self) -> u16;
    /// Whether the servers exchange UDP packets.
    fn datagrams(&self) -> bool {
        false
    }
    /// Whether the shim library, which injects clock and disk faults, can be preloaded into the servers. This needs a
    /// dynamically linked program that uses the C library.
    fn preloads(&self) -> bool;
    /// Requests the raft state of a server; `None`: no response.
    fn view<'a>(&'a self, info: &'a ServerInfo) -> BoxFuture<'a, Option<View>>;
    /// Asks the leader to transfer its leadership.
    fn transfer(&self, _address: SocketAddr) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Err("not supported for this system".to_owned()) })
    }
    /// Asks a server to remove another one from the raft configuration.
    fn remove<'a>(&'a self, _address: SocketAddr, _gone: &'a ServerInfo) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Err("not supported for this system".to_owned()) })
    }
}

/// Timeout of the test harness's own requests to servers.
pub(super) const TIMEOUT: Duration = Duration::from_millis(1500);

/// Sends one request of the test harness itself.
pub(super) async fn ask(address: SocketAddr, method: Method, path: &str, body: &str) -> Result<Reply, Failure> {
    let request = Request {
        method,
        path: path.to_owned(),
        headers: Vec::new(),
        body: Bytes::copy_from_slice(body.as_bytes()),
        timeout: TIMEOUT,
    };
    HttpClient::once(None, address, request).await
}

/// Sends a GET request from within a network namespace; `None`: no response with status 200.
pub(super) async fn ask_in_namespace(netns: Option<&Path>, address: SocketAddr, path: &str) -> Option<Reply> {
    let request = Request {
        method: Method::GET,
        path: path.to_owned(),
        headers: Vec::new(),
        body: Bytes::new(),
        timeout: TIMEOUT,
    };
    let reply = HttpClient::once(netns, address, request).await.ok();
    reply.filter(|reply| reply.status == 200)
}

/// Sends a request and parses the response as JSON; `None`: no valid response with status 200.
pub(super) async fn ask_json(address: SocketAddr, method: Method, path: &str, body: &str) -> Option<Value> {
    let reply = ask(address, method, path, body).await.ok().filter(|reply| reply.status == 200)?;
    serde_json::from_slice(&reply.body).ok()
}

/// Sends a request to a server's operator API. An error contains the status and body of the response.
pub(super) async fn operator_request(address: SocketAddr, method: Method, path: &str) -> Result<(), String> {
    match ask(address, method, path, "").await {
        Ok(reply) if reply.status == 200 => Ok(()),
        Ok(reply) => Err(format!("{} {}", reply.status, String::from_utf8_lossy(&reply.body))),
        Err(Failure::NotSent(why) | Failure::Unknown(why)) => Err(why),
    }
}
