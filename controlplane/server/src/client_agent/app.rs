//! Starts and stops the parts of a client agent. Read [`ClientAgent::start`] from top to bottom.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::FutureExt as _;
use parking_lot::RwLock;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use weft_access::Acl;
use weft_agent_link::connection::{ConnectionState, Servers};
use weft_agent_link::forward::{Destination, Forwarder};
use weft_agent_link::message::{Hello, PROTOCOL};
use weft_api::host::Cluster as _;
use weft_api::{ApiMetrics, Host, Limits, PlainText};
use weft_checks::Checks;
use weft_membership::{agent_tls, coordinates, node};
use weft_metrics::Metrics;
use weft_model::catalog::Node;
use weft_settings::Config;
use weft_state::Store;

use super::checks::{ClientChecks, RemoteNodeHealth};
use super::cluster::ClientCluster;
use super::local_state::{LocalStateWriter, Tokens};
use super::registration_files::RegistrationFiles;
use super::state_syncer::StateSyncer;
use super::{data_dir, heartbeat, xds};
use crate::app::host;
use crate::listener_tls::Https;
use crate::listeners::{self, Addresses, Listeners};
use crate::log::Logging;
use crate::reload::{self, Reloader, Reloads};
use crate::self_registration::Departure;
use crate::tasks::{Tasks, always, optional, when};
use crate::watches::Watches;
use crate::{definitions, dns};

/// How long streams and requests may take to finish when a client agent shuts down. It is short because no other agent
/// can take them over.
const GRACE: Duration = Duration::from_millis(500);

/// How long a client agent retries to connect while the node name or ID is in use: a killed agent counts as alive for
/// up to ten seconds.
const PATIENCE: Duration = Duration::from_secs(20);

/// A running client agent. Dropping it stops it at once, like a crash.
pub(crate) struct ClientAgent {
    addresses: Addresses,
    node: Arc<Node>,
    cluster: ClientCluster,
    reloads: Reloads,
    stop: CancellationToken,
    store: Arc<Store>,
    listeners: JoinSet<anyhow::Result<()>>,
    tasks: Tasks,
    _lock: Option<File>,
}

impl ClientAgent {
    /// Starts a client agent. When this returns, the agent answers requests, but may not have connected to a server
    /// yet.
    ///
    /// # Errors
    /// A port is in use, or the data directory or the certificates cannot be used.
    pub(crate) async fn start(config: Config, log: Logging) -> anyhow::Result<Self> {
        let listeners = Listeners::bind(&config).await?;
        let addresses = listeners.addresses(config.node.address.to_string())?;

        let tokens = Tokens::default();
        let loaded = Loaded::load(&config, &tokens).await?;
        let Loaded { lock, node, store, orderer, link } = loaded;
        let mut tasks = Tasks::default();
        tasks.spawn("local state", orderer.run());
        let stop = CancellationToken::new();
        let greeting =
            Arc::new(Hello { protocol: PROTOCOL, node: Node::clone(&node), version: crate::VERSION.to_owned() });
        let seeds = config.cluster.retry_join.iter().cloned().collect();
        let servers = Servers::new(link.tls(), greeting, Arc::clone(&node), seeds, Some("any server".to_owned()));
        tasks.spawn("agent certificate", link.keep_fresh());

        // The local state takes every check output at once; `StateSyncer` limits how often the catalog gets them.
        let local = weft_settings::checks::CheckSettings { output_every: Duration::ZERO, ..config.checks.clone() };
        let (checks, runner) = Checks::new(node.name.clone(), Arc::clone(&store), local);
        let acl = Acl::new(&config)?;
        acl.resolve_with(Arc::new(servers.clone()));
        let others = RemoteNodeHealth { servers: servers.clone(), tokens: tokens.clone(), acl: acl.clone() };
        let runner = runner.with_remote_health(Arc::new(others));
        let departure = Departure::default();
        let cluster = ClientCluster { servers: servers.clone(), acl: acl.clone(), departure: departure.clone() };
        let metrics = Arc::<Metrics>::default();
        let names = weft_dns::Handler::relaying(Arc::new(cluster.clone()), config.dns.clone());
        let limits = host::http_limits(&config);
        let output_every = Arc::new(RwLock::new(config.checks.output_every));
        let definitions = Arc::new(RwLock::new(config.definitions.clone()));
        let monitors = log.monitors.clone();
        let watches = Watches::default();
        let parts = reload::Parts {
            store: Arc::clone(&store),
            node: node::OwnNode::new(Arc::clone(&node)),
            checks: checks.clone(),
            output_every: Some(Arc::clone(&output_every)),
            names: names.clone(),
            tls_listeners: listeners.tls.clone(),
            acl: acl.clone(),
            log,
            http_connections: limits.connections_per_address.clone(),
            definitions,
            watches: watches.clone(),
        };
        let (reloads, reloader) = Reloader::new(&config, parts);
        let host = Host {
            store: Arc::clone(&store),
            mesh: host::mesh(&config, &node),
            agent: Arc::new(host::describe(&config, &node, &addresses)),
            checks: Arc::new(ClientChecks { checks: checks.clone(), tokens: tokens.clone() }),
            cluster: Arc::new(cluster.clone()),
            server: None,
            access: Arc::new(acl.clone()),
            reload: Arc::new(reloads.clone()),
            logs: Arc::new(monitors),
            event_streams: weft_api::EventStreams::default(),
            change_waits: weft_api::ChangeWaits::default(),
            provers: weft_api::Provers::default(),
            metrics: Arc::new(ApiMetrics::new(Arc::clone(&metrics))),
        };

        for definition in &config.definitions.services {
            let registration = definition.clone().into_registration(&node, config.listen.sidecar_ports, true)?;
            tokens.record(&registration, &definition.token);
        }
        let data_dir = config.data_dir.as_deref();
        definitions::register(&store, &node, config.listen.sidecar_ports, &config.definitions, &[], data_dir)
            .await
            .context("definitions")?;

        let coordinates = coordinates::run(cluster.clone(), node.name.clone());
        let sync = StateSyncer {
            store: Arc::clone(&store),
            node: Arc::clone(&node),
            servers: servers.clone(),
            tokens,
            acl: acl.clone(),
            output_every,
        };
        tasks.start([
            always("health checks", runner.run()),
            always("reloads", reloader.run()),
            always("heartbeats", while_staying(departure.clone(), heartbeat::run(servers.clone()))),
            when(config.tells_coordinates, "coordinates", while_staying(departure.clone(), coordinates)),
            always("anti-entropy", while_staying(departure, sync.run())),
            always("metrics", host::push_metrics(host.clone())),
            optional("span export", weft_telemetry::span_export::start(&host)),
        ]);

        let way = Arc::new(Forwarder { servers, acl, to: Destination::OwnServers });
        let rest = weft_api::client_router(host, way.clone());
        watches.start(rest.clone(), &config.watches);
        let streams = Limits { shutdown_grace: GRACE, http1: false, ..Limits::default() };
        let (router, stop_grpc) = (xds::router(way, move || checks.probe_sidecars_soon()), stop.clone());
        let services = listeners::Services {
            rest: listeners::with_ui(&config.http, rest),
            limits,
            grpc: Box::new(move |listener, tls| {
                let (router, streams, stop) = (router.clone(), streams.clone(), stop_grpc.clone());
                match tls {
                    Some(tls) => listeners::http(listener, Https(tls), router, streams, stop).boxed(),
                    None => listeners::http(listener, PlainText, router, streams, stop).boxed(),
                }
            }),
            names: names.with_metrics(Arc::new(dns::DnsMetrics::new(&metrics))),
        };
        let listeners = listeners.serve(services, &config, &stop, &mut tasks);
        Ok(Self { addresses, node, cluster, reloads, stop, store, listeners, tasks, _lock: lock })
    }

    pub(crate) fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    pub(crate) fn reloads(&self) -> &Reloads {
        &self.reloads
    }

    /// Waits until the agent has connected to a server.
    pub(crate) fn joined(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut state = self.cluster.servers.connection_state();
        async move {
            let connected = state.wait_for(|state| matches!(state, ConnectionState::Connected(_))).await.is_ok();
            if !connected {
                // The wait has failed because the agent is shutting down: it will never connect.
                std::future::pending().await
            }
        }
    }

    /// Waits until the agent has to stop.
    ///
    /// # Errors
    /// The agent has to stop because of a failure.
    pub(crate) async fn ended(&mut self) -> anyhow::Result<()> {
        let departure = self.cluster.departure.clone();
        tokio::select! {
            error = listeners::failed(&mut self.listeners) => Err(error),
            why = refused(&self.cluster.servers) => Err(anyhow!(why)),
            () = departure.finished() => Ok(()),
        }
    }

    pub(crate) async fn leave(&self) -> anyhow::Result<()> {
        Ok(self.cluster.leave().await?)
    }

    pub(crate) async fn shutdown(mut self) {
        self.cluster.announce_restart().await;
        self.stop.cancel();
        self.store.end_waits();
        let drained = async { while self.listeners.join_next().await.is_some() {} };
        if timeout(GRACE * 2, drained).await.is_err() {
            self.listeners.abort_all();
        }
        drop(std::mem::take(&mut self.tasks));
    }
}

/// The parts of a client agent that are loaded from the data directory.
struct Loaded {
    lock: Option<File>,
    node: Arc<Node>,
    store: Arc<Store>,
    orderer: LocalStateWriter,
    link: agent_tls::PeerTls,
}

impl Loaded {
    async fn load(config: &Config, tokens: &Tokens) -> anyhow::Result<Self> {
        let (config, tokens) = (config.clone(), tokens.clone());
        let loaded = tokio::task::spawn_blocking(move || {
            let data_dir = config.data_dir.as_deref();
            let lock = data_dir.map(|dir| data_dir::acquire(dir, config.node.datacenter.as_str())).transpose()?;
            let node = node::describe(&config.node, node::id(&config.node, data_dir)?, crate::full_version());
            let folder = RegistrationFiles::open(data_dir)?;
            let (store, orderer) = LocalStateWriter::open(&node, folder, tokens)?;
            let link = agent_tls::client_tls(&config)?;
            anyhow::Ok(Self { lock, node: Arc::new(node), store, orderer, link })
        });
        loaded.await?
    }
}

/// Waits until the servers have refused this agent, either for a lasting reason or for longer than [`PATIENCE`].
/// Returns the reason.
async fn refused(servers: &Servers) -> String {
    let mut state = servers.connection_state();
    loop {
        let found = state.wait_for(|state| matches!(state, ConnectionState::Refused { .. })).await;
        let Ok(ConnectionState::Refused { why, lasting }) = found.as_deref().cloned() else {
            return std::future::pending().await;
        };
        drop(found);
        let until = Instant::now() + if lasting { Duration::ZERO } else { PATIENCE };
        let connected = state.wait_for(|state| matches!(state, ConnectionState::Connected(_)));
        if timeout_at(until, connected).await.is_err() {
            return why;
        }
    }
}

/// Runs a task until the agent begins to leave the cluster.
async fn while_staying(departure: Departure, task: impl Future<Output = ()> + Send) {
    tokio::select! {
        () = task => {}
        () = departure.begun() => {}
    }
}
