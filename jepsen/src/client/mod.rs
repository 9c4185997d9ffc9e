//! HTTP clients of the test workloads.
//!
//! A client never retries, follows no redirects and has no connection pool. It is one process of the history with at
//! most one connection. [`Failure`] says whether a request may have reached the server.

mod connection;

pub use connection::HttpClient;

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Method};

/// An HTTP request of a test client. The path includes the query.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: Method,
    pub path: String,
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
    pub timeout: Duration,
}

/// A complete response.
#[derive(Clone, Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// Why a test client got no complete response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The connection could not be opened, so nothing was sent.
    NotSent(String),
    /// The request may have reached the server and may still take effect.
    Unknown(String),
}

/// A test client: one process of the history, connected to one server.
pub trait Client: Send {
    /// The name of the server that this client talks to.
    fn server(&self) -> &str;
    /// Sends the request on the client's connection, which is opened if there is none. A failure closes the connection.
    fn request(&mut self, request: Request) -> BoxFuture<'_, Result<Reply, Failure>>;
}

/// Creates test clients for the servers of a cluster.
pub trait Connect: Send + Sync {
    /// The names of the servers that are members of the cluster now.
    fn servers(&self) -> Vec<String>;
    /// The members of the datacenter to which this server belongs.
    fn datacenter_of(&self, server: &str) -> Vec<String>;
    /// Whether the servers apply a request with an id (`X-Weft-Request-Id`) at most once.
    fn once(&self) -> bool {
        false
    }
    /// Creates a client for a server. It is a new process of the history and connects at its first request.
    fn client(&self, server: &str) -> Box<dyn Client>;
}
