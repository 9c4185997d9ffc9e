//! What a client agent tells the servers about its node and its process.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::Instant;
use weft_membership::clones::ProcessStamp;
use weft_model::catalog::Node;
use weft_model::secret::Secret;

use crate::connection::{Connection, GREETING_MAX, Greeting, RequestError};
use crate::message::{HELLO, Heartbeat, Hello, PROTOCOL};

/// The source of a client agent's hellos and heartbeats.
pub struct Introduction {
    node: Node,
    version: &'static str,
    /// The current agent token, which proves that the agent may claim its node.
    token: Box<dyn Fn() -> Secret + Send + Sync>,
    nonce: u64,
    sequence: AtomicU64,
    first_admitted: OnceLock<Instant>,
    /// See [`ProcessStamp::is_clone`].
    pub is_clone: bool,
}

impl Introduction {
    pub fn new(node: Node, version: &'static str, token: impl Fn() -> Secret + Send + Sync + 'static) -> Self {
        Self {
            node,
            version,
            token: Box::new(token),
            nonce: rand::random(),
            sequence: AtomicU64::new(0),
            first_admitted: OnceLock::new(),
            is_clone: false,
        }
    }

    pub fn heartbeat(&self) -> Heartbeat {
        Heartbeat { node: self.node.name.clone(), process: Some(self.stamp()) }
    }

    fn stamp(&self) -> ProcessStamp {
        ProcessStamp {
            nonce: self.nonce,
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            tenure_ms: self.first_admitted.get().and_then(|at| u64::try_from(at.elapsed().as_millis()).ok()),
            is_clone: self.is_clone,
        }
    }
}

impl Greeting for Introduction {
    fn pause(&self) -> Duration {
        Duration::from_millis(250)
    }

    fn greet<'a>(&'a self, connection: &'a Connection) -> BoxFuture<'a, Result<BTreeSet<String>, RequestError>> {
        let version = self.version.to_owned();
        let hello = Hello { protocol: PROTOCOL, node: self.node.clone(), version, process: Some(self.stamp()) };
        async move {
            let welcome = connection.ask(HELLO, &hello, &(self.token)(), GREETING_MAX).await?;
            self.first_admitted.get_or_init(Instant::now);
            Ok(welcome.servers)
        }
        .boxed()
    }
}
