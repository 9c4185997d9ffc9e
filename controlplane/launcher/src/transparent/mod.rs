//! The one owner of a transparent machine: it follows the agent's sidecars, and keeps the rules, the names and the proxies
//! in step with them. It starts from its saved state, without the agent. Only this process has privileges.
//!
//! ```text
//! root's settings, the agent's sidecars ─> State ─> rules of each namespace, a proxy for each sidecar
//! ```

mod names;
mod namespace;
pub mod registered;
mod rules;
pub mod settings;
pub mod sockets;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weft_base::secret_file::{self, Durability};
use weft_client::failure::{Context, Failure};
use weft_client::{Address, Client, encode_segment};
use weft_model::registration::transparent::{MISSING, RESTORED, RULES_META};
use weft_ordered::CollectOrdered as _;
use weft_proxy_lite::StateDir;

use names::{Change, Names};
use namespace::Namespace;
use registered::{Registered, Sidecar};
use rules::{Processes, Rules, Workload};
use settings::{Owner, ProxyProgram, Settings, Users};

/// The files in the state directory. While the last one exists, there are no rules.
const STATE: &str = "state.json";
const NAMES: &str = "names";
const DISABLED: &str = "disabled";

/// The interval between queries of the agent, and their timeout.
const EVERY: Duration = Duration::from_millis(500);
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);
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

/// All that the rules and the proxies depend on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    pub settings: Settings,
    pub users: Users,
    pub registered: Registered,
    /// The IDs of the sidecars whose connections are redirected.
    pub redirected: BTreeSet<String>,
}

pub struct Machine {
    options: Options,
    _lock: StateDir,
    /// The state, the last one that was saved, and the content of the file from which its settings are.
    state: State,
    saved: Option<State>,
    written: Vec<u8>,
    of_agent: watch::Receiver<Option<Registered>>,
    report: watch::Sender<Option<&'static str>>,
    http_port: Option<u16>,
    names: Names,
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

impl State {
    /// The state that a machine has saved; `None` if it has never run.
    pub fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        let path = dir.join(STATE);
        match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => weft_codec::json::from_slice(&read.context(path.display())?).context(path.display()),
        }
    }

    /// The network namespace of a sidecar, unless it is that of the machine.
    fn netns(&self, sidecar: &Sidecar) -> Option<&Path> {
        self.settings.owner(&sidecar.service)?.netns.as_deref()
    }

    /// Why the processes of a sidecar's service cannot call others through it.
    pub fn fault(&self, sidecar: &Sidecar) -> Option<String> {
        if self.settings.owner(&sidecar.service).is_none_or(|owner| *owner == Owner::default()) {
            return Some("no process is its owner, so none has its identity".to_owned());
        }
        let Some(port) = sidecar.outbound_port else { return Some("it is not transparent".to_owned()) };
        let mut neighbours = self.registered.sidecars.iter().filter(|other| self.netns(other) == self.netns(sidecar));
        let other = neighbours.find(|other| other.service != sidecar.service && other.outbound_port == Some(port))?;
        Some(format!("{} has the same outbound_listener_port, so neither has its identity", other.id))
    }
}

impl Machine {
    pub fn start(options: Options, client: Client) -> Result<Self, Failure> {
        let lock = StateDir::open(options.state_dir.clone()).context(options.state_dir.display())?;
        let saved = State::read(&options.state_dir).unwrap_or_else(|error| {
            tracing::warn!("cannot read the saved state: {error}");
            None
        });
        let (names, mut tasks) = (Names::default(), JoinSet::new());
        names.restore(&std::fs::read(options.state_dir.join(NAMES)).unwrap_or_default());
        let ((found, of_agent), (report, to_report)) = (watch::channel(None), watch::channel(None));
        let http_port = if let Address::Tcp { port, .. } = client.address() { Some(*port) } else { None };
        weft_tasks::spawn_in(&mut tasks, follow(client, found, to_report));
        let mut machine = Self {
            options,
            _lock: lock,
            state: saved.clone().unwrap_or_default(),
            saved,
            written: vec![0],
            of_agent,
            report,
            http_port,
            names,
            host: Namespace::default(),
            namespaces: BTreeMap::new(),
            lost: None,
            names_saved: Instant::now(),
            starts_until: Some(Instant::now() + READY_MAX),
            faults: BTreeSet::new(),
            _tasks: tasks,
        };
        // With a saved state, a mistake in the file must not leave the machine open.
        match machine.read_settings() {
            Err(error) if machine.saved.is_none() => Err(error),
            Ok(()) | Err(_) => Ok(machine),
        }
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
        self.names.set_agent(self.state.registered.agent.dns);
        let gone = self.open_namespaces(&mut faults);
        let are_listening = self.find_listening(running);
        if self.options.state_dir.join(DISABLED).exists() {
            let all = std::iter::once(&mut self.host).chain(self.namespaces.values_mut());
            faults.extend(all.filter_map(|namespace| Some(namespace.remove_rules().err()?.to_string())));
        } else {
            self.write_rules(&mut faults);
        }
        faults.extend(self.save(knows_agent).err().map(|error| format!("cannot save the state: {error}")));
        let state = &self.state;
        faults
            .extend(state.registered.sidecars.iter().filter_map(|it| Some(format!("{}: {}", it.id, state.fault(it)?))));
        faults.iter().filter(|fault| !self.faults.contains(*fault)).for_each(|fault| tracing::warn!("{fault}"));
        self.faults = faults.into_iter().collect_ordered();
        // Envoy cannot start before the agent, which starts after this unit.
        let is_ready = (knows_agent && are_listening) || (self.saved.is_some() && !self.has_hot_restarts());
        if self.starts_until.take_if(|until| is_ready || Instant::now() >= *until).is_some() {
            tracing::info!("the rules are written{}", if are_listening { ", and the proxies listen" } else { "" });
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
        }
        let can_run = |it: &&Sidecar| {
            self.state
                .netns(it)
                .is_none_or(|path| self.namespaces.contains_key(path) && !gone.iter().any(|it| it == path))
        };
        self.state.registered.sidecars.iter().filter(can_run).map(|it| it.id.clone()).collect_ordered()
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
        let (is_starting, State { registered, redirected, users, .. }) = (self.starts_until.is_some(), &mut self.state);
        let transparent = || registered.sidecars.iter().filter(|it| it.outbound_port.is_some());
        redirected.retain(|id| transparent().any(|it| it.id == *id));
        let mut are_listening = true;
        for sidecar in transparent() {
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

    fn write_rules(&mut self, faults: &mut Vec<String>) {
        let (state, mut are_missing) = (&self.state, false);
        let others = self.namespaces.iter_mut().map(|(path, namespace)| (Some(path.as_path()), namespace));
        for (path, namespace) in std::iter::once((None, &mut self.host)).chain(others) {
            if namespace.has_lost_rules() {
                tracing::warn!("somebody has removed or changed the rules of nftables: they are written again");
                self.lost = Some(Instant::now());
            }
            let to_agent = self.http_port.iter().chain(&state.registered.xds_ports).filter(|_| path.is_some());
            let sidecars = state.registered.sidecars.iter().filter(|sidecar| state.netns(sidecar) == path);
            let rules = Rules {
                settings: &state.settings,
                workloads: sidecars.map(|sidecar| workload(state, sidecar, faults)).collect(),
                proxy_user: state.users.proxy,
                address: state.registered.agent.address.parse().ok(),
                dns_domains: &state.registered.agent.dns_domains,
                relayed_ports: to_agent.copied().collect(),
                // Strangers may have connected while the rules were missing.
                closes_older: self.lost.is_some(),
            };
            if let Err(error) = namespace.write(rules.script()) {
                faults.push(format!("cannot write the rules: {error}"));
                are_missing = true;
            }
            faults.extend(
                namespace.serve_names(&self.names).err().map(|error| format!("cannot answer for names: {error}")),
            );
            let relays = rules.relayed_ports.iter().filter_map(|port| Some((port, namespace.relay(*port).err()?)));
            faults.extend(relays.map(|(port, error)| format!("cannot lead the port {port} to the agent: {error}")));
        }
        let restored = self.lost.filter(|lost| lost.elapsed() < REPORTED).map(|_| RESTORED);
        self.report.send_replace(are_missing.then_some(MISSING).or(restored));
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
        command.args([&format!("--proxy-id={id}"), "--admin-bind=127.0.0.1:0"]).args(&self.options.proxy_flags);
        command.uid(users.proxy).gid(users.proxy_group).env("STATE_DIRECTORY", &self.options.proxy_state_dir);
        command.env_remove("NOTIFY_SOCKET").env_remove(crate::supervisor::FORMER);
        let path = registered.sidecars.iter().find(|it| it.id == id).and_then(|it| self.state.netns(it));
        let namespace = path.map_or(Some(&self.host), |path| self.namespaces.get(path));
        namespace.ok_or(io::ErrorKind::NotFound)?.enter(|| command.spawn())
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

fn workload<'a>(state: &State, sidecar: &'a Sidecar, faults: &mut Vec<String>) -> Workload<'a> {
    let has_clash = sidecar.outbound_port.is_some() && state.fault(sidecar).is_some();
    let Owner { users, slice, netns } =
        state.settings.owner(&sidecar.service).filter(|_| !has_clash).cloned().unwrap_or_default();
    let ids = Vec::from_iter(users.iter().filter_map(|name| state.users.ids.get(name).copied()));
    let slice = slice.and_then(|name| of_slice(&name).map_err(|error| faults.push(format!("{name}: {error}"))).ok());
    let owners = [(!ids.is_empty()).then_some(Processes::Users(ids)), slice, netns.map(|_| Processes::All)];
    Workload {
        sidecar,
        owners: owners.into_iter().flatten().collect(),
        is_redirected: state.redirected.contains(&sidecar.id),
    }
}

/// The cgroup of a slice. It is created if the slice has not started yet, because a rule needs its number.
fn of_slice(name: &str) -> io::Result<Processes> {
    let (root, own) = (Path::new("/sys/fs/cgroup"), settings::cgroup(name).ok_or(io::ErrorKind::InvalidInput)?);
    let place = ["", "unified/"].into_iter().find(|place| root.join(place).join("cgroup.controllers").exists());
    let path = format!("{}{own}", place.ok_or_else(|| io::Error::other("the machine has no cgroups of version 2"))?);
    std::fs::create_dir_all(root.join(&path))?;
    Ok(Processes::Cgroup { level: own.split('/').count(), number: root.join(&path).metadata()?.ino(), path })
}

/// Follows the agent's sidecars, and writes what is wrong with the rules into their metadata.
async fn follow(
    client: Client,
    found: watch::Sender<Option<Registered>>,
    to_report: watch::Receiver<Option<&'static str>>,
) {
    let round = async || {
        let client = client.clone().with_service_tokens().await?;
        let mut registered = Registered::read(&client).await?;
        let (wanted, mut outdated) = (*to_report.borrow(), Vec::new());
        for sidecar in &mut registered.sidecars {
            if sidecar.reported.take().as_deref() != wanted {
                outdated.push((sidecar.id.clone(), sidecar.service.clone()));
            }
        }
        found.send_replace(Some(registered));
        let key = format!("/Meta/{RULES_META}");
        let patch = wanted.map_or_else(|| json!({"Remove": [key]}), |value| json!({"Set": [[key, value]]}));
        for (id, service) in outdated {
            let client = client.for_service(service.as_str())?;
            let request = client.put(format!("/v1/agent/service/patch/{}", encode_segment(&id))).json(patch.clone());
            request.send().await.context(format!("cannot report the state of the rules for {id}"))?;
        }
        Ok::<_, Failure>(())
    };
    let mut logged = None;
    loop {
        let fault =
            timeout(AGENT_TIMEOUT, round()).await.unwrap_or_else(|_| Err(Failure::new("the agent does not answer")));
        let fault = fault.err().map(|error| error.to_string());
        if let Some(fault) = fault.as_ref().filter(|_| fault != logged) {
            tracing::warn!("{fault}");
        }
        logged = fault;
        sleep(EVERY).await;
    }
}

/// Lets a running machine remove its rules, and keeps it from writing them again.
pub fn mark_disabled(state_dir: &Path, is_disabled: bool) -> io::Result<()> {
    let path = state_dir.join(DISABLED);
    if is_disabled && state_dir.is_dir() { std::fs::write(path, "") } else { secret_file::remove(&path) }
}

/// Removes the rules of a machine that does not run, and its saved state.
pub fn remove(state_dir: &Path) -> Result<(), Failure> {
    let state = State::read(state_dir).ok().flatten().unwrap_or_default();
    let others = state.settings.service.values().filter_map(|owner| Namespace::open(owner.netns.as_ref()?).ok());
    std::iter::once(Namespace::default()).chain(others).try_for_each(|mut namespace| namespace.remove_rules())?;
    [STATE, NAMES].iter().try_for_each(|name| secret_file::remove(&state_dir.join(name))).context(state_dir.display())
}

/// Whether the machine's own namespace has the rules.
pub fn has_rules() -> bool {
    crate::nftables::run(std::process::Command::new("nft").args(["list", "table", rules::TABLE]), "").is_ok()
}
