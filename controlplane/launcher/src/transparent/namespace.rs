//! The IO of a transparent machine in one network namespace: its rules, its cache of names, and the way to the agent.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use weft_client::failure::{Context, Failure};

use super::names::Names;
use super::rules::{DNS_PORT, TABLE, VIRTUAL_NETWORK, removal};
use crate::nftables::run;

/// The number of connections to one port of the agent from a namespace.
const RELAYED_MAX: usize = 64;

/// The route of the virtual addresses. The kernel reads this table last, for a machine without a default route.
const ROUTE: [&str; 7] = [VIRTUAL_NETWORK, "dev", "lo", "src", "127.0.0.1", "table", "default"];

#[derive(Default)]
pub(super) struct Namespace {
    /// `None`: the namespace of this process.
    file: Option<File>,
    written: Option<Written>,
    /// The tasks that serve each port.
    servers: BTreeMap<u16, JoinSet<()>>,
    of_names: Vec<Arc<UdpSocket>>,
}

struct Written {
    script: String,
    /// The rules as the kernel listed them at this generation of all its rules.
    listing: String,
    generation: Option<u32>,
}

impl Namespace {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let namespace = Self { file: Some(File::open(path)?), ..Self::default() };
        if namespace.is_at(Path::new("/proc/self/ns/net")) {
            return Err(io::Error::other("this is the namespace of the machine"));
        }
        namespace.enter(|| Ok(())).map(|()| namespace)
    }

    /// Whether a path still leads to this namespace. A restarted container has another one.
    pub(super) fn is_at(&self, path: &Path) -> bool {
        let own = self.file.as_ref().and_then(|file| file.metadata().ok());
        own.zip(path.metadata().ok()).is_some_and(|(own, now)| (own.dev(), own.ino()) == (now.dev(), now.ino()))
    }

    /// Runs a function in the namespace. Its sockets and processes stay there.
    pub(super) fn enter<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let Some(file) = &self.file else { return work() };
        let runtime = tokio::runtime::Handle::current();
        let inside = || {
            let _context = runtime.enter();
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
            work()
        };
        std::thread::scope(|scope| scope.spawn(inside).join()).map_err(|_| io::Error::other("a thread has failed"))?
    }

    fn run(&self, program: &str, arguments: &[&str], input: &str) -> Result<String, Failure> {
        self.enter(|| Ok(run(std::process::Command::new(program).args(arguments), input))).context(program)?
    }

    fn listing(&self) -> Option<String> {
        self.run("nft", &["list", "table", TABLE], "").ok()
    }

    pub(super) fn has_rules(&self) -> bool {
        self.written.is_some() || self.listing().is_some()
    }

    /// Whether this process leads all these ports to the agent.
    pub(super) fn relays(&self, ports: &[u16]) -> bool {
        ports.iter().all(|port| self.servers.contains_key(port))
    }

    /// Whether somebody has changed or removed the rules since they were written.
    pub(super) fn has_lost_rules(&mut self) -> bool {
        let generation = self.enter(generation).ok();
        if self.written.as_ref().is_none_or(|written| generation.is_some() && written.generation == generation) {
            return false;
        }
        let listing = self.listing();
        self.written.take_if(|written| Some(&written.listing) != listing.as_ref());
        self.written.iter_mut().for_each(|written| written.generation = generation);
        self.written.is_none()
    }

    /// Writes the rules unless they are in force. Returns whether it has written them.
    pub(super) fn write(&mut self, script: &str) -> Result<bool, Failure> {
        if self.written.as_ref().is_some_and(|written| written.script == script) {
            return Ok(false);
        }
        self.run("nft", &["-f", "-"], script)?;
        let generation = self.enter(generation).ok();
        let listing = self.listing().ok_or_else(|| Failure::new("the rules were removed while they were written"))?;
        if self.written.replace(Written { script: script.to_owned(), listing, generation }).is_none()
            && let Err(error) = self.run("ip", &[&["route", "replace"], &ROUTE[..]].concat(), "")
        {
            tracing::warn!("virtual addresses need a default route: {error}");
        }
        Ok(true)
    }

    pub(super) fn remove_rules(&mut self) -> Result<(), Failure> {
        self.written = None;
        // An error means that there is no such route.
        let _ = self.run("ip", &[&["route", "delete"], &ROUTE[..]].concat(), "");
        self.run("nft", &["-f", "-"], &removal()).map(drop)
    }

    /// Answers the queries that the rules redirect, unless it does so already.
    pub(super) fn serve_names(&mut self, names: &Names) -> io::Result<()> {
        if self.servers.contains_key(&DNS_PORT) {
            return Ok(());
        }
        let bind = |ip: std::net::IpAddr| std::net::UdpSocket::bind((ip, DNS_PORT));
        let (first, second) =
            self.enter(|| Ok((bind(Ipv4Addr::LOCALHOST.into())?, bind(Ipv6Addr::LOCALHOST.into()).ok())))?;
        self.serve_at([first].into_iter().chain(second).collect(), names)
    }

    pub(super) fn serve_at(&mut self, sockets: Vec<std::net::UdpSocket>, names: &Names) -> io::Result<()> {
        for socket in sockets {
            let socket = Arc::new(socket.set_nonblocking(true).and_then(|()| UdpSocket::from_std(socket))?);
            self.of_names.push(Arc::clone(&socket));
            weft_tasks::spawn_in(self.servers.entry(DNS_PORT).or_default(), names.clone().serve(socket));
        }
        Ok(())
    }

    /// Copies of the sockets at which queries arrive.
    pub(super) fn sockets(&self) -> Vec<OwnedFd> {
        self.of_names.iter().filter_map(|socket| socket.as_fd().try_clone_to_owned().ok()).collect()
    }

    /// Leads a port of 127.0.0.1 in the namespace to the same port of the machine, unless it does so already.
    pub(super) fn relay(&mut self, port: u16) -> io::Result<()> {
        if self.servers.contains_key(&port) {
            return Ok(());
        }
        let listener = self.enter(|| {
            let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
            listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener))
        })?;
        weft_tasks::spawn_in(self.servers.entry(port).or_default(), relay(listener, port));
        Ok(())
    }
}

async fn relay(listener: TcpListener, port: u16) {
    let places = Arc::new(Semaphore::new(RELAYED_MAX));
    let mut connections = JoinSet::new();
    while let Ok(place) = Arc::clone(&places).acquire_owned().await {
        let Ok((mut proxy, _)) = listener.accept().await else {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        weft_tasks::spawn_in(&mut connections, async move {
            if let Ok(mut agent) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await {
                // The proxy connects again after any error.
                let _ = (agent.set_nodelay(true), proxy.set_nodelay(true));
                let _ = tokio::io::copy_bidirectional(&mut proxy, &mut agent).await;
            }
            drop(place);
        });
    }
}

/// The number that the kernel raises with each change of any rules. Listing them every second would cost a percent of a core.
fn generation() -> io::Result<u32> {
    /// `NFNL_SUBSYS_NFTABLES` with `NFT_MSG_GETGEN`, and `NLM_F_REQUEST`.
    const GET_GENERATION: [u16; 2] = [10 << 8 | 16, 1];
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket: OwnedFd =
        rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(netlink::NETFILTER))?;
    let request = [&20_u32.to_ne_bytes()[..], GET_GENERATION.map(u16::to_ne_bytes).as_flattened(), &[0; 12]].concat();
    rustix::net::send(&socket, &request, SendFlags::empty())?;
    let mut response = [0; 256];
    rustix::net::recv(&socket, &mut response[..], RecvFlags::empty())?;
    // The first attribute, after two headers and its own, is the number. An error has another type.
    let is_generation = u16::from_ne_bytes([response[4], response[5]]) == GET_GENERATION[0] - 1;
    let number = u32::from_be_bytes([response[24], response[25], response[26], response[27]]);
    is_generation.then_some(number).ok_or_else(|| io::Error::other("the kernel does not tell the generation"))
}
