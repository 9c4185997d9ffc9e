//! The test network of the backend `plain`, which does not need root: servers on loopback addresses, and a TCP relay in
//! front of each server's port.
//!
//! ```text
//! server 1 [127.0.30.1] --> relay [127.0.30.101 = what server 1 advertises] <-- server 2 [127.0.30.2]
//! ```
//!
//! The relay finds out which server opened a connection by looking up the owner of the socket. It handles streams, not
//! packets: it cannot drop, duplicate or reorder packets. Clients do not use the relays.

mod owner;
mod relay;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context, Result};
use tokio::sync::mpsc;

use self::relay::{Relay, Shared};
use super::{Counters, Feature, Network, Pair, Policy, ServerAddresses};

/// The test network of the backend `plain`: loopback addresses and TCP relays.
pub struct PlainNetwork {
    shared: Arc<Shared>,
    relays: mpsc::Sender<Relay>,
}

/// The capacity of the queue of new TCP relays; there are never this many servers.
const RELAYS: usize = 64;

fn server_ip(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 30, number)
}

fn relay_ip(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 30, 100 + number)
}

impl PlainNetwork {
    /// Creates a test network without servers.
    ///
    /// # Errors
    /// When the thread of the relays cannot be started.
    pub fn new(seed: u64) -> Result<Self> {
        let shared = Arc::new(Shared::new(seed));
        let (relays, mut new_relays) = mpsc::channel::<Relay>(RELAYS);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let of_thread = Arc::clone(&shared);
        let serve = async move {
            while let Some(relay) = new_relays.recv().await {
                tokio::spawn(relay.serve(Arc::clone(&of_thread)));
            }
        };
        let thread = std::thread::Builder::new().name("relays".to_owned());
        thread.spawn(move || runtime.block_on(serve)).context("start the thread of the relays")?;
        Ok(Self { shared, relays })
    }
}

impl Network for PlainNetwork {
    fn name(&self) -> &'static str {
        "plain"
    }

    fn can(&self, _: Feature) -> bool {
        false
    }

    fn attach(&self, number: u8, peer_port: u16) -> Result<ServerAddresses> {
        let listen = SocketAddr::from((relay_ip(number), peer_port));
        let target = SocketAddr::from((server_ip(number), peer_port));
        let listener =
            std::net::TcpListener::bind(listen).with_context(|| format!("bind the relay's address {listen}"))?;
        listener.set_nonblocking(true)?;
        self.relays.try_send(Relay { number, listener, target }).context("pass the relay to its thread")?;
        let ip = server_ip(number);
        let advertise = relay_ip(number);
        Ok(ServerAddresses { client: ip, bind: ip, advertise, netns: None })
    }

    fn started(&self, number: u8, pid: u32) {
        self.shared.own(number, pid);
    }

    fn set(&self, link: Pair, policy: Policy) {
        self.shared.set(link, policy);
    }

    fn heal(&self) {
        self.shared.heal();
    }

    fn counters(&self) -> BTreeMap<Pair, Counters> {
        self.shared.counters()
    }
}
