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
    StateBytes "state_bytes" Refusal "bytes of the servers' data, as written to a snapshot"
        "new snapshots are too large to restore. Delete KV keys or services",
    StateQuota "state_quota" Refusal "bytes of the servers' data, against limits.state_max_bytes"
        "most writes that add data are refused. Delete data, or raise the quota",
    StateQuotaForKeys "state_quota_for_keys" Refusal "bytes of all data, against 90 % of limits.state_max_bytes"
        "writes that add or enlarge KV keys are refused. Delete data, or raise the quota",
    ReplicatedBytes "replicated_bytes" Refusal "bytes that secondary datacenters copy from the primary"
        "replication cannot start, or resume after an interruption. Delete unused ACL tokens and config entries",
    Datacenters "datacenters" Refusal "other datacenters in the federation"
        "no more datacenters can join. Remove retired ones with weft datacenter forget",
    DatacenterJoinTokens "datacenter_join_tokens" Refusal "unused tokens for joining the federation"
        "no more tokens can be created until one is used or expires",
    ServicesOfDatacenter "services_of_datacenter" Refusal "services copied from one remote datacenter"
        "proxies cannot call additional services in that datacenter. Declare only the upstreams in use",
    Peerings "peerings" Refusal "cluster peerings"
        "no more peerings can be created. Delete unused ones",
    BytesOfPeer "bytes_of_peer" Refusal "bytes imported from one cluster peer"
        "replication from the peer stops. Have the peer export fewer services",
    ServicesOfPeer "services_of_peer" Refusal "services imported from one cluster peer"
        "transparent proxies reach additional services only through a service-resolver redirect",
    RouteBytesForPeer "route_bytes_for_peer" Refusal "bytes of routing rules exported to one cluster peer"
        "additional services are exported without their routing rules",
    RootsForPeers "roots_for_peers" Refusal "CA root certificates that this cluster sends to its peers"
        "peers refuse updates from this cluster. Rotate the root less often",
    RevocationsOfPeering "revocations_of_peering" Refusal "certificate revocations sent to or from one peer"
        "replication between the peers stops. Shorten LeafCertTTL, so that revocations expire sooner",
    RevocationsBeforeUpgrade "revocations_before_upgrade" Refusal
        "certificate revocations, until all servers are upgraded"
        "no more certificates can be revoked. Upgrade all servers to lift this limit",
    Grants "grants" Refusal "grants (temporary access to a service)"
        "no more grants can be created until one expires or is revoked",
    Invariants "invariants" Refusal "invariants (assertions that intentions must satisfy)"
        "no more invariants can be created. Put several assertions into one invariant",
    InvariantsOfNamespace "invariants_of_namespace" Refusal "invariants (policy assertions) in one namespace"
        "no more invariants can be created in that namespace. Put several assertions into one invariant",
    Canaries "canaries" Degradation "canary releases in progress"
        "weft canary start refuses additional releases, and new canary config entries wait until their Deadline",
    RememberedEdges "remembered_edges" Degradation "caller and destination pairs in the stored call history"
        "new pairs are recorded only for services that have fewer than five. Lower edge_retention_days",
    RememberedHosts "remembered_hosts" Degradation "service and egress host pairs in the stored call history"
        "new hosts are recorded only for services that have fewer than five. Lower edge_retention_days",
    RememberedPlainCallers "remembered_plain_callers" Degradation "plaintext callers in the stored call history"
        "new callers are recorded only for services that have fewer than five. Lower edge_retention_days",
    RememberedServices "remembered_services" Degradation "services in the stored call history"
        "additional services get no call history. Lower edge_retention_days",
    BackupJobs "backup_jobs" Degradation "backup jobs whose last result the servers track"
        "the servers stop tracking an old job when a new one reports",

    // Single objects that grow with the mesh.
    BytesOfEntry "bytes_of_entry" Refusal "bytes of one config entry"
        "a request that writes a larger entry is refused. Shorten the entry",
    PermissionsOfService "permissions_of_service" Refusal "L7 permissions in the intentions to one service"
        "no more permissions can be added for that service. Combine existing ones",
    RuleBytesOfService "rule_bytes_of_service" Refusal "bytes of proxy rules built from one service's intentions"
        "writes that enlarge these intentions are refused. Combine their L7 permissions",
    NetworksOfService "networks_of_service" Refusal "source networks (CIDRs) listed for one service"
        "no more networks can be added for that service. Combine them into larger ranges",
    UpstreamsOfProxy "upstreams_of_proxy" Refusal "declared upstreams of one proxy"
        "a registration with more upstreams is refused. Use a transparent proxy",
    ServicesOfMachine "services_of_machine" Refusal "services and gateways that one joined machine may run"
        "the machine cannot be granted more services",
    MachinesOfGroup "machines_of_group" Refusal
        "machines in one group, against the highest --max-machines of its unexpired join tokens"
        "additional machines are refused, and their agents keep retrying. Create a token with a higher --max-machines",
    GroupTokenHours "group_token_hours" Refusal "hours used of a machine group's last-expiring join token"
        "the token has expired and no more machines can join. Create a new token, or revoke it if the group is retired",
    GroupTokens "group_tokens" Refusal "unexpired reusable join tokens for groups of machines"
        "no more such tokens can be created. Revoke unused ones",
    RememberedOfService "remembered_of_service" Degradation
        "destinations, egress hosts or plaintext callers (each separately) in the call history of one service"
        "new ones are recorded without their names or addresses. Lower edge_retention_days",
    ClaimsOfNamespace "claims_of_namespace" Refusal "mesh service names claimed by one Kubernetes namespace"
        "that namespace no longer becomes the owner of new names automatically. Delete unused claims",
    EndpointsOfService "endpoints_of_service" Degradation
        "endpoints without a sidecar in one Kubernetes Service, counted once per port"
        "additional endpoints get no calls from the mesh. Add the Service's pods to the mesh",

    // Each replica of the Kubernetes controller.
    WebhookConnections "webhook_connections" Refusal "connections to the webhooks of one Kubernetes controller"
        "new connections are closed, so new mesh pods may not start. Add controller replicas",
    WebhookConnectionsOfClient "webhook_connections_of_client" Degradation "Kubernetes webhook connections from one IP"
        "the controller closes new connections from that address",
    WebhookRequests "webhook_requests" Degradation
        "admission reviews or logins (each separately) in progress on one Kubernetes controller"
        "additional requests wait. Add replicas of the Kubernetes controller",

    // Each server.
    ServerConnections "server_connections" Refusal
        "connections to one server from other servers or still in their TLS handshake (in total or from one address)"
        "the server closes new connections to its server port, including those of client agents",
    AgentConnections "agent_connections" Refusal
        "connections to one server from client agents (in total or from one address)"
        "new connections are closed. Add servers",
    DatacenterConnections "datacenter_connections" Refusal
        "connections to one server from other datacenters, peers or joining machines (in total or from one address)"
        "the server closes new connections of that kind",
    AgentStreams "agent_streams" Refusal "open requests to a server from one client agent or remote server"
        "additional requests, including heartbeats, wait and can time out. Spread API clients over more agents",
    ForwardedRequests "forwarded_requests" Refusal
        "blocking queries, uploads or other API requests (each separately) being forwarded to one datacenter"
        "the server refuses additional requests of that kind for that datacenter",
    WaitingWrites "waiting_writes" Refusal "API requests that wait until proxies have applied a change"
        "that server refuses additional requests to wait",
    Taps "taps" Degradation "open weft tap sessions (live views of requests)"
        "that server refuses new sessions",
    Edges "edges" Degradation "caller and destination pairs with calls in the last hour (in total or of one caller)"
        "additional pairs are missing from the servers' traffic statistics",
    EdgeSubsets "edge_subsets" Degradation "per-subset rows in the servers' traffic statistics"
        "additional service subsets get no statistics of their own",
    EdgePorts "edge_ports" Degradation "per-port rows in the servers' traffic statistics"
        "additional service ports get no statistics of their own",
    DiagnosedClusters "diagnosed_clusters" Degradation
        "upstream clusters whose call results proxies report (in total or of one service)"
        "weft troubleshoot has no call results for additional upstreams",
    RefusedPairs "refused_pairs" Degradation
        "caller and destination pairs with denied calls (in total or of one service)"
        "denied calls of additional pairs are counted without the names",
    TrialPairs "trial_pairs" Degradation "caller and destination pairs seen in one trial of a policy change"
        "the trial's report is incomplete. Try fewer changes at a time",
    RefusalSeries "refusal_series" Degradation "metric series that count denied calls"
        "additional caller and destination pairs share one series",
    ObservedAddresses "observed_addresses" Degradation
        "egress hosts or plaintext callers (each separately) seen in the last hour (in total or of one service)"
        "additional ones are counted without their names or addresses",

    // Each agent.
    OpenFiles "open_files" Refusal "open files of one process"
        "new connections fail. Raise the file limit (LimitNOFILE in systemd)",
    SidecarPorts "sidecar_ports" Refusal "automatic ports of sidecars"
        "a sidecar without an explicit port cannot be registered on that agent. Raise ports.sidecar_max_port",
    TransparentPorts "transparent_ports" Refusal "outbound listener ports (15001-15999) used on one node"
        "a new transparent sidecar cannot be registered on that agent. Set its OutboundListenerPort",
    ExposedCheckPorts "exposed_check_ports" Degradation "ports on one node that expose health checks via sidecars"
        "additional checks connect directly to the application, bypassing the sidecar",
    HttpConnectionsOfClient "http_connections_of_client" Refusal "HTTP connections to one agent from one address"
        "new connections from that address are refused. Raise limits.http_max_conns_per_client",
    TlsHandshakesOfClient "tls_handshakes_of_client" Refusal "pending TLS handshakes from one address"
        "the agent closes new connections from that address",
    EventStreams "event_streams" Refusal "API clients that stream change events from one agent"
        "new streams are refused",
    LogFollowers "log_followers" Degradation "clients that follow the log"
        "the agent refuses additional log streams, such as weft monitor",
    RunningChecks "running_checks" Degradation "health checks in progress on one agent"
        "additional checks run late. Shorten the timeouts of slow checks",
    DnsQueries "dns_queries" Refusal
        "UDP DNS queries that wait for a server or for a recursor (each separately)"
        "the agent drops additional queries of that kind",
    DnsConnections "dns_connections" Refusal "TCP connections to one agent's DNS port"
        "additional connections wait until another one closes",

    // Each built-in proxy.
    GatewayConnections "gateway_connections" Refusal "client connections to one gateway (built-in proxy)"
        "the client address with the most connections loses some. Raise --max-connections",
    GatewayConnectionsOfClient "gateway_connections_of_client" Degradation "connections from one address to a gateway"
        "the built-in proxy closes new connections from that address. Raise --max-connections-per-address",
    GatewayMemory "gateway_memory" Refusal "bytes of memory for the clients of one gateway (built-in proxy)"
        "the client address that uses the most memory loses connections. Raise --max-client-memory",
    SocketMemory "socket_memory" Degradation
        "bytes by which one built-in proxy's receive buffers and HTTP/2 windows have grown"
        "transfers over high-latency links slow down. Raise the proxy's memory limit",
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
