//! The table of the limits that a mesh can grow into. The maximum of each stays with the code that enforces it.
//!
//! A limit on one request has no row, because its sender gets the error. Neither has a cache that drops its oldest entry.

/// What a full limit causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Writes, connections or calls fail.
    Refusal,
    /// Work is delayed, or reports are incomplete.
    Degradation,
}

impl Effect {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Refusal => "refusal",
            Self::Degradation => "degradation",
        }
    }
}

/// The description of a limit.
#[derive(Debug)]
pub struct Row {
    /// The name in metrics and in the API.
    pub name: &'static str,
    pub effect: Effect,
    pub counts: &'static str,
    /// What happens at the limit, and what to do about it.
    pub when_full: &'static str,
}

macro_rules! limits {
    ($($limit:ident $name:literal $effect:ident $counts:literal $when_full:literal,)*) => {
        /// A limit whose usage is measured.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Limit { $($limit,)* }

        const ALL: &[Limit] = &[$(Limit::$limit,)*];

        /// The rows, in the order of the variants.
        const ROWS: &[Row] =
            &[$(Row { name: $name, effect: Effect::$effect, counts: $counts, when_full: $when_full },)*];
    };
}

limits! {
    // The replicated state.
    StateBytes "state_bytes" Refusal "bytes of the state"
        "snapshots cannot be restored. Delete keys or services",
    StateQuota "state_quota" Refusal "bytes of data, against limits.state_max_bytes"
        "writes that add data are refused. Delete data, or raise the quota",
    StateQuotaForKeys "state_quota_for_keys" Refusal "bytes of data, against 90 % of limits.state_max_bytes"
        "new and larger keys are refused. Delete data, or raise the quota",
    ReplicatedBytes "replicated_bytes" Refusal "bytes of the rows that secondaries copy"
        "replication cannot resume. Delete unused tokens and config entries",
    Datacenters "datacenters" Refusal "other datacenters"
        "no further one can join. Forget those that are gone",
    DatacenterJoinTokens "datacenter_join_tokens" Refusal "unused join tokens of datacenters"
        "no further one is created until one is used or expires",
    ServicesOfDatacenter "services_of_datacenter" Refusal "services copied from one datacenter"
        "further ones cannot be called there. Declare only the upstreams in use",
    Peerings "peerings" Refusal "peerings"
        "no further one can be created. Delete unused ones",
    BytesOfPeer "bytes_of_peer" Refusal "bytes imported from one peer"
        "replication from the peer stops. Export fewer services there",
    ServicesOfPeer "services_of_peer" Refusal "services imported from one peer"
        "transparent proxies need a redirect for further ones",
    RouteBytesForPeer "route_bytes_for_peer" Refusal "bytes of routes exported to one peer"
        "the peer gets no routes for further services",
    RootsForPeers "roots_for_peers" Refusal "roots of a CA with peers"
        "peers refuse updates. Rotate less often",
    RevocationsOfPeering "revocations_of_peering" Refusal "revocations that one peer sends to another"
        "replication between the peers stops. Shorten LeafCertTTL",
    RevocationsBeforeUpgrade "revocations_before_upgrade" Refusal "revocations of a cluster with older servers"
        "no further certificate can be revoked. Upgrade all servers",
    Grants "grants" Refusal "grants"
        "no further one can be given until one ends",
    Invariants "invariants" Refusal "invariants"
        "no further one can be written. Combine their assertions",
    InvariantsOfNamespace "invariants_of_namespace" Refusal "invariants of one namespace"
        "no further one can be written. Combine their assertions",
    Canaries "canaries" Degradation "running canaries"
        "further ones wait",
    RememberedEdges "remembered_edges" Degradation "remembered edges between services"
        "new ones may not be remembered. Lower edge_retention_days",
    RememberedHosts "remembered_hosts" Degradation "remembered edges to outside hosts"
        "new ones may not be remembered. Lower edge_retention_days",
    RememberedPlainCallers "remembered_plain_callers" Degradation "remembered callers without TLS"
        "new ones may not be remembered. Lower edge_retention_days",
    RememberedServices "remembered_services" Degradation "services with remembered edges"
        "new ones may not be remembered. Lower edge_retention_days",
    BackupJobs "backup_jobs" Degradation "backup jobs"
        "a new one replaces the oldest. Forget retired ones",

    // Single objects that grow with the mesh.
    BytesOfEntry "bytes_of_entry" Refusal "bytes of one config entry"
        "the entry cannot be written as a whole. Shorten it",
    PermissionsOfService "permissions_of_service" Refusal "permissions in the intentions of one service"
        "no further one can be written. Combine them",
    RuleBytesOfService "rule_bytes_of_service" Refusal "bytes of the compiled intentions of one service"
        "no further one can be written. Combine permissions",
    NetworksOfService "networks_of_service" Refusal "source networks of one service"
        "no further one can be allowed. Combine them",
    UpstreamsOfProxy "upstreams_of_proxy" Refusal "upstreams of one proxy"
        "its registration is refused. Use a transparent proxy",
    ServicesOfMachine "services_of_machine" Refusal "services in the join token of one machine"
        "a token with more is refused",
    MachinesOfGroup "machines_of_group" Refusal "machines of one group"
        "further ones wait. Create a token with a higher --max-machines",
    GroupTokenHours "group_token_hours" Refusal "hours of the lifetime of a group's last join token"
        "no further machine joins. Create a new token, or revoke this one",
    GroupTokens "group_tokens" Refusal "join tokens of groups"
        "no further one can be created. Revoke unused ones",
    RememberedOfService "remembered_of_service" Degradation "remembered edges of one service and kind"
        "new ones may not be remembered. Lower edge_retention_days",
    ClaimsOfNamespace "claims_of_namespace" Refusal "service names claimed by one Kubernetes namespace"
        "it can use no further name. Delete unused claims",
    EndpointsOfService "endpoints_of_service" Degradation "endpoints without a sidecar of one Kubernetes Service"
        "further ones get no calls. Add its pods to the mesh",

    // Each replica of the Kubernetes controller.
    WebhookConnections "webhook_connections" Refusal "connections to the webhooks of a Kubernetes controller"
        "further ones are closed, and pods cannot start. Add replicas",
    WebhookConnectionsOfClient "webhook_connections_of_client" Degradation "connections of one address to these webhooks"
        "further ones are closed",
    WebhookRequests "webhook_requests" Degradation "admission reviews, or logins of pods, in progress"
        "further ones wait. Add replicas",

    // Each server.
    ServerConnections "server_connections" Refusal "connections of servers to the server port"
        "further ones are closed",
    AgentConnections "agent_connections" Refusal "connections of client agents"
        "further ones are closed. Add servers",
    DatacenterConnections "datacenter_connections" Refusal "connections of datacenters, peers and joining machines"
        "further ones are closed",
    AgentStreams "agent_streams" Refusal "open requests of one client agent or remote server"
        "further ones wait, and the agent reconnects. Spread its clients over more agents",
    ForwardedRequests "forwarded_requests" Refusal "requests on their way to one datacenter"
        "further ones are refused",
    WaitingWrites "waiting_writes" Refusal "requests that wait for proxies"
        "further ones are refused",
    Taps "taps" Degradation "taps"
        "further ones are refused",
    Edges "edges" Degradation "edges with calls in the last hour"
        "further ones have no figures",
    EdgeSubsets "edge_subsets" Degradation "subsets of edges"
        "further ones have no figures",
    EdgePorts "edge_ports" Degradation "ports of edges"
        "further ones have no figures",
    DiagnosedClusters "diagnosed_clusters" Degradation "clusters whose outcomes proxies report"
        "troubleshooting lacks further ones",
    RefusedPairs "refused_pairs" Degradation "pairs of services with refused calls"
        "further ones are counted without names",
    TrialPairs "trial_pairs" Degradation "pairs of services in one trial"
        "the trial is incomplete. Try fewer changes at a time",
    RefusalSeries "refusal_series" Degradation "metric series of refused calls"
        "further pairs share one series",
    ObservedAddresses "observed_addresses" Degradation "outside hosts, or callers without TLS, in the last hour"
        "further ones are counted without names",

    // Each agent.
    OpenFiles "open_files" Refusal "open files"
        "connections fail. Raise LimitNOFILE",
    SidecarPorts "sidecar_ports" Refusal "automatic ports of sidecars"
        "no further sidecar can be registered. Raise ports.sidecar_max_port",
    TransparentPorts "transparent_ports" Refusal "outbound ports of transparent sidecars"
        "further sidecars get no free port",
    ExposedCheckPorts "exposed_check_ports" Degradation "ports of exposed checks"
        "further checks bypass the sidecar",
    HttpConnectionsOfClient "http_connections_of_client" Refusal "HTTP connections of one client address"
        "further ones are refused. Raise limits.http_max_conns_per_client",
    TlsHandshakesOfClient "tls_handshakes_of_client" Refusal "waiting TLS handshakes of one client address"
        "further connections are closed",
    EventStreams "event_streams" Refusal "event streams"
        "further ones are refused",
    LogFollowers "log_followers" Degradation "clients that follow the log"
        "further ones are refused",
    RunningChecks "running_checks" Degradation "health checks in progress"
        "further ones run late. Shorten their timeouts",
    DnsQueries "dns_queries" Refusal "DNS queries that wait for a server or a recursor"
        "further ones are dropped",
    DnsConnections "dns_connections" Refusal "DNS connections over TCP"
        "further ones are not served",

    // Each built-in proxy.
    GatewayConnections "gateway_connections" Refusal "connections of a gateway's clients"
        "the largest client loses some. Raise --max-connections",
    GatewayConnectionsOfClient "gateway_connections_of_client" Degradation "connections of one address to a gateway"
        "further ones are closed. Raise --max-connections-per-address",
    GatewayMemory "gateway_memory" Refusal "bytes of a gateway's clients"
        "the largest client loses connections. Raise --max-client-memory",
    SocketMemory "socket_memory" Degradation "bytes of a proxy's receive buffers"
        "transfers over long distances slow down. Raise the proxy's memory limit",
}

impl Limit {
    pub(super) fn named(name: &str) -> Option<Self> {
        ALL.iter().copied().find(|limit| limit.row().name == name)
    }

    #[must_use]
    pub const fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_same_table() {
        const RULE: &str = "|---|---|---|\n";
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/book/reference/limits.md");
        let page = std::fs::read_to_string(path).unwrap();
        let (text, table) = page.split_once(RULE).unwrap();

        let lines = ROWS.iter().map(|row| format!("| `{}` | {} | {} |\n", row.name, row.counts, row.when_full));
        let wanted: String = lines.collect();
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(path, [text, RULE, &wanted].concat()).unwrap();
        } else {
            assert_eq!(table, wanted, "UPDATE_GOLDEN=1 rewrites the page");
        }
    }
}
