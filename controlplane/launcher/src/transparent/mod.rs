//! The one owner of a transparent machine: it follows the agent's sidecars, and keeps the rules, the names and the proxies
//! in step with them. It starts from its saved state, without the agent. Only this process has privileges.
//!
//! ```text
//! root's settings, the agent's sidecars ─> State ─> rules of each namespace, a proxy for each sidecar
//! ```

mod follow;
mod names;
mod namespace;
pub mod registered;
mod rules;
pub mod settings;
mod slices;
pub mod sockets;
mod state;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weft_base::secret_file::{self, Durability};
use weft_client::failure::{Context, Failure};
use weft_client::{Address, Client};
use weft_model::registration::transparent::{MISSING, RESTORED};
use weft_proxy_lite::{Sockets, StateDir};

use follow::Report;
use names::{Change, Names};
use namespace::Namespace;
use registered::{Registered, Sidecar};
use settings::{ProxyProgram, Settings};
use slices::Slices;
pub use state::State;

/// The files in the state directory. While the last one exists, nothing is redirected.
const STATE: &str = "state.json";
const RULES: &str = "rules.nft";
const NAMES: &str = "names";
const DISABLED: &str = "disabled";

/// The name of the machine's own namespace among the paths of the others.
const HOST: &str = "host";

/// How long the start of the machine waits for the proxies.
const READY_MAX: Duration = Duration::from_secs(10);
/// How long the sidecars report that the rules were restored.
const REPORTED: Duration = Duration::from_secs(900);
/// The interval at which other records of known names are saved.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// The places and the flags with which the machine runs.
pub struct Options {
    pub settings: PathBuf,
    pub state_dir: PathBuf,
    /// The directory below which the proxies keep their state. It belongs to their user.
    pub proxy_state_dir: PathBuf,
    pub proxy_flags: Vec<OsString>,
}

pub struct Machine {
    options: Options,
    _lock: StateDir,
    /// The state, the last one that was saved, and the content of the file from which its settings are.
    state: State,
    saved: Option<State>,
    written: Vec<u8>,
    of_agent: watch::Receiver<Option<Registered>>,
    outside_denied: watch::Receiver<Option<BTreeSet<String>>>,
    report: watch::Sender<Report>,
    /// Since when no rule protects each of these sidecars.
    unprotected: BTreeMap<String, Instant>,
    http_port: Option<u16>,
    names: Names,
    slices: Slices,
    host: Namespace,
    namespaces: BTreeMap<PathBuf, Namespace>,
    /// When the rules were last found missing.
    lost: Option<Instant>,
    names_saved: Instant,
    /// When the start ends at the latest; `None` once it has ended.
    starts_until: Option<Instant>,
    faults: BTreeSet<String>,
    _tasks: JoinSet<()>,
}

impl Machine {
    pub fn start(options: Options, client: Client) -> Result<Self, Failure> {
        let lock = StateDir::open(options.state_dir.clone()).context(options.state_dir.display())?;
        let saved = State::read(&options.state_dir).unwrap_or_else(|error| {
            tracing::warn!("cannot read the saved state: {error}");
            None
        });
        let names = Names::default();
        let mut tasks = JoinSet::new();
        names.restore(&std::fs::read(options.state_dir.join(NAMES)).unwrap_or_default());
        let (found, of_agent) = watch::channel(None);
        let (report, to_report) = watch::channel(Report::new());
        let former = saved.as_ref().map(|saved| saved.registered.clone()).unwrap_or_default();
        let http_port = if let Address::Tcp { port, .. } = client.address() { Some(*port) } else { None };
        let (denied, outside_denied) = watch::channel(None);
        weft_tasks::spawn_in(&mut tasks, follow::outside(client.clone(), to_report.clone(), denied));
        weft_tasks::spawn_in(&mut tasks, follow::run(client, former, found, to_report));
        let mut machine = Self {
            options,
            _lock: lock,
            state: saved.clone().unwrap_or_default(),
            saved,
            written: vec![0],
            of_agent,
            outside_denied,
            report,
            unprotected: BTreeMap::new(),
            http_port,
            names,
            slices: Slices::default(),
            host: Namespace::default(),
            namespaces: BTreeMap::new(),
            lost: None,
            names_saved: Instant::now(),
            starts_until: Some(Instant::now() + READY_MAX),
            faults: BTreeSet::new(),
            _tasks: tasks,
        };
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        if !machine.state.redirected.is_empty() && !machine.host.has_rules() {
            machine.state.closing.clone_from(&machine.state.redirected);
            machine.lost = (machine.state.boot == boot).then(Instant::now);
        }
        machine.state.boot = boot;
        // With a saved state, a mistake in the file must not leave the machine open.
        match machine.read_settings() {
            Err(error) if machine.saved.is_none() => Err(error),
            Ok(()) | Err(_) => Ok(machine),
        }
    }

    /// Stops reading queries until the guard is dropped, and returns the sockets at which they wait for the next process.
    pub(crate) async fn hand_over(&self) -> (impl Sized + use<>, Sockets) {
        let others = self.namespaces.iter().map(|(path, namespace)| (path.as_path(), namespace));
        let all = std::iter::once((Path::new(HOST), &self.host)).chain(others);
        (self.names.pause().await, all.map(|(path, it)| (path.display().to_string(), it.sockets())).collect())
    }

    /// Answers the queries at the sockets of [`Self::hand_over`].
    pub(crate) fn take_over(&mut self, mut sockets: Sockets) {
        self.open_namespaces(&mut Vec::new());
        self.names.set_agent(self.state.agent_dns());
        let others = self.namespaces.iter_mut().map(|(path, namespace)| (path.as_path(), namespace));
        for (path, namespace) in std::iter::once((Path::new(HOST), &mut self.host)).chain(others) {
            let own = sockets.remove(&path.display().to_string()).unwrap_or_default();
            // The next round opens new sockets.
            let _ = namespace.serve_at(own.into_iter().map(Into::into).collect(), &self.names);
        }
    }

    /// Whether `weft transparent disable` runs, which lets other proxies take over.
    pub(crate) fn is_disabled(&self) -> bool {
        self.options.state_dir.join(DISABLED).exists()
    }

    /// Whether a new process takes over from a running proxy.
    pub(crate) fn has_hot_restarts(&self) -> bool {
        self.state.settings.proxy == ProxyProgram::Weft
    }

    /// Brings the rules and the names in step, and returns the IDs of the proxies that should run. `running` has the
    /// process of each one that does.
    pub(crate) fn reconcile(&mut self, running: &BTreeMap<String, i32>) -> BTreeSet<String> {
        let mut faults =
            Vec::from_iter(self.read_settings().err().map(|error| format!("the former settings stay: {error}")));
        let of_agent = self.of_agent.borrow().clone();
        let knows_agent = of_agent.is_some() || self.saved.is_some();
        of_agent.into_iter().for_each(|registered| self.state.registered = registered);
        self.outside_denied.borrow().iter().for_each(|denied| self.state.outside_denied.clone_from(denied));
        self.names.set_agent(self.state.agent_dns());
        let gone = self.open_namespaces(&mut faults);
        let are_listening = self.find_listening(running);
        // Without a saved state, the rules of the last process know more than this one.
        let is_fine = (!knows_agent && self.host.has_rules()) || self.write_rules(&mut faults);
        self.report(is_fine);
        self.state.faults = faults.iter().cloned().collect();
        faults.extend(self.save(knows_agent).err().map(|error| format!("cannot save the state: {error}")));
        let state = &self.state;
        faults
            .extend(state.registered.sidecars.iter().filter_map(|it| Some(format!("{}: {}", it.id, state.fault(it)?))));
        faults.extend(state.settings.warnings());
        faults.iter().filter(|fault| !self.faults.contains(*fault)).for_each(|fault| tracing::warn!("{fault}"));
        self.faults = faults.into_iter().collect();
        // Envoy cannot start before the agent, which starts after this unit.
        let is_ready = (knows_agent && are_listening) || (self.saved.is_some() && !self.has_hot_restarts());
        if self.starts_until.take_if(|until| is_ready || Instant::now() >= *until).is_some() {
            tracing::info!("the rules are written{}", if are_listening { ", and the proxies listen" } else { "" });
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
        }
        let to_agent = self.state.agent_ports(self.http_port);
        let is_ready = |path: &Path| {
            self.namespaces.get(path).is_some_and(|it| it.relays(&to_agent)) && !gone.iter().any(|it| it == path)
        };
        self.state.proxies().filter(|it| self.state.netns(it).is_none_or(is_ready)).map(|it| it.id.clone()).collect()
    }

    /// Lets the metadata of the sidecars say what is wrong with their rules. A new sidecar has some time to listen.
    fn report(&mut self, are_written: bool) {
        let since = |id: &String| (id.clone(), self.unprotected.get(id).copied().unwrap_or_else(Instant::now));
        self.unprotected = self.state.unprotected().map(since).collect();
        let restored = self.lost.filter(|lost| lost.elapsed() < REPORTED).map(|_| RESTORED);
        let of_sidecar = |id: &String| {
            let is_open = !are_written || self.unprotected.get(id).is_some_and(|since| since.elapsed() >= READY_MAX);
            Some((id.clone(), is_open.then_some(MISSING).or(restored)?))
        };
        self.report.send_replace(self.state.registered.sidecars.iter().filter_map(|it| of_sidecar(&it.id)).collect());
    }

    /// Whether the start still waits for proxies, so that they should be looked for often.
    pub(crate) const fn is_starting(&self) -> bool {
        self.starts_until.is_some()
    }

    fn read_settings(&mut self) -> Result<(), Failure> {
        let path = &self.options.settings;
        let written = std::fs::read(path).context(path.display())?;
        // An editor empties the file before it writes it.
        if written != self.written && !(written.is_empty() && self.saved.is_some()) {
            let settings = Settings::parse(&written).context(path.display())?;
            self.state.users = settings.users().context(path.display())?;
            (self.state.settings, self.written) = (settings, written);
        }
        Ok(())
    }

    /// Opens the namespaces of the owners. Returns the paths of those that were replaced, whose proxies have to end.
    fn open_namespaces(&mut self, faults: &mut Vec<String>) -> Vec<PathBuf> {
        let wanted = Vec::from_iter(self.state.settings.service.values().filter_map(|owner| owner.netns.as_ref()));
        let gone = self.namespaces.extract_if(.., |path, namespace| !wanted.contains(&path) || !namespace.is_at(path));
        let gone = Vec::from_iter(gone.map(|(path, mut namespace)| {
            faults.extend(namespace.remove_rules().err().map(|error| error.to_string()));
            path
        }));
        for path in wanted {
            if !self.namespaces.contains_key(path) {
                match Namespace::open(path) {
                    Ok(namespace) => drop(self.namespaces.insert(path.clone(), namespace)),
                    Err(error) => {
                        faults.push(format!("cannot enter the network namespace {}: {error}", path.display()))
                    }
                }
            }
        }
        gone
    }

    /// Notes the sidecars that listen for the first time. Returns whether all that were looked for do.
    fn find_listening(&mut self, running: &BTreeMap<String, i32>) -> bool {
        // The unit that creates a namespace may start only after this one.
        let is_absent = |it: &&Sidecar| self.state.netns(it).is_some_and(|path| !self.namespaces.contains_key(path));
        let absent = Vec::from_iter(self.state.registered.sidecars.iter().filter(is_absent).map(|it| it.id.clone()));
        let is_starting = self.starts_until.is_some();
        let State { registered, redirected, closing, users, .. } = &mut self.state;
        let transparent = || registered.sidecars.iter().filter(|it| it.outbound_port.is_some());
        redirected.retain(|id| transparent().any(|it| it.id == *id));
        closing.retain(|id| redirected.contains(id));
        let mut are_listening = true;
        for sidecar in transparent().filter(|it| !absent.contains(&it.id)) {
            if is_starting || !redirected.contains(&sidecar.id) {
                let open = running
                    .get(&sidecar.id)
                    .map(|process| sockets::listening(&process.to_string()))
                    .unwrap_or_default();
                let listens = sidecar.listeners().all(|port| open.contains(&(port, users.proxy)));
                redirected.extend(listens.then(|| sidecar.id.clone()));
                are_listening &= listens;
            }
        }
        are_listening
    }

    /// Returns whether the rules of all namespaces are in force.
    fn write_rules(&mut self, faults: &mut Vec<String>) -> bool {
        let is_disabled = self.is_disabled();
        let last = self.options.state_dir.join(RULES);
        let mut is_fine = !is_disabled;
        let named = Vec::from_iter(self.state.settings.service.values().filter_map(|owner| owner.slice.as_ref()));
        self.slices.retain(|name| named.contains(&name));
        let slices = named.iter().filter_map(|name| {
            let found = self.slices.processes(name).map_err(|error| faults.push(format!("{name}: {error}")));
            Some(((*name).clone(), found.ok()?))
        });
        let slices = slices.collect();
        let others = self.namespaces.iter_mut().map(|(path, namespace)| (Some(path.as_path()), namespace));
        for (path, namespace) in std::iter::once((None, &mut self.host)).chain(others) {
            if namespace.has_lost_rules() {
                tracing::warn!("somebody has removed or changed the rules of nftables: they are written again");
                (self.lost, self.state.closing) = (Some(Instant::now()), self.state.redirected.clone());
            }
            let mut rules = self.state.rules(path, self.http_port, &slices);
            rules.workloads.retain(|_| !is_disabled);
            let script = rules.script();
            match namespace.write(&script) {
                Ok(true) if path.is_none() && !is_disabled => {
                    let saved = secret_file::replace(&last, script.as_bytes(), Durability::Synced);
                    faults.extend(saved.err().map(|error| format!("cannot save the rules: {error}")));
                }
                Ok(_) => {}
                Err(error) => {
                    faults.push(format!("cannot write the rules: {error}"));
                    is_fine = false;
                    if path.is_none() && !namespace.has_rules() {
                        // The fault above is the one to correct.
                        let _ = std::fs::read_to_string(&last).map(|last| namespace.write(&last));
                    }
                }
            }
            faults.extend(
                namespace.serve_names(&self.names).err().map(|error| format!("cannot answer for names: {error}")),
            );
            let relayed = rules.agent.ports.iter().filter(|_| rules.agent.is_relayed);
            let relays = relayed.filter_map(|port| Some((port, namespace.relay(*port).err()?)));
            faults.extend(relays.map(|(port, error)| format!("cannot lead the port {port} to the agent: {error}")));
        }
        is_fine
    }

    fn save(&mut self, knows_agent: bool) -> io::Result<()> {
        let dir = &self.options.state_dir;
        if knows_agent && self.saved.as_ref() != Some(&self.state) {
            secret_file::replace(&dir.join(STATE), &weft_codec::json::to_vec(&self.state)?, Durability::Synced)?;
            self.saved = Some(self.state.clone());
        }
        let least = if self.names_saved.elapsed() < SAVE_EVERY { Change::Names } else { Change::Records };
        let Some(answers) = self.names.to_save(least) else { return Ok(()) };
        self.names_saved = Instant::now();
        secret_file::replace(&dir.join(NAMES), &answers, Durability::Synced)
    }

    /// Starts the proxy of a sidecar as the user of the proxies, which has no privileges.
    pub(crate) fn spawn(&self, program: &Path, id: &str) -> io::Result<Child> {
        let State { users, registered, .. } = &self.state;
        let mut command = Command::new(program);
        command.args(if self.has_hot_restarts() {
            &["connect", "proxy", "--hot-restart"][..]
        } else {
            &["connect", "envoy"]
        });
        command.uid(users.proxy).gid(users.proxy_group).env("STATE_DIRECTORY", &self.options.proxy_state_dir);
        command.env_remove("NOTIFY_SOCKET").env_remove(crate::supervisor::FORMER);
        let path = registered.sidecars.iter().find(|it| it.id == id).and_then(|it| self.state.netns(it));
        let namespace = path.map_or(Some(&self.host), |path| self.namespaces.get(path));
        namespace.ok_or(io::ErrorKind::NotFound)?.enter(|| {
            // Envoy's listener for metrics has to know the port.
            let any = SocketAddr::from((rules::ADMIN, 0));
            let admin = if self.has_hot_restarts() { any } else { TcpListener::bind(any)?.local_addr()? };
            command.args([format!("--proxy-id={id}"), format!("--admin-bind={admin}")]);
            command.args(&self.options.proxy_flags).spawn()
        })
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Some(answers) = self.names.to_save(Change::Records) {
            // The names that were saved before stay.
            let _ = secret_file::replace(&self.options.state_dir.join(NAMES), &answers, Durability::Synced);
        }
    }
}

/// Lets a running machine stop redirecting connections.
pub fn mark_disabled(state_dir: &Path, is_disabled: bool) -> io::Result<()> {
    let path = state_dir.join(DISABLED);
    if is_disabled && state_dir.is_dir() { std::fs::write(path, "") } else { secret_file::remove(&path) }
}

/// Removes the rules of a machine that does not run, and its saved state.
pub fn remove(state_dir: &Path) -> Result<(), Failure> {
    let state = State::read(state_dir).ok().flatten().unwrap_or_default();
    let others = state.settings.service.values().filter_map(|owner| Namespace::open(owner.netns.as_ref()?).ok());
    std::iter::once(Namespace::default()).chain(others).try_for_each(|mut namespace| namespace.remove_rules())?;
    [STATE, RULES, NAMES]
        .iter()
        .try_for_each(|name| secret_file::remove(&state_dir.join(name)))
        .context(state_dir.display())
}

/// Whether a process runs the machine with this state directory.
#[must_use]
pub fn is_running(state_dir: &Path) -> bool {
    StateDir::is_locked(state_dir)
}

/// Whether the machine's own namespace has the rules.
pub fn has_rules() -> bool {
    Namespace::default().has_rules()
}
