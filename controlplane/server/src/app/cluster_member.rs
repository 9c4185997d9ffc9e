//! Starts Raft on a server, with the port for other agents and the formation of the cluster.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use weft_calls::Handlers;
use weft_membership::agent_tls;
use weft_membership::autopilot::Health;
use weft_membership::clones::Clones;
use weft_membership::formation::{self, Bootstrap};
use weft_membership::heartbeats::LastSeen;
use weft_membership::node;
use weft_proxies::rate_limits;
use weft_raft::peer::{self, GrpcTransport, PeerIdentity};
use weft_raft::{Raft, Server, Transport};
use weft_settings::{Config, Endpoint, Port};
use weft_state::{State, Store};
use weft_tasks::spawn_blocking;

use crate::VERSION;
use crate::agent_sessions::AgentListener;
use crate::cluster::{self, LocalCluster};
use crate::departure::Departure;
use crate::duties::timers::{LeaderTerm, Timers};
use crate::joining::{is_alone, rejoin};
use crate::listeners::{self, Addresses};
use crate::snapshot_lint::snapshot_keys;
use crate::tasks::Tasks;

/// How long a write to the Raft log waits for its result before it fails with an unknown outcome: Consul's
/// `rpc_hold_timeout`.
const ANSWER_MAX: Duration = Duration::from_secs(7);

/// Raft on this server, with the tasks that form the cluster.
pub(super) struct ClusterMember {
    pub(super) cluster: LocalCluster,
    /// Accepts connections of client agents, and serves them once all services have started.
    pub(super) agents: Arc<AgentListener>,
    pub(super) port: ServerPort,
    pub(super) health: Health,
    pub(super) timers: Arc<Timers>,
    pub(super) last_seen: LastSeen,
}

impl ClusterMember {
    /// Starts Raft, the listener for other agents and the formation of the cluster, and registers the calls that this
    /// server answers while it leads. Does not wait until a cluster exists.
    pub(super) async fn start(
        config: &Config,
        addresses: &Addresses,
        server_listener: Option<TcpListener>,
        tasks: &mut Tasks,
    ) -> anyhow::Result<Self> {
        // Read this server's identity from the data directory, or create one.
        let is_alone = is_alone(config);
        let dir = config.data_dir.clone();
        let datacenter = config.node.datacenter.clone();
        let rejoin = rejoin(config);
        let opened = spawn_blocking(move || formation::open(dir.as_deref(), datacenter.as_str(), rejoin)).await??;
        let raft_id = opened.identity.raft_id;
        let data_dir = config.data_dir.as_deref();
        let node = Arc::new(node::describe(config, node::id(&config.node, data_dir)?, crate::full_version()));

        // Prepare mutual TLS for the connections to and from other agents.
        let peer_identity = Arc::new(PeerIdentity::new(raft_id, config.node.datacenter.as_str()));
        peer_identity.set_cluster(&opened.identity.raft_cluster().unwrap_or_default());
        let tls_config = config.clone();
        let credentials = spawn_blocking(move || agent_tls::server_tls(&tls_config, raft_id, is_alone)).await??;
        let transport: Arc<dyn Transport> = Arc::new(GrpcTransport::new(credentials.tls(), Arc::clone(&peer_identity)));

        // The port opens before Raft starts. `bootstrap` filters Raft's messages while the cluster forms, and answers
        // only hellos until it gets Raft below.
        let bootstrap = Bootstrap::new(&opened.identity);
        let agents = Arc::new(AgentListener::default());
        let stop_peers = CancellationToken::new();
        let peers = server_listener.map(|listener| {
            let inbound = Arc::clone(&bootstrap.inbound);
            let identity = Arc::clone(&peer_identity);
            let clients: Arc<dyn peer::OtherAgents> = agents.clone();
            let serving =
                peer::serve(listener, credentials.tls(), inbound, Some(clients), identity, stop_peers.clone());
            AbortOnDropHandle::new(weft_tasks::spawn(serving))
        });

        let (store, proposals) = Store::new(State::default());
        let tls = credentials.to_datacenters(&store);
        tasks.spawn("agent certificate", credentials.keep_fresh());
        let outbound = bootstrap.outbound(Arc::clone(&transport));
        let awaits_recovery = opened.identity.awaits_recovery();
        let raft_config = weft_raft::Config { awaits_recovery, ..raft_config(config, raft_id, addresses, is_alone) };
        let raft = Arc::new(Raft::start(raft_config, Arc::clone(&store), proposals, outbound).await?);

        // Found or join a cluster in the background.
        let server = Server {
            name: node.name.as_str().to_owned(),
            server_id: node.id.clone(),
            address: addresses.server.clone(),
            read_replica: config.cluster.read_replica,
        };
        let to_peers = (transport, peer_identity);
        let own_identity = (server, VERSION.to_owned());
        let (formation, driver) = bootstrap.start(Arc::clone(&raft), to_peers, opened, own_identity, &config.cluster);
        tasks.adopt(driver);

        let health = Health::default();
        let timers = Timers::new(Arc::clone(&store), leads(&raft));
        let last_seen = LastSeen::default();
        let clones = Clones::default();
        let mut leader_handlers = Handlers::default();
        formation.serve(&mut leader_handlers, &raft);
        cluster::serve(&mut leader_handlers, &raft, &health, Arc::clone(&timers));
        last_seen.serve(&mut leader_handlers);
        clones.serve(&mut leader_handlers, Arc::clone(&store));
        rate_limits::grant_tokens(&mut leader_handlers, Arc::clone(&store));
        raft.serve_as_leader(leader_handlers);

        let expect = config.cluster.expect;
        let departure = Departure::default();
        // The keys that encrypt snapshots are derived from the join secrets, so a join secret also decrypts a snapshot.
        let seal_keys = snapshot_keys(config.security.encrypt.as_ref().map_or("", |secrets| secrets.reveal()));
        let join_addresses = config.cluster.join_addresses.clone();
        let cluster = LocalCluster {
            raft,
            raft_id,
            store,
            node,
            formation,
            clones,
            expect,
            departure,
            seal_keys,
            tls,
            join_addresses,
        };
        Ok(Self { cluster, agents, port: ServerPort { stop: stop_peers, task: peers }, health, timers, last_seen })
    }

    /// Releases the data directory and the port after a start that cannot continue.
    pub(super) async fn abandon(self) {
        self.cluster.raft.shutdown().await;
        self.port.close().await;
    }
}

/// The listener for other agents. It closes only after Raft has stopped.
pub(super) struct ServerPort {
    stop: CancellationToken,
    /// `None` if the server has no such port.
    task: Option<AbortOnDropHandle<()>>,
}

impl ServerPort {
    /// Returns once the port is free.
    pub(super) async fn close(self) {
        self.stop.cancel();
        if let Some(task) = self.task {
            task.abort();
            drop(task.await);
        }
    }
}

/// A function that returns the Raft term while this server is the leader.
fn leads(raft: &Arc<Raft>) -> LeaderTerm {
    // A weak reference avoids a cycle: Raft holds the request handler, which holds the session timers.
    let raft = Arc::downgrade(raft);
    Box::new(move || {
        let raft = raft.upgrade()?;
        raft.leads().then(|| raft.status().term)
    })
}

/// Binds the listener for other agents, if the server has one.
pub(super) fn servers_port(config: &Config) -> anyhow::Result<(Option<TcpListener>, u16)> {
    let port = config.listen.server_port;
    if !config.has_server_port() {
        return Ok((None, listeners::server_port(config.bind, port)?));
    }
    let bind = |port| listeners::bind("server", &Endpoint { addresses: vec![config.bind], port: Port::At(port) });
    let mut listeners = match bind(port) {
        // Several `--dev` servers may run on one machine with the same setting.
        Err(error) if config.dev => {
            tracing::warn!("{error:#}; the server takes a free port");
            bind(0)?
        }
        bound => bound?,
    };
    let port = listeners::address(&listeners)?.map_or(port, |address| address.port());
    Ok((listeners.pop(), port))
}

/// Derives Raft's settings from the agent's configuration. In release builds, `log_kept` cannot be lower than its
/// default. `is_alone` means that this server expects no other servers and has none to join.
fn raft_config(config: &Config, raft_id: u64, addresses: &Addresses, is_alone: bool) -> weft_raft::Config {
    let default = weft_raft::Config::default();
    // Development builds, which alone unwind, accept a shorter log, so that tests reach its purges.
    let kept_min = if cfg!(panic = "unwind") && config.cluster.log_kept > 0 { 0 } else { default.log_kept };
    // An operator who asks for more entries gets them, unless the configuration also limits the bytes.
    let default_bytes = if config.cluster.log_kept > default.log_kept { u64::MAX } else { default.log_bytes_max };

    let config = weft_raft::Config {
        data_dir: config.data_dir.clone(),
        node_id: raft_id,
        address: addresses.server.clone(),
        snapshot_after: config.cluster.snapshot_after,
        log_kept: config.cluster.log_kept.max(kept_min),
        log_bytes_max: config.cluster.log_bytes_max.unwrap_or(default_bytes),
        propose_timeout: ANSWER_MAX,
        ..default.with_multiplier(f64::from(config.cluster.raft_multiplier))
    };
    if !is_alone {
        return config;
    }

    // A single server has no peers to wait for, so short election timeouts are safe.
    weft_raft::Config {
        heartbeat: Duration::from_millis(50).min(config.heartbeat),
        election_timeout: Duration::from_millis(150).min(config.election_timeout),
        ..config
    }
}
