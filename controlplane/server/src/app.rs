//! Assembles a server agent. In [`Agent::start`], later components depend on earlier ones; [`Agent::shutdown`] stops
//! them in reverse order.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use weft_access::Acl;
use weft_api::archive::SealKey;
use weft_api::host::{AgentInfo, Change, Cluster, Enforcement, ServerParts};
use weft_api::{ApiMetrics, Host, Limits};
use weft_calls::{AllServers, Handlers};
use weft_checks::Checks;
use weft_federation::datacenters::{self, Datacenters, LocalRollouts, Registry, WeakDatacenters};
use weft_federation::peering::Peerings;
use weft_membership::agent_tls::{self, DatacenterTls};
use weft_membership::autopilot::{Autopilot, Health};
use weft_membership::coordinates::{CatalogCoordinates, CoordinateUpdater};
use weft_membership::formation::{self, Bootstrap, Opened, OutboundFence, Rejoin};
use weft_membership::heartbeats::{self, LastSeen};
use weft_membership::node;
use weft_mesh::{Mesh, Scope};
use weft_metrics::Metrics;
use weft_model::catalog::Node;
use weft_model::{CONSUL_VERSION, Datacenter};
use weft_proxies::authority::{self, LocalAuthority, Secondaries};
use weft_proxies::rate_limits;
use weft_proxies::rollout::Rollouts;
use weft_proxies::streams::{CatchUp, LedgerView, Proxies};
use weft_raft::peer::{self, GrpcTransport, PeerIdentity};
use weft_raft::{Raft, ReadError, Server, Transport};
use weft_settings::checks::Scripts;
use weft_settings::{Config, Endpoint, Port};
use weft_state::{State, Store};
use weft_telemetry::access_logs::{self, LocalAccessLogs, TapSessions};
use weft_telemetry::edges::{self, ClusterEdges, LocalEdges};
use weft_xds::ads::{self, Ads};
use weft_xds::ledger::Ledger;

use crate::agent_sessions::{AgentHandler, AgentListener, Services};
use crate::cluster::{self, LocalCluster};
use crate::duties::timers::{LeaderTerm, Timers};
use crate::listeners::{self, Addresses, Listeners};
use crate::log::Logging;
use crate::reload::{self, Reloader, Reloads};
use crate::self_registration::{Departure, SelfRegistration};
use crate::watches::Watches;
use crate::{REVISION, VERSION, bootstrap_entries, dns, duties, grpc};

/// How long running requests may take at shutdown. Longer than `ANSWER_MAX`, so that every pending write gets a
/// response and no client is left with an unknown outcome. Blocking queries are answered at once.
const REQUEST_GRACE: Duration = Duration::from_millis(7500);

/// How long a write to the Raft log waits for its result before it fails with an unknown outcome: Consul's
/// `rpc_hold_timeout`.
const ANSWER_MAX: Duration = Duration::from_secs(7);

/// The maximum time for ending all requests and xDS streams when a server shuts down.
const DRAIN_MAX: Duration = Duration::from_secs(9);

/// A running server agent. Dropping it stops it like a crash; use [`Agent::shutdown`] for an orderly stop.
pub struct Agent {
    addresses: Addresses,
    node: Arc<Node>,
    store: Arc<Store>,
    raft: Arc<Raft>,
    cluster: LocalCluster,
    ads: Ads<Proxies>,
    reloads: Reloads,
    stop: CancellationToken,
    /// Stops the listener for other agents, only after Raft has stopped.
    stop_peers: CancellationToken,
    _peers: Option<AbortOnDropHandle<()>>,
    /// The listeners.
    listeners: JoinSet<anyhow::Result<()>>,
    /// Background tasks.
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Agent {
    /// Starts an agent, which accepts requests when this returns. A single server then also has a leader, a CA root and
    /// its catalog registration. With other servers, these follow once the cluster is formed; until then requests fail
    /// with "No cluster leader".
    ///
    /// # Errors
    /// A port is taken, the data directory cannot be used, or the first writes fail.
    pub async fn start(config: Config) -> anyhow::Result<Self> {
        Self::start_logging(config, Logging::default()).await
    }

    /// Starts an agent as [`Agent::start`] does, with a handle on the process's log, so that a reload can change the
    /// log level.
    ///
    /// # Errors
    /// As [`Agent::start`].
    pub(crate) async fn start_logging(config: Config, log: Logging) -> anyhow::Result<Self> {
        let listeners = Listeners::bind(&config).await?;
        let (server_listener, server_port) = servers_port(&config).await?;
        let addresses = listeners.addresses(SocketAddr::new(config.node.address, server_port).to_string())?;
        let (stop, stop_peers) = (CancellationToken::new(), CancellationToken::new());
        let member = ClusterMember::start(&config, &addresses, server_listener, &stop, &stop_peers).await?;
        let ClusterMember { cluster, agents, peers, to_datacenters, health, timers, last_seen, mut tasks } = member;
        let LocalCluster { raft, store, node, formation, .. } = cluster.clone();

        let ledger = Ledger::default();
        let datacenter = node.datacenter.clone();
        let (data_dir, seal_keys) = (config.data_dir.clone(), config.ca_seal_keys.clone());
        let (checks, runner) = Checks::new(node.name.clone(), Arc::clone(&store), config.checks.clone());
        let acl = Acl::new(&config)?;
        let mesh = mesh(&config, &node);
        let all = AllServers::new(&raft);
        let rollouts = Rollouts::new(all.clone(), Arc::clone(&store), Arc::clone(&mesh));
        let datacenters = datacenters(&config, &cluster, to_datacenters, &acl, &mesh, rollouts.clone());
        let peerings = Peerings::new(&config, datacenters.registry().clone(), Arc::clone(&mesh));
        let edges = LocalEdges::default();
        let metrics = Arc::<Metrics>::default();
        let access_logs = LocalAccessLogs::new(Arc::clone(&store), ledger.clone(), Arc::clone(&metrics));
        tasks.push(spawn(access_logs.clone().follow_trials()));
        let authority =
            LocalAuthority::new(Arc::clone(&store), rollouts.clone(), datacenter, data_dir, seal_keys.clone())
                .with_rotation(Arc::new(SecondariesThere(datacenters.downgrade())), config.ca_rotation_wait_max);
        let sidecar_checks = checks.clone();
        let proxies = Proxies::new(
            Arc::clone(&store),
            &node,
            Arc::clone(&mesh),
            authority.clone(),
            Box::new(move || sidecar_checks.probe_sidecars_soon()),
            Arc::new(acl.clone()),
            catch_up(&raft),
        )
        .with_taps(access_logs.switches());
        let mut member = Handlers::default();
        proxies.serve(&mut member, &ledger, &raft);
        peerings.serve(&mut member);
        edges.serve(&mut member);
        access_logs.serve(&mut member);
        raft.serve_as_member(member);
        let planner = proxies.planner();
        let services = grpc::Services {
            metrics: edges::service(edges, proxies.authenticator(), Arc::clone(&store), Arc::clone(&mesh)),
            access_logs: access_logs::service(
                access_logs,
                proxies.authenticator(),
                Arc::clone(&store),
                Arc::clone(&mesh),
            ),
            certificates: proxies.certificates(),
            rate_limits: rate_limits::service(Arc::clone(&store), Arc::clone(&raft)),
        };
        let ads = Ads::new(proxies, ledger.clone(), ads::Config::default());
        let streams = ads.clone();
        let limits = http_limits(&config);
        let definitions = Arc::new(RwLock::new(config.definitions.clone()));
        let monitors = log.monitors.clone();
        let watches = Watches::default();
        let own = node::OwnNode::new(Arc::clone(&node));
        let names = dns::handler(config.dns.clone(), Arc::clone(&store), Arc::clone(&raft), acl.clone())
            .with_datacenters(Arc::new(datacenters.clone()));
        let parts = reload::Parts {
            store: Arc::clone(&store),
            node: own.clone(),
            checks: checks.clone(),
            output_every: None,
            names: names.clone(),
            tls_listeners: listeners.tls.clone(),
            acl: acl.clone(),
            log,
            http_connections: limits.connections_per_address.clone(),
            definitions: Arc::clone(&definitions),
            watches: watches.clone(),
        };
        let (reloads, reloader) = Reloader::new(&config, parts);
        tasks.push(spawn(authority.clone().activate_staged_roots(Arc::clone(&raft))));
        let host = Host {
            store: Arc::clone(&store),
            mesh,
            agent: Arc::new(describe(&config, &node, &addresses)),
            checks: Arc::new(checks),
            cluster: Arc::new(cluster.clone()),
            server: Some(Arc::new(ServerParts {
                all: all.clone(),
                authority: Arc::new(authority),
                cluster: Arc::new(cluster.clone()),
                datacenters: Arc::new(datacenters.clone()),
                edges: Arc::new(ClusterEdges(all.clone())),
                taps: Arc::new(TapSessions::new(all.clone(), Arc::clone(&store))),
                peerings: Arc::new(peerings.clone()),
                proxies: Arc::new(LedgerView { ledger, store: Arc::clone(&store), all, rollouts, planner }),
            })),
            access: Arc::new(acl.clone()),
            reload: Arc::new(reloads.clone()),
            logs: Arc::new(monitors),
            event_streams: weft_api::EventStreams::default(),
            change_waits: weft_api::ChangeWaits::default(),
            provers: weft_api::Provers::default(),
            metrics: Arc::new(ApiMetrics::new(Arc::clone(&metrics))),
        };

        tasks.extend(weft_telemetry::span_export::start(&host).map(spawn));
        let rest = weft_api::router(host.clone());
        let handler = AgentHandler {
            store: Arc::clone(&store),
            raft: Arc::clone(&raft),
            acl: acl.clone(),
            last_seen: last_seen.clone(),
        };
        agents.open(Services {
            rest: rest.clone(),
            ads: ads.clone(),
            grpc: services.clone(),
            names: names.clone(),
            handler,
            datacenters: datacenters.clone(),
            peerings: peerings.clone(),
            stop: stop.clone(),
        });
        tasks.push(spawn(datacenters.run()));
        tasks.push(spawn(peerings.run()));

        let self_registration = SelfRegistration {
            store: Arc::clone(&store),
            raft: Arc::clone(&raft),
            formation: formation.clone(),
            node: own,
            server_port,
            sidecar_ports: config.listen.sidecar_ports,
            definitions,
            default_policy: config.default_policy,
            primary: config.federation.primary.clone(),
            ca: config.ca.clone(),
            ca_seal_keys: seal_keys.clone(),
            data_dir: config.data_dir.clone(),
            departure: cluster.departure.clone(),
        };
        if is_alone(&config) {
            tokio::select! {
                begun = self_registration.begin() => begun?,
                why = formation.refused() => bail!("{why}"),
            }
            if config.acl.enabled {
                duties::acl_tokens::create_initial_tokens(&store, config.acl.initial_management.as_ref()).await?;
            }
            bootstrap_entries::write(&store, &config.entries, config.default_policy, &seal_keys).await?;
            tasks.push(spawn(self_registration.keep()));
        } else {
            tasks.push(spawn(self_registration.run()));
        }
        let autopilot = Autopilot {
            store: Arc::clone(&store),
            raft: Arc::clone(&raft),
            settings: config.cluster.autopilot.clone(),
            expect: config.cluster.expect,
            health,
        };
        tasks.push(spawn(autopilot.run()));
        if !config.dev {
            tasks.push(spawn(heartbeats::run(Arc::clone(&store), Arc::clone(&raft), last_seen)));
        }
        if config.acl.enabled {
            let initial = config.acl.initial_management.clone();
            tasks.push(spawn(duties::acl_tokens::run(Arc::clone(&store), Arc::clone(&raft), initial)));
        }
        if !config.entries.is_empty() {
            let (entries, default) = (config.entries.clone(), config.default_policy);
            tasks.push(spawn(bootstrap_entries::run(
                Arc::clone(&store),
                Arc::clone(&raft),
                entries,
                default,
                seal_keys.clone(),
            )));
        }
        tasks.push(spawn(timers.run()));
        let coordinates =
            CoordinateUpdater { catalog: CatalogCoordinates { store: Arc::clone(&store) }, node: node.name.clone() };
        if config.tells_coordinates {
            tasks.push(spawn(coordinates.run()));
        }
        tasks.push(spawn(runner.run()));
        if !config.dev {
            tasks.push(spawn(authority::log_key_encryption(Arc::clone(&store), Arc::clone(&raft), seal_keys.clone())));
        }
        if let Some(data_dir) = config.data_dir.clone().filter(|_| !seal_keys.is_empty()) {
            tasks.push(spawn(crate::clear_text::erase(Arc::clone(&store), Arc::clone(&raft), data_dir)));
        }
        let default_policy = config.default_policy;
        tasks.push(spawn(duties::default_policy::log_difference(Arc::clone(&store), default_policy)));
        tasks.push(spawn(duties::jwt_keys::run(Arc::clone(&store), Arc::clone(&raft))));
        tasks.push(spawn(duties::run(
            Arc::clone(&store),
            Arc::clone(&raft),
            formation.clone(),
            default_policy,
            seal_keys,
        )));
        watches.start(rest.clone(), &config.watches);
        tasks.push(spawn(push_metrics(host)));
        tasks.push(spawn(reloader.run()));
        let stop_grpc = stop.clone();
        let for_clients = listeners::Services {
            rest: listeners::with_ui(&config.http, rest),
            limits,
            grpc: Box::new(move |listener, tls| {
                grpc::serve(listener, tls, streams.clone(), services.clone(), stop_grpc.clone()).boxed()
            }),
            names: names.with_metrics(Arc::new(dns::DnsMetrics::new(&metrics))),
        };
        let listeners = listeners.serve(for_clients, &config, &stop, &mut tasks);
        Ok(Self {
            addresses,
            node,
            store,
            raft,
            cluster,
            ads,
            reloads,
            stop,
            stop_peers,
            _peers: peers,
            listeners,
            tasks,
        })
    }

    #[must_use]
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// This agent's node, as registered in the catalog.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    #[must_use]
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// The handle for requesting configuration reloads.
    pub(crate) fn reloads(&self) -> &Reloads {
        &self.reloads
    }

    /// Waits until the agent must end: a listener has failed, the cluster has refused this server, or the server has
    /// left the cluster.
    ///
    /// # Errors
    /// The listener has failed, or the cluster has refused this server.
    pub async fn ended(&mut self) -> anyhow::Result<()> {
        let LocalCluster { formation, departure, .. } = &self.cluster;
        tokio::select! {
            error = failed(&mut self.listeners) => Err(error),
            why = formation.refused() => Err(anyhow!(why)),
            () = departure.finished() => Ok(()),
        }
    }

    /// Leaves the cluster.
    ///
    /// # Errors
    /// The leader could not be reached.
    pub async fn leave(&self) -> anyhow::Result<()> {
        Ok(self.cluster.leave().await?)
    }

    /// Shuts down in order: transfer the leadership, accept no new connections, end the streams, wait for running
    /// requests up to a deadline, then stop the background tasks, and Raft last.
    pub async fn shutdown(mut self) {
        self.cluster.announce_restart().await;
        self.cluster.transfer_leadership().await;
        self.stop.cancel();
        self.store.end_waits();
        let drained = async {
            self.ads.close().await;
            while self.listeners.join_next().await.is_some() {}
        };
        if timeout(DRAIN_MAX, drained).await.is_err() {
            tracing::warn!("shutdown deadline reached: cancelling the remaining requests");
            self.listeners.abort_all();
        }
        tracing::debug!("all listeners are closed");
        drop(std::mem::take(&mut self.tasks));
        self.raft.shutdown().await;
        self.stop_peers.cancel();
        tracing::debug!("Raft has stopped");
    }
}

fn datacenters(
    config: &Config,
    cluster: &LocalCluster,
    tls: DatacenterTls,
    acl: &Acl,
    mesh: &Arc<Mesh>,
    rollouts: Rollouts,
) -> Datacenters {
    let LocalCluster { raft, store, node, formation, .. } = cluster.clone();
    let federation = Arc::new(config.federation.clone());
    Datacenters::new(datacenters::Parts {
        registry: Registry { store, raft, formation, node, tls, config: federation, has_acls: config.acl.enabled },
        acl: acl.clone(),
        mesh: Arc::clone(mesh),
        rollouts: Arc::new(RolloutsHere(rollouts)),
        ca: config.ca.clone(),
        ca_seal_keys: config.ca_seal_keys.clone(),
    })
}

/// Lets the federation wait for the proxies of this datacenter.
struct RolloutsHere(Rollouts);

impl LocalRollouts for RolloutsHere {
    fn of_change(&self, change: Change, max_wait: Duration) -> BoxFuture<'_, Enforcement> {
        self.0.of_change(change, max_wait).boxed()
    }

    fn of_policy(&self, change: Change, max_wait: Duration) -> BoxFuture<'_, Enforcement> {
        self.0.of_policy(change, max_wait).boxed()
    }
}

/// Lets the authority wait for the proxies of secondary datacenters.
struct SecondariesThere(WeakDatacenters);

impl Secondaries for SecondariesThere {
    fn distribute_root<'a>(&'a self, root_id: &'a str) -> BoxFuture<'a, Vec<Datacenter>> {
        Box::pin(async move {
            match self.0.upgrade() {
                Some(datacenters) => datacenters.distribute_root(root_id).await,
                None => Vec::new(),
            }
        })
    }
}

/// Whether this server forms a cluster alone, without waiting for others.
fn is_alone(config: &Config) -> bool {
    config.cluster.expect == 1 && config.cluster.retry_join.is_empty()
}

/// Raft on this server, with the tasks that form the cluster.
struct ClusterMember {
    cluster: LocalCluster,
    /// Accepts connections of client agents, and serves them once all services have started.
    agents: Arc<AgentListener>,
    /// The task that accepts connections of other agents; `None` with `--dev`.
    peers: Option<AbortOnDropHandle<()>>,
    /// The TLS configuration for connections to other datacenters.
    to_datacenters: DatacenterTls,
    health: Health,
    timers: Arc<Timers>,
    last_seen: LastSeen,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl ClusterMember {
    async fn start(
        config: &Config,
        addresses: &Addresses,
        server_listener: Option<TcpListener>,
        stop: &CancellationToken,
        stop_peers: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let is_alone = is_alone(config);
        let opened = take_over(config).await?;
        let raft_id = opened.identity.raft_id;
        let data_dir = config.data_dir.as_deref();
        let node = Arc::new(node::describe(&config.node, node::id(&config.node, data_dir)?, crate::full_version()));
        let peer_identity = Arc::new(PeerIdentity::new(raft_id, config.node.datacenter.as_str()));
        let link = make_link(config, raft_id, is_alone).await?;
        let transport: Arc<dyn Transport> = Arc::new(GrpcTransport::new(link.tls(), Arc::clone(&peer_identity)));
        let bootstrap_parts = Bootstrap::new(&opened.identity);
        let agents = Arc::new(AgentListener::default());
        let peers = server_listener.map(|listener| {
            let inbound = Arc::clone(&bootstrap_parts.inbound);
            let clients: Arc<dyn peer::OtherAgents> = agents.clone();
            spawn(peer::serve(
                listener,
                link.tls(),
                inbound,
                Some(clients),
                Arc::clone(&peer_identity),
                stop_peers.clone(),
            ))
        });
        let (store, proposals) = Store::new(State::default());
        let to_datacenters = link.to_datacenters(&store);
        let mut tasks = vec![spawn(link.keep_fresh(stop.clone()))];
        let outbound = Arc::new(OutboundFence::new(Arc::clone(&transport), bootstrap_parts.participation()));
        let raft_config = raft_config(config, raft_id, addresses, is_alone);
        let raft = Arc::new(Raft::start(raft_config, Arc::clone(&store), proposals, outbound).await?);
        let settings = formation_settings(config, &node, addresses);
        let (formation, driver) =
            bootstrap_parts.start(Arc::clone(&raft), (transport, peer_identity), opened, settings);
        tasks.push(driver);

        let health = Health::default();
        let timers = Timers::new(Arc::clone(&store), leads(&raft));
        let last_seen = LastSeen::default();
        let mut leader = Handlers::default();
        formation.serve(&mut leader, &raft);
        cluster::serve(&mut leader, &raft, &health, Arc::clone(&timers));
        last_seen.serve(&mut leader);
        rate_limits::grant_tokens(&mut leader, Arc::clone(&store));
        raft.serve_as_leader(leader);
        let cluster = LocalCluster {
            raft: Arc::clone(&raft),
            raft_id,
            store: Arc::clone(&store),
            node: Arc::clone(&node),
            formation: formation.clone(),
            expect: config.cluster.expect,
            departure: Departure::default(),
            seal_keys: seal_keys(config),
        };
        Ok(Self { cluster, agents, peers, to_datacenters, health, timers, last_seen, tasks })
    }
}

/// Waits until a listener fails; forever if none does.
pub(crate) async fn failed(listeners: &mut JoinSet<anyhow::Result<()>>) -> anyhow::Error {
    loop {
        match listeners.join_next().await {
            Some(Ok(Ok(()))) => {}
            Some(Ok(Err(error))) => return error,
            Some(Err(error)) => return error.into(),
            None => std::future::pending().await,
        }
    }
}

pub(crate) fn http_limits(config: &Config) -> Limits {
    let connections_per_address = config.listen.http_connections_per_client;
    let usual = Limits::default();
    Limits {
        head_max_bytes: config.http.head_max_bytes.unwrap_or(usual.head_max_bytes),
        connections_per_address: connections_per_address.into(),
        shutdown_grace: REQUEST_GRACE,
        ..usual
    }
}

fn spawn(task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(task))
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

/// Waits until this server has applied every Raft entry that was committed before the wait began.
fn catch_up(raft: &Arc<Raft>) -> CatchUp {
    // A weak reference, because open xDS streams must not keep the Raft of a stopped server alive.
    let raft = Arc::downgrade(raft);
    Box::new(move || {
        let raft = raft.upgrade();
        async move {
            match raft {
                Some(raft) => raft.read_index().await.map(drop),
                None => Err(ReadError::ShuttingDown),
            }
        }
        .boxed()
    })
}

/// Binds the listener for other agents. With `--dev` there is none: a server without stored data cannot be joined.
async fn servers_port(config: &Config) -> anyhow::Result<(Option<TcpListener>, u16)> {
    let port = config.listen.server_port;
    if config.dev {
        return Ok((None, listeners::server_port(config.bind, port)?));
    }
    let mut listeners =
        listeners::bind("server", &Endpoint { addresses: vec![config.bind], port: Port::At(port) }).await?;
    let port = listeners::address(&listeners)?.map_or(port, |address| address.port());
    Ok((listeners.pop(), port))
}

async fn take_over(config: &Config) -> anyhow::Result<Opened> {
    let (data_dir, datacenter) = (config.data_dir.clone(), config.node.datacenter.as_str().to_owned());
    let rejoin = if config.cluster.rejoin_as_new { Rejoin::AsNew } else { Rejoin::No };
    tokio::task::spawn_blocking(move || formation::open(data_dir.as_deref(), &datacenter, rejoin)).await?
}

async fn make_link(config: &Config, raft_id: u64, is_alone: bool) -> anyhow::Result<agent_tls::PeerTls> {
    let config = config.clone();
    tokio::task::spawn_blocking(move || agent_tls::server_tls(&config, raft_id, is_alone)).await?
}

fn formation_settings(config: &Config, node: &Node, addresses: &Addresses) -> formation::FormationSettings {
    formation::FormationSettings {
        server: Server {
            name: node.name.as_str().to_owned(),
            server_id: node.id.clone(),
            address: addresses.server.clone(),
            read_replica: config.cluster.read_replica,
        },
        version: VERSION.to_owned(),
        expect: config.cluster.expect,
        retry_join: config.cluster.retry_join.iter().cloned().collect(),
        retry_interval: config.cluster.retry_interval,
    }
}

fn raft_config(config: &Config, raft_id: u64, addresses: &Addresses, is_alone: bool) -> weft_raft::Config {
    let default = weft_raft::Config::default();
    let config = weft_raft::Config {
        data_dir: config.data_dir.clone(),
        node_id: raft_id,
        address: addresses.server.clone(),
        snapshot_after: config.cluster.snapshot_after,
        log_kept: config.cluster.log_kept.max(default.log_kept),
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

/// The keys that encrypt snapshots. They are derived from the join secrets, so a join secret can also decrypt a
/// snapshot.
fn seal_keys(config: &Config) -> Vec<SealKey> {
    crate::snapshot_lint::snapshot_keys(config.security.encrypt.as_ref().map_or("", |secrets| secrets.reveal()))
}

/// Sends metrics to the configured metrics systems, such as statsd.
pub(crate) async fn push_metrics(host: Host) {
    weft_metrics::push(&host.metrics.all, &host.agent.telemetry, || weft_api::gauges(&host).boxed()).await;
}

/// The cache of values that the REST API and xDS derive from the state, such as discovery chains.
pub(crate) fn mesh(config: &Config, node: &Node) -> Arc<Mesh> {
    let (datacenter, default_policy) = (node.datacenter.clone(), config.default_policy);
    let unsealer = Arc::new(weft_api::sealing::CertificateKeys(config.ca_seal_keys.clone()));
    Arc::new(Mesh::new(Scope { datacenter, default_policy, unsealer: Some(unsealer) }))
}

pub(crate) fn describe(config: &Config, node: &Node, addresses: &Addresses) -> AgentInfo {
    let port = |address: Option<SocketAddr>| address.map_or(0, |address| address.port());
    AgentInfo {
        node: node.clone(),
        primary_datacenter: config.federation.primary.clone().unwrap_or_else(|| node.datacenter.clone()),
        translates_addresses: config.federation.translates_addresses,
        reveals_certificate_keys: config.http.reveals_certificate_keys,
        sealing_keys: config.ca_seal_keys.clone(),
        version: CONSUL_VERSION.to_owned(),
        weft_version: VERSION.to_owned(),
        revision: REVISION.to_owned(),
        server_address: addresses.server.clone(),
        http_port: port(addresses.http),
        https_port: port(addresses.https),
        grpc_port: port(addresses.grpc),
        grpc_tls_port: port(addresses.grpc_tls),
        dns_port: port(addresses.dns.first().copied()),
        dns_addresses: addresses.dns.clone(),
        dns_domain: config.dns.domain.to_string(),
        dev_mode: config.dev,
        remote_scripts: config.checks.scripts == Scripts::FromAnyone,
        check_output_max: config.checks.output_max,
        sidecar_ports: config.listen.sidecar_ports,
        default_policy: config.default_policy,
        limits: config.http.limits.clone(),
        telemetry: config.telemetry.clone(),
        envoy_versions: weft_model::envoy::releases(),
    }
}
