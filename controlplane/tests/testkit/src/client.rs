//! An HTTP API client that tries the next server when a server does not answer.

use super::http::{Api, Reply};

/// The result of a request to the HTTP API of one server.
#[derive(Debug)]
pub enum Answer {
    Response(Box<Reply>),
    /// The server refused the connection.
    Refused,
    /// The connection to the server broke, or the request timed out.
    Failed(String),
}

/// An HTTP API client of several servers, which keeps using a server as long as it answers.
pub struct Client {
    servers: Vec<Api>,
    current: usize,
}

impl Client {
    pub fn new(servers: Vec<Api>, first: usize) -> Self {
        Self { servers, current: first }
    }

    /// Sends a request to each server at most once, until one answers with a status below 500. The error has the
    /// results of all servers.
    pub async fn ask(&mut self, method: &str, path: &str, body: &str) -> Result<Reply, String> {
        let mut failures = Vec::new();
        for _ in 0..self.servers.len() {
            match self.try_once(method, path, body).await {
                Answer::Response(reply) if reply.status < 500 => return Ok(*reply),
                other @ (Answer::Response(_) | Answer::Refused | Answer::Failed(_)) => {
                    failures.push(format!("{}: {other:?}", self.current));
                }
            }
            self.next_server();
        }
        Err(format!("{method} {path}: {failures:#?}"))
    }

    /// Sends a request only to the server that the client uses now.
    pub async fn try_once(&self, method: &str, path: &str, body: &str) -> Answer {
        match self.servers[self.current].send(method, path, body.to_owned()).await {
            Ok(reply) => Answer::Response(Box::new(reply)),
            Err(error) if error.contains("Connect") => Answer::Refused,
            Err(error) => Answer::Failed(error),
        }
    }

    /// Switches the client to the next server.
    pub fn next_server(&mut self) {
        self.current = (self.current + 1) % self.servers.len();
    }
}
