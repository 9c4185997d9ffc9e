//! A running proxy: it applies the configuration that the control plane sends, and keeps its last configuration while
//! the control plane is unavailable.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::transport::Channel;
use weft_base::backoff::Backoff;
use weft_names::holder::REVOKED_LIST_FEATURE;
use weft_names::{CALLERS_FEATURE, PLAIN_CALLERS_FEATURE, SOURCE_NETWORKS_FEATURE, gateway_path, nonce};
use weft_proto::certificate::OWN_KEY;
use weft_proto::envoy::core::Node;
use weft_proto::google::protobuf::{Value, value};
use weft_proto::message;

use crate::access_log::{Writers, agent};
use crate::admin::ProxyView;
use crate::certificate::{Credentials, Issuing};
use crate::clients::{ClientLimits, Clients};
use crate::config::{ConnectionSource, Kind, LeafSource};
use crate::control_plane::{ControlPlane, describe};
use crate::demand::Demand;
use crate::hot_restart::{ADMIN, Sockets, Successor};
use crate::lifecycle::Lifecycle;
use crate::listener::{ActiveListener, Config, adopt, check_bindable, open};
use crate::refresh::{Refresh, ReportedFaults};
use crate::request::limit;
use crate::state::StateStore;
use crate::stats::Stats;
use crate::tls::Identities;
use crate::worker::Threads;
use crate::xds::{self, Asking, Received, Session, runtime};

/// The pause before the next attempt to connect to the control plane. It doubles with each failure.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// The pause before the next attempt to bind the address of a listener, after an attempt has failed.
const LISTEN_AGAIN: Duration = Duration::from_secs(1);

/// How long a proxy with a [`Fallback`] waits for its listeners.
const FRESH_START_MAX: Duration = Duration::from_secs(3);

/// A saved configuration that is used only if the control plane sends none.
struct Fallback {
    session: Session,
    /// Its receivers learn when the fallback is discarded.
    kept: watch::Sender<()>,
}

pub(crate) struct Proxy {
    node: Node,
    threads: Threads,
    session: Session,
    fallback: Option<Fallback>,
    pub(crate) demand: Arc<Demand>,
    /// The certificate for this proxy's own private key. `None`: none is issued yet, or the control plane makes the
    /// keys.
    credentials: Option<Credentials>,
    store: StateStore,
    identities: Identities,
    refresh: Refresh,
    /// The configuration that the worker threads use.
    config: Arc<Config>,
    /// By listener name: why the listener does not serve its newest configuration.
    faults: BTreeMap<String, String>,
    /// When to retry listeners whose address could not be bound.
    again: Option<Instant>,
    view: watch::Sender<ProxyView>,
    stats: Arc<Stats>,
    lifecycle: watch::Receiver<Lifecycle>,
    /// The current connection to the control plane.
    connected: watch::Sender<Option<Channel>>,
    /// The writers of the access logs.
    writers: Writers,
    /// Listening sockets of the previous process that no listener has claimed yet.
    inherited: Sockets,
}

impl Proxy {
    /// Starts the worker threads of a proxy that has no configuration yet.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub(crate) fn new(
        node: Node,
        (threads, gateway): (usize, Option<ClientLimits>),
        store: StateStore,
        inherited: Sockets,
        (view, stats, lifecycle): (watch::Sender<ProxyView>, Arc<Stats>, watch::Receiver<Lifecycle>),
    ) -> io::Result<Self> {
        let (connected, control_plane) = watch::channel(None);
        limit::serve(control_plane);

        let demand = Arc::default();
        Ok(Self {
            threads: Threads::start(threads.max(1), &node, &stats, &demand, gateway.map(Clients::new).as_ref())?,
            refresh: Refresh::new(gateway.is_some()),
            demand,
            node,
            session: Session::default(),
            fallback: None,
            credentials: None,
            store,
            identities: Identities::default(),
            config: Arc::default(),
            faults: BTreeMap::new(),
            again: None,
            view,
            stats,
            lifecycle,
            connected,
            writers: Writers::default(),
            inherited,
        })
    }

    /// The current connection to the control plane.
    pub(crate) fn connection(&self) -> watch::Receiver<Option<Channel>> {
        self.connected.subscribe()
    }

    /// Starts with the configuration and the certificate that the last proxy process has saved to disk.
    pub(crate) async fn restore(&mut self) {
        let Some(restored) = self.store.restore() else { return };
        self.credentials = restored.credentials;
        self.resume(restored.session).await;
    }

    /// Like [`Self::restore`], but the configuration is only a [`Fallback`].
    pub(crate) fn restore_as_fallback(&mut self) {
        let Some(restored) = self.store.restore() else { return };
        self.credentials = restored.credentials;
        self.session = Session::with_messages();
        if !restored.session.resources.listeners.is_empty() {
            tracing::info!("that configuration is used only if the control plane does not answer");
            self.fallback = Some(Fallback { session: restored.session, kept: watch::Sender::new(()) });
        }
    }

    async fn resume(&mut self, saved: Session) {
        self.session = saved;
        self.refresh.files.load(&mut self.session.resources);
        self.apply_config(None).await;
    }

    /// Hands the listening sockets and the `admin` socket over to a new process, and keeps applying new configuration
    /// of the control plane meanwhile. After an error this process goes on as before.
    pub(crate) async fn hand_over(
        &mut self,
        control_plane: &ControlPlane,
        successor: Successor,
        admin: OwnedFd,
    ) -> io::Result<()> {
        // The successor starts from the state directory, so bring it up to date and release it.
        self.store.changed();
        self.store.flush(&mut self.session, self.credentials.as_ref()).await;
        let dir = self.store.release();

        let mut sockets = Sockets::from([(ADMIN.to_owned(), vec![admin])]);
        for (name, socket) in self.threads.sockets().await {
            if let Some(live) = self.config.listeners.get(&name) {
                sockets.entry(live.address.to_string()).or_default().push(socket);
            }
        }

        let mut handed_over = tokio::task::spawn_blocking(move || successor.hand_over(&sockets));
        let outcome = loop {
            tokio::select! {
                outcome = &mut handed_over => break outcome?,
                () = self.follow(control_plane) => {}
            }
        };

        if let (Err(_), Some(dir)) = (&outcome, dir) {
            self.store.reacquire(dir).await;
        }
        outcome
    }

    /// Ends the proxy: saves its state, and waits for requests in flight until a time.
    pub(crate) async fn end(mut self, until: Instant) -> anyhow::Result<()> {
        self.store.flush(&mut self.session, self.credentials.as_ref()).await;
        let threads = self.threads;
        let writers = self.writers;
        let end = move || {
            threads.end(until);
            writers.finish();
        };
        Ok(tokio::task::spawn_blocking(end).await?)
    }

    /// Connects to the control plane and applies the configuration that it sends, forever. Reconnects with back-off.
    /// Cancel safe.
    pub(crate) async fn follow(&mut self, control_plane: &ControlPlane) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX).with_jitter(0.5, 1.0);
        for address in control_plane.addresses.iter().cycle() {
            let begun = Instant::now();
            let kept = self.fallback.as_ref().map(|fallback| fallback.kept.subscribe());
            let is_late = async {
                let Some(mut kept) = kept else { return false };
                timeout(FRESH_START_MAX, kept.changed()).await.is_err()
            };
            let ended = tokio::select! {
                ended = self.stream(control_plane, address) => ended,
                true = is_late => Err(anyhow::anyhow!("it has sent no listeners in time")),
            };
            if let Some(fallback) = self.fallback.take() {
                self.resume(fallback.session).await;
            }

            self.session.attempts += 1;
            self.stats.control_plane(false);
            self.connected.send_replace(None);
            agent::set_tap(agent::Taps::default());
            self.store.save(&mut self.session, self.credentials.as_ref());
            if let Err(error) = ended {
                tracing::warn!("no connection to the control plane at {address}, retrying: {error:#}");
            }
            if begun.elapsed() > RETRY_MAX {
                backoff.reset();
            }
            self.rest(backoff.pause()).await;
        }
    }

    /// Applies the configuration that one server of the control plane sends, until its xDS stream ends.
    ///
    /// Each response is applied to the worker threads before its ACK or NACK. The loop also requests on-demand
    /// destinations, applies new certificates, DNS results and secret files, saves the state, and retries listeners
    /// that could not bind. It only returns with an error.
    async fn stream(&mut self, control_plane: &ControlPlane, address: &str) -> anyhow::Result<()> {
        let channel = xds::connect(control_plane, address).await?;
        let mut issuing = self.request_certificates(channel.clone(), control_plane).await;
        let mut node = self.node.clone();
        let mut asking = Asking::begin(&self.demand, &self.session, &mut node);

        // Given the Raft index of the last response, a server without a quorum accepts the stream if its state is at
        // least that new. To prefer servers with a quorum, all are tried without the index first.
        if let Some(index) = self.session.index
            && self.session.attempts > control_plane.addresses.len()
        {
            let index = message!(Value { kind: Some(value::Kind::StringValue(index.to_string())) });
            node.metadata.get_or_insert_default().fields.insert(nonce::INDEX_METADATA.to_owned(), index);
        }

        let mut first = self.session.begin(&node);
        first.push(runtime::subscription());
        let (requests, mut responses) = xds::subscribe(channel.clone(), control_plane.token.clone(), first).await?;
        tracing::info!("connected to the control plane at {address}");
        self.stats.control_plane(true);
        self.connected.send_replace(Some(channel));

        // Listeners that could not be opened, which this proxy has reported to the control plane (NACK).
        let mut refused = BTreeSet::new();
        let mut reported = ReportedFaults::default();
        loop {
            let serves = |name: &String| self.config.listeners.contains_key(name) && !self.faults.contains_key(name);
            let recovered: Vec<_> = refused.extract_if(.., |name| serves(name)).collect();
            if !recovered.is_empty() {
                // The control plane sends these listeners again, and the reply (ACK) clears their error.
                requests.send(Session::resubscribe(Kind::Listener, recovered)).await?;
            }

            // Likewise, ask again for the secrets whose fault has changed, so that the reply can report it.
            let mut outdated = reported.update(self.refresh.files.faults());
            let resources = &self.session.resources;
            outdated.retain(|name| resources.files.contains_key(name) || resources.leaves.contains_key(name));
            if !outdated.is_empty() {
                requests.send(Session::resubscribe(Kind::Secret, outdated)).await?;
            }

            let retry_at = self.again;
            let idle_timeout = self.session.resources.destinations.idle_timeout();
            tokio::select! {
                response = responses.message() => {
                    let response = response.map_err(|status| anyhow::anyhow!(describe(&status)))?;
                    let response = response.context("the control plane has closed the stream")?;
                    self.session.index = nonce::index(&response.nonce);
                    self.session.attempts = 0;

                    // The tap setting says which share of requests is logged to the agent.
                    if let Some((taps, reply)) = runtime::read_tap(&response) {
                        agent::set_tap(taps);
                        requests.send(reply).await?;
                        continue;
                    }

                    let mut received = asking.receive(&mut self.session, response);
                    for fault in &received.faults {
                        tracing::warn!("rejected a resource of the control plane: {fault}");
                    }
                    let kind = Kind::of(&received.type_url);
                    // A gateway without a config entry has no listeners, and still counts as ready.
                    if kind == Some(Kind::Listener) {
                        self.fallback = None;
                        self.session.resources.may_lack_listeners = self.refresh.is_for_gateway() && received.faults.is_empty();
                    }
                    // A secret whose files cannot be used adds a fault, which makes the reply a NACK.
                    if kind == Some(Kind::Secret) {
                        self.read_files(&mut received);
                    }

                    // Endpoints refer to no other resources, so the subscriptions stay the same.
                    let subscriptions =
                        if kind == Some(Kind::Endpoints) { Vec::new() } else { self.session.update_subscriptions() };
                    self.store.changed();
                    if matches!(kind, Some(Kind::Listener | Kind::Routes | Kind::Filter)) {
                        // These resources contain the intentions, keys and limits, and a restart must not bring back older
                        // ones.
                        self.store.flush(&mut self.session, self.credentials.as_ref()).await;
                    }

                    self.apply_config((kind == Some(Kind::Endpoints)).then_some(&received.names)).await;
                    let faults = self.faults.iter().map(|(name, fault)| (name.clone(), fault.clone()));
                    let faults: BTreeMap<_, _> = faults.chain(self.bind_errors(&received.names)).collect();
                    if kind == Some(Kind::Listener) {
                        refused.extend(received.names.iter().filter(|name| faults.contains_key(*name)).cloned());
                    }

                    let reply = Session::reply(received, &faults);
                    if let Some(kind) = kind {
                        self.stats.update(kind, reply.error_detail.is_some());
                    }
                    requests.send(reply).await?;
                    for request in subscriptions {
                        requests.send(request).await?;
                    }
                }
                request = asking.next(idle_timeout) => requests.send(request).await?,
                credentials = next(&mut issuing) => {
                    tracing::info!("received a new certificate");
                    self.session.resources.leaf_source = LeafSource::Requested(Some(Arc::clone(&credentials.leaf)));
                    self.credentials = Some(credentials);
                    self.apply_config(None).await;
                    self.store.changed();
                }
                () = self.refresh.changed(&mut self.session.resources) => self.apply_config(None).await,
                () = self.store.due() => self.store.save(&mut self.session, self.credentials.as_ref()),
                () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {
                    self.apply_config(None).await;
                }
                Ok(()) = self.lifecycle.changed() => self.apply_config(None).await,
            }
        }
    }

    /// Reads the files that received secrets name. Rejects the secrets that cannot be used.
    fn read_files(&mut self, received: &mut Received) {
        self.refresh.files.load(&mut self.session.resources);
        let faults = self.refresh.files.faults().into_iter().filter(|(name, _)| received.names.contains(name));
        received.faults.extend(faults.map(|(name, fault)| format!("{name}: {fault}")));
    }

    /// Starts to request certificates for this proxy's own private keys. `None`: this control plane does not sign them,
    /// and sends certificates together with their keys.
    async fn request_certificates(&mut self, channel: Channel, control_plane: &ControlPlane) -> Option<Issuing> {
        let token = control_plane.token.clone();
        let issuing = Issuing::begin(channel, token, &self.node, self.credentials.clone()).await;
        if issuing.is_none() {
            self.credentials = None;
        }
        let leaf = || self.credentials.as_ref().map(|credentials| Arc::clone(&credentials.leaf));
        self.session.resources.leaf_source =
            issuing.as_ref().map_or(LeafSource::Secret, |_| LeafSource::Requested(leaf()));
        self.node.client_features = issuing
            .iter()
            .map(|_| OWN_KEY)
            .chain([
                CALLERS_FEATURE,
                PLAIN_CALLERS_FEATURE,
                REVOKED_LIST_FEATURE,
                SOURCE_NETWORKS_FEATURE,
                gateway_path::FEATURE,
            ])
            .map(str::to_owned)
            .collect();
        issuing
    }

    /// Assembles the configuration from the resources that are complete, and applies it to the worker threads.
    /// `endpoints`: only the endpoints of these clusters have changed.
    ///
    /// Also opens and closes listening sockets. A listener that cannot bind is left out, recorded in `self.faults`, and
    /// scheduled for a retry.
    pub(crate) async fn apply_config(&mut self, endpoints: Option<&BTreeSet<String>>) {
        let resources = &self.session.resources;
        let stats = &*self.stats;
        let (mut config, mut faults) =
            Config::assemble(resources, &self.config, endpoints, &mut self.identities, stats, &mut self.writers);
        let Lifecycle { draining, closed, .. } = *self.lifecycle.borrow();
        config.leaving = draining;
        config.closed = closed;
        // Drop the statistics of removed clusters and unused listeners.
        if endpoints.is_none() {
            stats.keep(|name| resources.clusters.contains_key(name));
        }

        // A listener keeps its sockets if its addresses and the kind of its sockets are unchanged.
        let keeps_sockets = |name: &String, live: &Arc<ActiveListener>| {
            let known = self.config.listeners.get(name);
            known.is_some_and(|known| {
                let has_addresses = known.address == live.address && known.admission.ipv6 == live.admission.ipv6;
                has_addresses && known.source.has_socket_of(&live.source)
            })
        };
        let staying = || config.listeners.iter().filter(|(name, live)| keeps_sockets(name, live));
        if staying().count() < self.config.listeners.len() {
            // Close the sockets of removed listeners first: a new listener may use the address of a removed one.
            let staying = staying().map(|(name, live)| (name.clone(), Arc::clone(live))).collect();
            self.threads.update(&Arc::new(self.config.with(staying)), BTreeMap::new()).await;
        }

        // The other listeners get the sockets of the previous process after a hot restart, or new ones.
        let mut opened = BTreeMap::new();
        self.again = None;
        let is_new = |name: &String, live: &Arc<ActiveListener>| {
            // A filter chain starts even if the listeners are closed, because an accepted connection may wait for it.
            let is_chain = matches!(live.source, ConnectionSource::Listener);
            !keeps_sockets(name, live) && (is_chain || !live.is_among(closed))
        };
        for (name, live) in config.listeners.iter().filter(|(name, live)| is_new(name, live)) {
            let inherited = match live.source {
                ConnectionSource::Listener => None,
                ConnectionSource::Address
                | ConnectionSource::Sources(_)
                | ConnectionSource::ServerNames(_)
                | ConnectionSource::Redirected { .. } => self.inherited.remove(&live.address.to_string()),
            };
            let sockets = match inherited {
                Some(sockets) => {
                    adopt(&live.address, live.admission.ipv6, &live.source, &sockets, self.threads.count())
                }
                None => open(&live.address, live.admission.ipv6, &live.source, self.threads.count()),
            };
            match sockets {
                Ok(sockets) => {
                    tracing::info!("listening on {}: {name}", live.address);
                    opened.insert(name.clone(), sockets);
                }
                Err(error) => {
                    faults.insert(name.clone(), format!("cannot listen on {}: {error}", live.address));
                    self.again = Some(Instant::now() + LISTEN_AGAIN);
                }
            }
        }
        config.listeners.retain(|name, live| keeps_sockets(name, live) || opened.contains_key(name));
        if config.listeners.len() == resources.listeners.len() {
            // All listeners have their sockets. Close the other sockets inherited from the previous process:
            // connections would wait there, and nothing accepts them.
            self.inherited.clear();
        }
        self.config = Arc::new(config);
        self.threads.update(&self.config, opened).await;
        // Wake the connections that wait for their filter chain.
        self.demand.applied();
        self.view.send_replace(ProxyView::of(&self.config, &self.session.resources, &faults));
        for (name, fault) in faults.iter().filter(|(name, fault)| self.faults.get(*name) != Some(*fault)) {
            tracing::warn!("a listener does not serve its newest configuration: {name}: {fault}");
        }
        for name in self.faults.keys().filter(|name| !faults.contains_key(*name)) {
            tracing::info!("the error of a listener is resolved, or the listener was removed: {name}");
        }
        self.faults = faults;
    }

    /// Bind errors of listeners that still wait for other resources. These errors have to be in the reply to the
    /// listener itself: in a later reply, the control plane would attribute them to the resource that the listener
    /// waits for.
    fn bind_errors(&self, names: &BTreeSet<String>) -> impl Iterator<Item = (String, String)> {
        let listeners = names.iter().filter_map(|name| self.session.resources.listeners.get(name));
        let ours: HashSet<_> = self.config.listeners.values().map(|live| &live.address).collect();
        let waiting = listeners.filter(move |listener| !ours.contains(&listener.address));
        waiting.filter_map(|listener| {
            let error = check_bindable(&listener.address).err()?;
            Some((listener.name.clone(), format!("cannot listen on {}: {error}", listener.address)))
        })
    }

    /// Waits for the duration `pause`. Meanwhile, retries to bind the addresses of listeners, and applies drains that
    /// the admin interface has requested.
    async fn rest(&mut self, pause: Duration) {
        let until = Instant::now() + pause;
        loop {
            tokio::select! {
                () = sleep_until(self.again.map_or(until, |again| again.min(until))) => {}
                Ok(()) = self.lifecycle.changed() => {}
                () = self.refresh.changed(&mut self.session.resources) => {
                    self.apply_config(None).await;
                    continue;
                }
            }
            if Instant::now() >= until {
                return;
            }
            self.apply_config(None).await;
        }
    }
}

async fn next(issuing: &mut Option<Issuing>) -> Credentials {
    match issuing {
        Some(issuing) => issuing.next().await,
        None => std::future::pending().await,
    }
}
