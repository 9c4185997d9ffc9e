//! The flags with which `weft connect proxy` limits the clients of a gateway.

use std::fs;
use std::path::Path;
use std::time::Duration;

use weft_client::failure::Failure;
use weft_model::GoDuration;
use weft_proxy_lite::ClientLimits;

#[derive(Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Limits for the clients of a gateway")]
pub(super) struct LimitFlags {
    /// Maximum open connections from all clients together; 0 is no limit [default: 30000]
    #[arg(long, value_name = "NUMBER")]
    max_connections: Option<usize>,
    /// Maximum open connections from one client address; 0 is no limit [default: 4096 at API and ingress gateways]
    #[arg(long, value_name = "NUMBER")]
    max_connections_per_address: Option<usize>,
    /// Maximum TLS handshakes per second from one client address; 0 is no limit [default: 500 at API and ingress gateways]
    #[arg(long, value_name = "NUMBER")]
    max_handshake_rate: Option<u32>,
    /// Timeout for the PROXY header and the TLS handshake [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = timeout)]
    handshake_timeout: Option<Duration>,
    /// Timeout for the headers of a request, and for a pause in its body [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = timeout)]
    header_timeout: Option<Duration>,
    /// Minimum bytes per second in the body of a request; 0 is no limit [default: 100]
    #[arg(long, value_name = "BYTES")]
    min_body_rate: Option<u32>,
    /// Maximum memory for the connections of all clients together; 0 is no limit [default: 1024, and at most half of
    /// the container's or unit's limit]
    #[arg(long, value_name = "MIB")]
    max_client_memory: Option<usize>,
}

impl LimitFlags {
    /// The default of `--max-socket-memory` in bytes; 0 if the memory of the proxy has no limit.
    pub(super) fn socket_memory(&self) -> usize {
        let of_clients = self.max_client_memory.filter(|mib| *mib > 0).map(|mib| mib.saturating_mul(1 << 20) / 2);
        let of_process = cgroup_memory().map(|bytes| bytes / 4);
        of_clients.into_iter().chain(of_process).min().unwrap_or(0)
    }

    /// The limits of a gateway; `None` for a sidecar.
    pub(super) fn limits(&self, is_gateway: bool) -> Result<Option<ClientLimits>, Failure> {
        if !is_gateway && *self != Self::default() {
            return Err(Failure::new(
                "the flags that limit clients are only for gateways: set the limits of a sidecar in its service-defaults",
            ));
        }
        let default = ClientLimits::default();
        Ok(is_gateway.then(|| ClientLimits {
            connections: self.max_connections.unwrap_or(default.connections),
            connections_per_address: self.max_connections_per_address,
            handshake_rate: self.max_handshake_rate,
            handshake_timeout: self.handshake_timeout.unwrap_or(default.handshake_timeout),
            header_timeout: self.header_timeout.unwrap_or(default.header_timeout),
            body_rate: self.min_body_rate.unwrap_or(default.body_rate),
            memory: self.max_client_memory.map_or_else(
                || default.memory.min(cgroup_memory().unwrap_or(usize::MAX) / 2),
                |mib| mib.saturating_mul(1 << 20),
            ),
        }))
    }
}

/// The memory that the container or systemd unit of this process may use. Its pod or slice can have the lower limit.
fn cgroup_memory() -> Option<usize> {
    // Version 1 shows a huge number instead of no limit.
    const UNLIMITED: usize = usize::MAX / 4;
    const VERSIONS: [(&str, &str, &str); 2] =
        [("0::/", "/sys/fs/cgroup", "memory.max"), (":memory:/", "/sys/fs/cgroup/memory", "memory.limit_in_bytes")];

    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let mut limits = Vec::new();
    for (prefix, root, file) in VERSIONS {
        let (_, own) = groups.lines().find_map(|line| line.split_once(prefix)).unwrap_or_default();
        for group in Path::new(own).ancestors() {
            let text = fs::read_to_string(Path::new(root).join(group).join(file)).unwrap_or_default();
            limits.extend(text.trim().parse::<usize>().ok());
        }
    }
    limits.into_iter().min().filter(|bytes| *bytes < UNLIMITED)
}

fn timeout(text: &str) -> Result<Duration, String> {
    let time = GoDuration::parse(text).ok().map(|time| time.0);
    let time = time.filter(|time| !time.is_zero() && *time <= Duration::from_hours(24));
    time.ok_or_else(|| "expected a duration above 0s and up to 24h, such as 30s".to_owned())
}
