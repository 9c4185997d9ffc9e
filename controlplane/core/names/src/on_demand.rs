//! The names with which a transparent proxy asks for the addresses that its application calls.

use std::net::IpAddr;
use std::time::Duration;

/// The key in the xDS node metadata of a proxy that can ask. Its value is a [`list`] of the addresses that are in use.
pub const METADATA: &str = "destinations";

/// The listener filter that makes the built-in proxy ask. Versions that cannot ask reject a listener with it.
pub const FILTER: &str = "weft.on_demand";

/// The listener filter of an answer, so that such versions reject one that they find in their state directory.
pub const ANSWER_FILTER: &str = "weft.destination";

/// The setting of [`FILTER`] with a [`list`] of the CIDR blocks in which the proxy has to ask.
pub const NETWORKS: &str = "cidrs";

/// The setting of [`FILTER`] that version 0.2.0 has instead: the first bytes of the IPv4 addresses in these networks.
pub const FIRST_BYTES: &str = "networks";

/// The setting of [`FILTER`] with the time after which the proxy forgets an address without connections.
pub const IDLE_TIMEOUT_MS: &str = "idle_timeout_ms";

/// The default of that time.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// A proxy that asks for more addresses gets all destinations.
pub const ADDRESSES_MAX: usize = 512;

/// How long a connection waits for the answer about its address.
pub const WAIT_MS: u64 = 30_000;

const PREFIX: &str = "destination/";

/// The name of the resource that answers for an address: a listener for the built-in proxy, a cluster for Envoy.
#[must_use]
pub fn resource(address: impl std::fmt::Display) -> String {
    format!("{PREFIX}{address}")
}

/// The address in the name of a [`resource`].
#[must_use]
pub fn address(resource: &str) -> Option<IpAddr> {
    resource.strip_prefix(PREFIX)?.parse().ok()
}

/// Values, separated by commas.
pub fn list(values: impl IntoIterator<Item = impl ToString>) -> String {
    values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(",")
}
