//! The process that runs a transparent machine. It observes, lets the [`Machine`] decide, and performs its effects.

mod desired;
mod generation;
mod perform;
mod proxies;
pub(super) mod restart;
mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::time::timeout;
use weft_base::secret_file::{self, Durability};
use weft_client::failure::{Context, Failure};
use weft_client::{Address, Client};
use weft_proxy_lite::{Sockets, StateDir};

use super::closed_ports::ClosedPorts;
use super::containers::{self, Engines, HostAddresses, OwnedGate, Registrar};
use super::follow::Follower;
use super::machine::{AgentAnswers, Input, Machine, Observed, Place, Start};
use super::monitor::Monitor;
use super::names::{Change, DnsCache};
use super::owner_probes::OwnerProbes;
use super::slices::Slices;
use super::udp::UdpFollower;
use super::{DNS_CACHE_FILE, State, older_connections};
use desired::DesiredFiles;
use site::Sites;

/// The key of the host's sockets in a handover. Those of other namespaces have their path.
const HOST: &str = "host";

/// How often the DNS cache is saved if only the records of known names have changed.
const SAVE_RECORDS_EVERY: Duration = Duration::from_secs(10);
/// How often the sockets of a new container are read between the rounds. The kernel has no event for a new listener.
const STARTUP_INTERVAL: Duration = Duration::from_millis(50);

/// The paths and flags of `weft transparent run`.
pub struct Options {
    pub settings: PathBuf,
    pub state_dir: PathBuf,
    /// The directory below which the proxies keep their state. It belongs to their user.
    pub proxy_state_dir: PathBuf,
    pub proxy_flags: Vec<OsString>,
}

/// A running transparent machine. The supervisor of the proxies calls its `reconcile` periodically, and after a change.
pub struct Unit {
    options: Options,
    _lock: StateDir,
    machine: Machine,
    /// Tells that something has changed that should not wait for the next round.
    changed: Arc<Notify>,
    desired: DesiredFiles,
    sites: Sites,
    slices: Slices,
    engines: Engines,
    owned_gate: OwnedGate,
    dns_cache: DnsCache,
    dns_cache_saved_at: Instant,
    /// Why the last attempt to save has failed, so that a lasting error is logged only once.
    save_error: Option<String>,
    proxies: proxies::Proxies,
    follower: Follower,
    registrar: Registrar,
    udp: UdpFollower,
    older_connections: older_connections::Reporter,
    closed_ports: ClosedPorts,
    monitor: Monitor,
    owner_probes: OwnerProbes,
}

impl Unit {
    /// Locks the state directory, loads the saved state and the settings, and starts following the agent in the
    /// background. No nftables rules are written yet.
    pub fn start(options: Options, client: Client) -> Result<Self, Failure> {
        let lock = StateDir::open(options.state_dir.clone()).context(options.state_dir.display())?;
        let saved = State::read(&options.state_dir).unwrap_or_else(|error| {
            tracing::warn!("cannot read the saved state: {error}");
            None
        });
        if let Some(saved) = &saved {
            restart::stop_unsaved_orphans(&options.state_dir, saved.users.proxy);
        }
        let mut desired = DesiredFiles::open(&options, saved.as_ref())?;

        let dns_cache = DnsCache::default();
        dns_cache.restore(&std::fs::read(options.state_dir.join(DNS_CACHE_FILE)).unwrap_or_default());

        let start = Start {
            saved,
            boot: restart::boot_id(),
            proxy_state_dir: std::path::absolute(&options.proxy_state_dir).context("--proxy-state-dir")?,
            http_port: if let Address::Tcp { port, .. } = client.address() { Some(*port) } else { None },
        };
        let machine = Machine::new(start, Instant::now());

        let changed = Arc::new(Notify::new());
        Ok(Self {
            _lock: lock,
            proxies: proxies::Proxies::new(&desired.read()),
            desired,
            sites: Sites::new(Arc::clone(&changed)),
            slices: Slices::default(),
            engines: Engines::new(Arc::clone(&changed)),
            owned_gate: OwnedGate::default(),
            dns_cache,
            dns_cache_saved_at: Instant::now(),
            save_error: None,
            follower: Follower::start(
                client.clone(),
                options.state_dir.clone(),
                machine.state().registered.clone(),
                Arc::clone(&changed),
            ),
            registrar: Registrar::start(client.clone(), Arc::clone(&changed)),
            udp: UdpFollower::start(client.clone(), Arc::clone(&changed)),
            older_connections: older_connections::Reporter::start(client.clone()),
            options,
            closed_ports: ClosedPorts::start(client, Arc::clone(&changed)),
            monitor: Monitor::start(),
            owner_probes: OwnerProbes::default(),
            machine,
            changed,
        })
    }

    /// Brings the machine in line with the settings and the agent, and returns the IDs of the proxies that should run.
    /// `running` has the process ID of each proxy that does.
    pub(crate) fn reconcile(&mut self, running: BTreeMap<String, i32>) -> BTreeSet<String> {
        let mut input = Input::Observed(Box::new(self.observe(running)));
        loop {
            let effects = self.machine.step(input, Instant::now());
            if effects.is_empty() {
                break;
            }

            let mut outcomes = Vec::new();
            for effect in effects {
                let outcome = self.perform(&effect);
                outcomes.push((effect, outcome));
            }
            input = Input::Performed(outcomes);
        }
        self.sites.close_replaced(self.machine.state());

        // The tasks repeat their requests only for as long as rounds happen, so a stuck machine falls silent.
        self.follower.repeat();
        self.registrar.repeat();
        self.closed_ports.repeat();

        let are_records_due = self.dns_cache_saved_at.elapsed() >= SAVE_RECORDS_EVERY;
        self.save_dns_cache(if are_records_due { Change::Records } else { Change::Names });
        self.proxies.wanted.clone()
    }

    fn observe(&mut self, running: BTreeMap<String, i32>) -> Observed {
        let state = self.machine.state();
        let desired = self.desired.read();
        let listings = self.engines.listings(&desired.selecting(), &state.containers);
        let links = if listings.is_empty() { Ok(containers::Links::new()) } else { containers::links_of_host() };
        let found_open = state.registered.sidecars.iter().filter(|sidecar| state.was_found_open(sidecar));

        let namespaces = self.sites.observe(self.machine.places(&desired, &listings), state);
        self.proxies.running = running;
        let running = self.proxies.running.iter().filter_map(|(id, pid)| Some((id.clone(), self.sites.locate(*pid)?)));

        Observed {
            agent: AgentAnswers {
                registered: self.follower.registered(),
                outside_denied: self.follower.outside_denied(),
                cluster_settings: self.follower.cluster_settings(),
                closed_ports: self.closed_ports.in_mesh(),
                registrations: self.registrar.results(),
                udp: self.udp.answers(),
            },
            links: links.map_err(|failure| failure.message),
            host_addresses: if listings.is_empty() { HostAddresses::default() } else { HostAddresses::read() },
            has_owned_gate: self.owned_gate.exists(),
            namespaces,
            cgroups: self.slices.observe(&desired.settings),
            running: running.collect(),
            are_proxies_stopping: self.proxies.are_stopping,
            losses: self.monitor.losses(),
            found_open: found_open.map(|sidecar| sidecar.id.clone()).collect(),
            desired,
            listings,
        }
    }

    /// Returns when the agent, an engine or nftables has reported a change, or a new container has begun to listen.
    pub(crate) async fn changed(&self) {
        while self.sites.has_new_namespace() {
            if self.sites.has_new_listener() || timeout(STARTUP_INTERVAL, self.changed.notified()).await.is_ok() {
                return;
            }
        }
        self.changed.notified().await;
    }

    /// Whether startup is still waiting for the proxies, so that [`Self::reconcile`] should be called more often.
    pub(crate) const fn is_starting(&self) -> bool {
        self.machine.is_starting()
    }

    /// Whether `weft transparent disable` is running, which lets other proxies take over.
    pub(crate) fn is_disabled(&self) -> bool {
        self.desired.is_disabled()
    }

    /// Stops reading DNS queries until the guard is dropped, and returns the sockets in which they wait for the next process.
    pub(crate) async fn hand_over(&mut self) -> (impl Sized + use<>, Sockets) {
        // The next process creates its own.
        self.owned_gate = OwnedGate::default();
        let paused = self.dns_cache.pause().await;

        let sockets = self.sites.iter().map(|(place, site)| (handover_key(place), site.dns_sockets()));
        (paused, sockets.collect())
    }

    /// Answers DNS queries on the sockets from the previous process's [`Self::hand_over`].
    pub(crate) fn take_over(&mut self, mut sockets: Sockets) {
        let state = self.machine.state();
        self.dns_cache.set_agent(state.agent_dns());

        // Errors are ignored here: the next round opens the missing namespaces and sockets, and reports what fails.
        for place in state.namespaces().cloned().map(Some).chain([None]) {
            let inherited = sockets.remove(&handover_key(&place)).unwrap_or_default();
            if let Ok(site) = self.sites.open(&place) {
                let _ = site.serve_dns_on(inherited.into_iter().map(Into::into).collect(), &self.dns_cache);
            }
        }
    }

    /// Saves the DNS cache if it has changed by at least `threshold`. After an error, the previously saved answers stay.
    fn save_dns_cache(&mut self, threshold: Change) {
        let Some(content) = self.dns_cache.take_unsaved(threshold) else { return };
        self.dns_cache_saved_at = Instant::now();
        let _ = self.save(DNS_CACHE_FILE, &content);
    }

    /// Replaces a file of the state directory.
    fn save(&mut self, name: &str, content: &[u8]) -> Result<(), String> {
        let saved = secret_file::replace(&self.options.state_dir.join(name), content, Durability::Synced);
        let error = saved.err().map(|error| error.to_string());
        if error != self.save_error
            && let Some(error) = &error
        {
            tracing::warn!("cannot save {name}: {error}");
        }

        self.save_error.clone_from(&error);
        error.map_or(Ok(()), Err)
    }
}

impl Drop for Unit {
    fn drop(&mut self) {
        self.save_dns_cache(Change::Records);
    }
}

fn handover_key(place: &Place) -> String {
    place.as_deref().unwrap_or(Path::new(HOST)).display().to_string()
}
