//! Forwards DNS requests from client agents to servers.

use std::net::IpAddr;

use futures::future::BoxFuture;

use crate::settings::Settings;
use crate::truncate::Transport;

/// The connection of a client agent to the servers, for forwarding DNS requests.
pub trait Relay: Send + Sync {
    /// Forwards a DNS request in wire format with the client's address and the agent's settings. `None` if no server
    /// answers.
    fn ask(
        &self,
        request: Vec<u8>,
        transport: Transport,
        from: Option<IpAddr>,
        settings: Settings,
    ) -> BoxFuture<'static, Option<Vec<u8>>>;
}
