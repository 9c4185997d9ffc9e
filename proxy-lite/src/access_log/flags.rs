//! Response flags: why a request or a connection failed, in Envoy's abbreviations.

use std::ops::BitOr;

/// A set of response flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flags(u32);

/// Each response flag with its short and its long name, in the order in which Envoy writes them.
const NAMES: &[(Flags, &str, &str)] = &[
    (Flags::NO_HEALTHY_UPSTREAM, "UH", "NoHealthyUpstream"),
    (Flags::UPSTREAM_REQUEST_TIMEOUT, "UT", "UpstreamRequestTimeout"),
    (Flags::LOCAL_RESET, "LR", "LocalReset"),
    (Flags::UPSTREAM_REMOTE_RESET, "UR", "UpstreamRemoteReset"),
    (Flags::UPSTREAM_CONNECTION_FAILURE, "UF", "UpstreamConnectionFailure"),
    (Flags::UPSTREAM_CONNECTION_TERMINATION, "UC", "UpstreamConnectionTermination"),
    (Flags::UPSTREAM_OVERFLOW, "UO", "UpstreamOverflow"),
    (Flags::NO_ROUTE_FOUND, "NR", "NoRouteFound"),
    (Flags::DELAY_INJECTED, "DI", "DelayInjected"),
    (Flags::FAULT_INJECTED, "FI", "FaultInjected"),
    (Flags::RATE_LIMITED, "RL", "RateLimited"),
    (Flags::UNAUTHORIZED_EXTERNAL_SERVICE, "UAEX", "UnauthorizedExternalService"),
    (Flags::DOWNSTREAM_CONNECTION_TERMINATION, "DC", "DownstreamConnectionTermination"),
    (Flags::UPSTREAM_RETRY_LIMIT_EXCEEDED, "URX", "UpstreamRetryLimitExceeded"),
    (Flags::STREAM_IDLE_TIMEOUT, "SI", "StreamIdleTimeout"),
    (Flags::DOWNSTREAM_PROTOCOL_ERROR, "DPE", "DownstreamProtocolError"),
    (Flags::DURATION_TIMEOUT, "DT", "DurationTimeout"),
    (Flags::UPSTREAM_PROTOCOL_ERROR, "UPE", "UpstreamProtocolError"),
    (Flags::NO_CLUSTER_FOUND, "NC", "NoClusterFound"),
    (Flags::DOWNSTREAM_REMOTE_RESET, "DR", "DownstreamRemoteReset"),
];

impl Flags {
    pub(crate) const NONE: Self = Self(0);
    pub(crate) const NO_HEALTHY_UPSTREAM: Self = Self(1);
    pub(crate) const UPSTREAM_REQUEST_TIMEOUT: Self = Self(1 << 1);
    pub(crate) const LOCAL_RESET: Self = Self(1 << 2);
    pub(crate) const UPSTREAM_REMOTE_RESET: Self = Self(1 << 3);
    pub(crate) const UPSTREAM_CONNECTION_FAILURE: Self = Self(1 << 4);
    pub(crate) const UPSTREAM_CONNECTION_TERMINATION: Self = Self(1 << 5);
    pub(crate) const UPSTREAM_OVERFLOW: Self = Self(1 << 6);
    pub(crate) const NO_ROUTE_FOUND: Self = Self(1 << 7);
    pub(crate) const RATE_LIMITED: Self = Self(1 << 8);
    pub(crate) const DOWNSTREAM_CONNECTION_TERMINATION: Self = Self(1 << 9);
    pub(crate) const UPSTREAM_RETRY_LIMIT_EXCEEDED: Self = Self(1 << 10);
    pub(crate) const STREAM_IDLE_TIMEOUT: Self = Self(1 << 11);
    pub(crate) const DOWNSTREAM_PROTOCOL_ERROR: Self = Self(1 << 12);
    pub(crate) const DURATION_TIMEOUT: Self = Self(1 << 13);
    pub(crate) const UPSTREAM_PROTOCOL_ERROR: Self = Self(1 << 14);
    pub(crate) const NO_CLUSTER_FOUND: Self = Self(1 << 15);
    pub(crate) const DOWNSTREAM_REMOTE_RESET: Self = Self(1 << 16);
    pub(crate) const DELAY_INJECTED: Self = Self(1 << 17);
    pub(crate) const FAULT_INJECTED: Self = Self(1 << 18);
    pub(crate) const UNAUTHORIZED_EXTERNAL_SERVICE: Self = Self(1 << 19);
}

impl Flags {
    /// The response flags with these short names; all flags if `names` is empty, as in the filter of an Envoy access
    /// log.
    pub(crate) fn named(names: &[String]) -> Self {
        let wanted = |short: &str| names.is_empty() || names.iter().any(|name| name == short);
        let named = NAMES.iter().filter(|(_, short, _)| wanted(short));
        named.fold(Self::NONE, |union, (flag, ..)| union | *flag)
    }

    pub(crate) const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The short names of the response flags, with commas between them; `-` if the set is empty.
    pub(crate) fn short(self) -> String {
        self.join(|(_, short, _)| short)
    }

    pub(super) fn long(self) -> String {
        self.join(|(.., long)| long)
    }

    fn join(self, name: fn(&(Self, &'static str, &'static str)) -> &'static str) -> String {
        let names: Vec<_> = NAMES.iter().filter(|(flag, ..)| self.intersects(*flag)).map(name).collect();
        if names.is_empty() { "-".to_owned() } else { names.join(",") }
    }
}

impl BitOr for Flags {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_written_in_envoys_order() {
        let flags = Flags::UPSTREAM_RETRY_LIMIT_EXCEEDED | Flags::UPSTREAM_CONNECTION_FAILURE;
        assert_eq!(flags.short(), "UF,URX");
        assert_eq!(flags.long(), "UpstreamConnectionFailure,UpstreamRetryLimitExceeded");
        assert_eq!(Flags::NONE.short(), "-");
    }

    #[test]
    fn a_filter_without_names_takes_every_flag() {
        assert!(Flags::named(&[]).intersects(Flags::DOWNSTREAM_REMOTE_RESET));
        let only = Flags::named(&["NR".to_owned()]);
        assert!(only.intersects(Flags::NO_ROUTE_FOUND) && !only.intersects(Flags::NO_CLUSTER_FOUND));
    }
}
