//! Keeps the proxy of one pod running: finds its network, starts and replaces the process, and writes the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, chown};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::process::{self, Group};
use super::{Node, PAUSE, SHORT_PAUSE, rules};
use crate::cni::agent::in_network;
use crate::cni::installation::absent;
use crate::kubernetes::{Key, Object, items, text};
use crate::pod::{ADMIN_PORT, NodeProxy, NodeState, REDIRECT_CONTAINER};
use crate::report::{Reporter, Retries};
use crate::webhook::login::{CA_FILE, Credentials, TOKEN_FILE};
use crate::webhook::node::Wish;

/// The number of processes of one pod, of which all but one only finish their connections.
const GENERATIONS_MAX: usize = 5;
const DRAIN_TIME: &str = "--drain-time=8760h";
/// The time that a proxy gets to end.
const STOP_MAX: Duration = Duration::from_secs(10);
const LOG_BYTES_MAX: u64 = 64 << 10;

/// The files in the directory of a pod. Only `STATE` belongs to the user of the proxy.
const RECORD: &str = "record.json";
const LOG: &str = "log";
const STATE: &str = "state";

/// What the agent keeps of a pod that runs.
#[derive(PartialEq)]
pub(super) struct Pod {
    pub(super) key: Key,
    pub(super) uid: String,
    state: NodeState,
    addresses: Vec<IpAddr>,
    /// The IDs of the containers that run.
    containers: BTreeSet<String>,
    /// Whether an init container waits for the rules.
    waits: bool,
}

impl Pod {
    pub(super) fn read(pod: &Object) -> Option<Arc<Self>> {
        let statuses =
            items(&pod.status["containerStatuses"]).iter().chain(items(&pod.status["initContainerStatuses"]));
        let ids = statuses
            .filter(|it| it["state"]["running"].is_object())
            .filter_map(|it| text(&it["containerID"]).split_once("://"));
        let runs = matches!(text(&pod.status["phase"]), "Pending" | "Running") && pod.spec["hostNetwork"] != true;
        Some(Arc::new(Self {
            key: pod.key(),
            uid: pod.uid().to_owned(),
            state: NodeState::of(pod).filter(|_| runs)?,
            addresses: items(&pod.status["podIPs"]).iter().filter_map(|it| text(&it["ip"]).parse().ok()).collect(),
            containers: ids.map(|(_, id)| id.to_owned()).filter(|id| id.len() >= 32).collect(),
            waits: items(&pod.spec["initContainers"]).iter().any(|it| it["name"] == REDIRECT_CONTAINER),
        }))
    }
}

/// What a later agent needs to know about a pod.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The newest process, its revision, and the inode of its network.
    pid: i32,
    revision: String,
    network: u64,
    proxy: Option<NodeProxy>,
    probed: Vec<SocketAddr>,
    /// The connections from before the first rules that are still open; `None` until then.
    older: Option<BTreeSet<String>>,
}

pub(super) struct Supervised<'a> {
    node: &'a Node<'a>,
    uid: String,
    dir: PathBuf,
    group: Group,
    record: Record,
    /// The network of the pod, and the containers by which it was found.
    network: Option<(File, BTreeSet<String>)>,
    /// The process for which this agent has written the rules.
    has_rules_for: Option<i32>,
    started: Option<Instant>,
}

impl<'a> Supervised<'a> {
    pub(super) fn new(node: &'a Node<'a>, uid: String) -> Self {
        let dir = node.settings.state_dir.join(&uid);
        let group = Group::of(&node.settings.cgroup_dir, &uid);
        let record = Record::read(&dir).unwrap_or_default();
        Self { node, uid, dir, group, record, network: None, has_rules_for: None, started: None }
    }

    /// Returns the UID when the pod is gone, and all that it had on the node.
    pub(super) async fn run(mut self, mut pods: watch::Receiver<BTreeMap<String, Arc<Pod>>>) -> String {
        let name = pods.borrow().get(&self.uid).map_or_else(|| self.uid.clone(), |pod| pod.key.to_string());
        let mut retries = Retries::new(Reporter::default(), format!("the proxy of {name}"));
        loop {
            self.relay_log(&name);
            let pod = pods.borrow_and_update().get(&self.uid).cloned();
            let outcome = match &pod {
                Some(pod) if pod.state == NodeState::Left => self.leave(pod).await.map(|()| PAUSE),
                Some(pod) => self.follow(pod).await,
                // The rules stay, because the containers may still run.
                None => self.remove().await.map(|()| Duration::ZERO),
            };
            match outcome {
                Ok(_) if pod.is_none() => return self.uid,
                Ok(pause) => {
                    retries.succeeded();
                    let changes = async { pods.wait_for(|all| all.get(&self.uid) != pod.as_ref()).await.is_ok() };
                    let _ = timeout(pause, changes).await;
                }
                Err(error) => retries.failed(error).await,
            }
        }
    }

    /// Takes the next step towards a proxy that serves the pod. Returns the time until the next look.
    async fn follow(&mut self, pod: &Pod) -> io::Result<Duration> {
        let required = self.node.required_dir.join(&self.uid);
        let user = process::user_of(&self.uid);
        if !pod.waits && !required.exists() {
            File::create(required)?.sync_all()?;
            File::open(&self.node.required_dir)?.sync_all()?;
        }
        // Without the copy, the pod could start unprotected after a boot.
        if pod.state == NodeState::Joining && !pod.waits && !self.node.own_config.exists() {
            return Ok(2 * SHORT_PAUSE);
        }
        let Some(network) = self.find_network(pod).await? else { return Ok(PAUSE) };
        let inode = network.metadata()?.ino();
        if self.record.network != inode {
            // The pod has a new sandbox, which may have been made without the plugin.
            if pod.state.gets_calls() && !pod.waits {
                self.node.settings.write_rules(network.try_clone()?, rules::closed(user)).await?;
            }
            self.stop(Duration::ZERO).await;
            self.record.older = None;
        }
        let processes = self.group.processes();
        if processes.len() > GENERATIONS_MAX {
            process::signal(processes[0], Signal::TERM);
        }
        let runs = processes.contains(&self.record.pid);
        if !runs || self.record.revision != self.node.settings.revision {
            if self.started.is_none_or(|started| started.elapsed() >= PAUSE) {
                self.start(pod, network, runs).await?;
            }
            return Ok(SHORT_PAUSE);
        }
        let probed = self.record.proxy.iter().flat_map(|proxy| &proxy.probed_ports);
        let probed: Vec<_> =
            probed.flat_map(|port| pod.addresses.iter().map(|address| SocketAddr::new(*address, *port))).collect();
        if self.has_rules_for != Some(self.record.pid) || probed != self.record.probed {
            if !in_network(network.try_clone()?, is_ready).await? {
                return Ok(2 * SHORT_PAUSE);
            }
            self.record.probed = probed;
            self.write_rules(pod, network).await?;
        }
        let older = self.record.older.get_or_insert_default();
        if !older.is_empty() {
            let open = process::connections(self.record.pid, user, true);
            older.retain(|inode| open.contains(inode));
        }
        let state = if older.is_empty() { NodeState::Joined } else { NodeState::OlderConnections };
        if state != pod.state && pod.state <= NodeState::Joined {
            self.node.ask::<IgnoredAny>(pod, Wish::Reached(state)).await?;
        }
        Ok(PAUSE)
    }

    async fn find_network(&mut self, pod: &Pod) -> io::Result<Option<File>> {
        let is_known = self.network.as_ref().is_some_and(|(_, known)| !known.is_disjoint(&pod.containers));
        let containers = pod.containers.clone();
        if !is_known
            && !containers.is_empty()
            && let Some(found) = spawn_blocking(move || process::network_of(&containers)).await??
        {
            self.network = Some((found, pod.containers.clone()));
        }
        self.network.as_ref().map(|(file, _)| file.try_clone()).transpose()
    }

    /// Starts a process, which takes over from the one that `runs`.
    async fn start(&mut self, pod: &Pod, network: File, runs: bool) -> io::Result<()> {
        let settings = self.node.settings;
        let user = process::user_of(&self.uid);
        fs::DirBuilder::new().recursive(true).mode(0o711).create(&self.dir)?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(self.dir.join(STATE))?;
        chown(self.dir.join(STATE), Some(user), Some(user))?;
        if !self.dir.join(TOKEN_FILE).exists() {
            let Credentials { token, ca } = self.node.ask(pod, Wish::Login).await?;
            self.save(CA_FILE, ca.as_bytes(), user)?;
            self.save(TOKEN_FILE, token.reveal().as_bytes(), user)?;
        }
        // A proxy that has ended returns without the controller.
        let known = self.record.proxy.clone().filter(|_| !runs);
        let (proxy, revision): (NodeProxy, _) = match known {
            Some(known) => (known, self.record.revision.clone()),
            None => (self.node.ask(pod, Wish::Proxy).await?, settings.revision.clone()),
        };
        let log = File::options().append(true).create(true).mode(0o600).open(self.dir.join(LOG))?;
        let mut command = tokio::process::Command::new(std::env::current_exe()?);
        command
            .args(["k8s", "cni", "proxy", &format!("--user={user}"), "--"])
            .args(&proxy.arguments)
            .args(["--hot-restart", DRAIN_TIME]);
        command.env_clear().envs(proxy.variables.iter().cloned()).current_dir(&self.dir).process_group(0);
        let inode = network.metadata()?.ino();
        let mut child = command.stdin(network).stdout(log.try_clone()?).stderr(log).spawn()?;
        let pid = child.id().unwrap_or_default();
        self.started = Some(Instant::now());
        self.group.add(pid, settings).inspect_err(|_| drop(child.start_kill()))?;
        (self.record.pid, self.record.network) = (pid.cast_signed(), inode);
        (self.record.revision, self.record.proxy) = (revision, Some(proxy));
        tracing::info!("the proxy of {} runs as process {pid}", pod.key);
        self.save_record()
    }

    async fn write_rules(&mut self, pod: &Pod, network: File) -> io::Result<()> {
        let settings = self.node.settings;
        let user = process::user_of(&self.uid);
        let mut flags = self.record.proxy.iter().flat_map(|proxy| proxy.rules.clone()).collect::<Vec<_>>();
        flags.push(format!("--proxy-uid={user}"));
        flags.extend(rules::PROBE_SOURCES.map(|source| format!("--exclude-inbound-address={source}")));
        let script = (settings.script)(&flags).map_err(io::Error::other)?;
        self.save_record()?;
        self.write_rules_of_node().await?;
        // In a closed network, a connection that is being opened will pass the proxy.
        let pid = self.record.pid;
        let is_open = pod.state == NodeState::Joining;
        let before = process::connections(pid, user, is_open);
        settings.write_rules(network, rules::replacing(&(script + &rules::only_probes(&self.record.probed)))).await?;
        self.record.older.get_or_insert_with(|| &before | &process::connections(pid, user, is_open));
        self.has_rules_for = Some(self.record.pid);
        tracing::info!("redirected the pod {}", pod.key);
        self.save_record()
    }

    async fn write_rules_of_node(&self) -> io::Result<()> {
        let _turn = self.node.writing.lock().await;
        let all =
            fs::read_dir(&self.node.settings.state_dir)?.flatten().filter_map(|entry| Record::read(&entry.path()));
        let probed: BTreeSet<_> = all.flat_map(|record| record.probed).collect();
        let nft = self.node.settings.nft;
        let write = move || {
            // A kernel may lack this family. With br_netfilter, the packets of bridges pass the other rules.
            let setting = |family| fs::read_to_string(format!("/proc/sys/net/bridge/bridge-nf-call-{family}tables"));
            let passes_rules =
                || ["ip", "ip6"].into_iter().all(|family| setting(family).is_ok_and(|on| on.trim() == "1"));
            let has_bridge = || {
                fs::read_dir("/sys/class/net")
                    .is_ok_and(|all| all.flatten().any(|it| it.path().join("bridge").exists()))
            };
            if let Err(why) = nft(&rules::of_bridges(!probed.is_empty()))
                && !probed.is_empty()
                && has_bridge()
                && !passes_rules()
            {
                return Err(format!("pods on a bridge could forge probes: load the module br_netfilter: {why}"));
            }
            nft(&rules::of_probes(&Vec::from_iter(probed)))
        };
        spawn_blocking(write).await?.map_err(io::Error::other)
    }

    async fn leave(&mut self, pod: &Pod) -> io::Result<()> {
        if let Some(network) = self.find_network(pod).await? {
            // The ends of the proxy's connections reach the application only while their addresses are translated.
            self.node.settings.write_rules(network.try_clone()?, rules::emptied()).await?;
            self.stop(STOP_MAX).await;
            self.node.settings.write_rules(network, rules::replacing("")).await?;
        } else if !self.group.processes().is_empty() {
            // Only a container that runs tells the network with the rules.
            return Ok(());
        }
        self.remove().await?;
        self.node.ask::<IgnoredAny>(pod, Wish::Reached(NodeState::Left)).await.map(drop)
    }

    async fn remove(&mut self) -> io::Result<()> {
        self.stop(STOP_MAX).await;
        self.group.remove()?;
        absent(fs::remove_dir_all(&self.dir))?;
        absent(fs::remove_file(self.node.required_dir.join(&self.uid)))?;
        (self.record, self.has_rules_for) = Default::default();
        self.write_rules_of_node().await
    }

    /// Ends all processes, which get this much time for their requests.
    async fn stop(&self, grace: Duration) {
        let start = Instant::now();
        self.group.processes().into_iter().for_each(|pid| process::signal(pid, Signal::TERM));
        while let processes @ [_, ..] = &self.group.processes()[..] {
            processes.iter().filter(|_| start.elapsed() >= grace).for_each(|pid| process::signal(*pid, Signal::KILL));
            sleep(SHORT_PAUSE).await;
        }
    }

    /// A proxy outlives the pipe of the agent's log, so it writes into a file.
    fn relay_log(&self, name: &str) {
        let (Ok(mut file), mut bytes) = (File::options().read(true).write(true).open(self.dir.join(LOG)), Vec::new())
        else {
            return;
        };
        if (&mut file).take(LOG_BYTES_MAX).read_to_end(&mut bytes).is_ok_and(|length| length > 0)
            && file.set_len(0).is_ok()
        {
            String::from_utf8_lossy(&bytes).lines().for_each(|line| tracing::info!("{name}: {line}"));
        }
    }

    fn save_record(&self) -> io::Result<()> {
        self.save(RECORD, &weft_codec::json::to_vec(&self.record)?, 0)
    }

    fn save(&self, name: &str, content: &[u8], user: u32) -> io::Result<()> {
        let temporary = self.dir.join("new");
        weft_base::secret_file::replace(&temporary, content, weft_base::secret_file::Durability::Replaceable)?;
        chown(&temporary, Some(user), Some(user))?;
        fs::rename(temporary, self.dir.join(name))
    }
}

impl Record {
    fn read(dir: &std::path::Path) -> Option<Self> {
        weft_codec::json::from_slice(&fs::read(dir.join(RECORD)).ok()?).ok()
    }
}

/// Whether the proxy in the network of this thread has its configuration. Blocks.
fn is_ready() -> bool {
    let ask = || {
        let mut admin = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, ADMIN_PORT).into(), PAUSE)?;
        let mut status = [0; 12];
        admin.set_read_timeout(Some(PAUSE))?;
        admin.write_all(b"GET /ready HTTP/1.1\r\nhost: proxy\r\nconnection: close\r\n\r\n")?;
        admin.read_exact(&mut status).map(|()| status.ends_with(b" 200"))
    };
    ask().unwrap_or_default()
}
