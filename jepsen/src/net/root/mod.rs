//! The test network of the backend `root`: a network namespace for each server, connected by a userspace switch.
//!
//! ```text
//! server 1 [wire 10.78.0.1] -- TUN --.                     .-- TUN -- [wire 10.78.0.2] server 2
//!          [cli  10.77.0.1] -- TUN --+-- Switch (policies) +-- TUN -- [cli  10.77.0.2]
//!                     clients [cli 10.77.0.254] -- TUN ----'
//! ```
//!
//! Every packet passes through this process, so every fault can be injected and counted. The kernel removes devices and
//! namespaces together with the harness's own namespaces.

mod packet;
mod queue;
mod switch;
mod tun;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use self::switch::Switch;
use super::{CLIENTS, Counters, Feature, Network, Pair, Policy, ServerAddresses};
use crate::shell;

/// The test network of the backend `root`: network namespaces and a userspace switch.
pub struct RootNetwork {
    tool: PathBuf,
    switch: Switch,
}

/// The address from which all clients connect to servers.
const HARNESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);

fn client_ip(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, number)
}

fn wire_ip(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 78, 0, number)
}

impl RootNetwork {
    /// Creates a test network without servers. The process must already be in its own namespaces.
    ///
    /// # Errors
    /// When a device cannot be created.
    pub fn new(tool: &Path, seed: u64) -> Result<Self> {
        shell::words("ip link set lo up")?;
        std::fs::create_dir_all("/run/netns")?;
        // Hides the named network namespaces of other test runs and of the machine. The mount disappears with our mount
        // namespace.
        shell::words("mount -t tmpfs weftj /run/netns")?;
        let network = Self { tool: tool.to_owned(), switch: Switch::start(seed)? };
        let [device] = tun::open(tool, ["wj-cli"])?;
        shell::words(&format!("ip addr add {HARNESS}/24 dev wj-cli"))?;
        shell::words("ip link set wj-cli up")?;
        network.switch.attach(CLIENTS, HARNESS, device)?;
        Ok(network)
    }
}

impl Network for RootNetwork {
    fn name(&self) -> &'static str {
        "root"
    }

    fn can(&self, _: Feature) -> bool {
        true
    }

    fn attach(&self, number: u8, _peer_port: u16) -> Result<ServerAddresses> {
        let netns = format!("weftj-s{number}");
        let wire = format!("wj-w{number}");
        let cli = format!("wj-c{number}");
        let within = |line: String| shell::words(&format!("ip -n {netns} {line}"));
        shell::words(&format!("ip netns add {netns}")).context("create a network namespace")?;
        let devices = tun::open(&self.tool, [&wire, &cli])?;
        for (name, ip) in [(&wire, wire_ip(number)), (&cli, client_ip(number))] {
            shell::words(&format!("ip link set {name} netns {netns}"))?;
            within(format!("addr add {ip}/24 dev {name}"))?;
            within(format!("link set {name} up"))?;
        }
        within("link set lo up".to_owned())?;
        let [wire_device, cli_device] = devices;
        self.switch.attach(number, wire_ip(number), wire_device)?;
        self.switch.attach(number, client_ip(number), cli_device)?;
        Ok(ServerAddresses {
            client: client_ip(number),
            bind: wire_ip(number),
            advertise: wire_ip(number),
            netns: Some(PathBuf::from("/run/netns").join(netns)),
        })
    }

    fn started(&self, _: u8, _: u32) {}

    fn set(&self, link: Pair, policy: Policy) {
        self.switch.set(link, policy);
    }

    fn heal(&self) {
        self.switch.heal();
    }

    fn counters(&self) -> BTreeMap<Pair, Counters> {
        self.switch.counters()
    }
}
