//! How a client agent introduces itself to the servers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_agent_link::connection::{Connection, GREETING_MAX, Greeting, RequestError};
use weft_agent_link::message::{HELLO, Hello, PROTOCOL, Welcome};
use weft_model::catalog::Node;
use weft_model::secret::Secret;

use crate::VERSION;

pub(super) struct ClientGreeting(Hello);

impl ClientGreeting {
    pub(super) fn new(node: Node) -> Self {
        Self(Hello { protocol: PROTOCOL, node, version: VERSION.to_owned() })
    }
}

impl Greeting for ClientGreeting {
    fn sought(&self) -> String {
        "any server".to_owned()
    }

    fn pause(&self) -> Duration {
        Duration::from_millis(250)
    }

    fn greet<'a>(&'a self, connection: &'a Connection) -> BoxFuture<'a, Result<BTreeSet<String>, RequestError>> {
        async {
            let welcome: Welcome = connection.ask(HELLO, &self.0, &Secret::default(), GREETING_MAX).await?;
            Ok(welcome.servers)
        }
        .boxed()
    }
}
