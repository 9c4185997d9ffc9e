//! Keeps the proxy of one pod running: finds its network, starts and replaces the process, and writes the rules.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;

use serde::de::IgnoredAny;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use weft_supervisor::{Generation, OnTimeout, Policy, Processes as _, Shutdown, Step, Supervisor};

use super::cgroup::ControlGroup;
use super::directory::{PodDirectory, Record};
use super::{Node, Pods, process, rules};
use crate::cni::agent::in_network;
use crate::cni::installation::absent;
use crate::kubernetes::Key;
use crate::kubernetes::api::PodObject;
use crate::pod::{ADMIN_PORT, NodeProxy, NodeState, REDIRECT_CONTAINER};
use crate::report::{Reporter, Retries};
use crate::webhook::node::AgentRequest;

const POLICY: Policy = Policy { restart_pause: Duration::from_secs(1), hot_restart: true, max_generations: Some(5) };
/// A replaced process keeps its connections for practically ever, unless there are too many generations.
const DRAIN_TIME: &str = "--drain-time=8760h";

const GRACEFULLY: Shutdown = Shutdown {
    grace_period: Duration::from_secs(10),
    on_timeout: OnTimeout::Kill,
    poll_interval: Duration::from_millis(100),
};
const IMMEDIATELY: Shutdown = Shutdown { grace_period: Duration::ZERO, ..GRACEFULLY };

/// The usual time between two checks of a pod. A change of the pod causes a check, too.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time until the next check if a process is about to start or has just started.
const STARTING_INTERVAL: Duration = Duration::from_millis(100);
/// The time until the next check if the proxy or the node is not ready yet.
const NOT_READY_INTERVAL: Duration = Duration::from_millis(200);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(1);

/// What the agent needs to know of a running pod.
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
    pub(super) fn read(pod: &PodObject) -> Option<Arc<Self>> {
        if !pod.status.is_pending_or_running() || pod.spec.host_network {
            return None;
        }

        let running = pod.status.containers().filter(|status| status.state.running.is_some());
        let ids = running.filter_map(|status| status.container_id.split_once("://"));
        Some(Arc::new(Self {
            key: pod.key(),
            uid: pod.uid().to_owned(),
            state: NodeState::of(pod)?,
            addresses: pod.status.pod_ips.iter().filter_map(|entry| entry.ip.parse().ok()).collect(),
            containers: ids.map(|(_, id)| id.to_owned()).filter(|id| id.len() >= 32).collect(),
            waits: pod.spec.init_container(REDIRECT_CONTAINER).is_some(),
        }))
    }
}

/// The open network namespace of a pod.
struct Network {
    namespace: File,
    /// The containers through which it was found. The pod has this namespace for as long as one of them runs.
    containers: BTreeSet<String>,
}

/// The proxy of one pod, with all that it has on the node.
pub(super) struct PodProxy<'a> {
    node: &'a Node<'a>,
    /// The UID of the pod.
    uid: String,
    /// The Unix user of the proxy.
    user: u32,
    dir: PodDirectory,
    supervisor: Supervisor<ControlGroup>,
    record: Record,
    network: Option<Network>,
    /// The process for which this agent has written the rules.
    has_rules_for: Option<i32>,
}

impl<'a> PodProxy<'a> {
    /// Picks up the processes and the record that a previous agent may have left.
    pub(super) fn new(node: &'a Node<'a>, uid: String) -> Self {
        let user = process::user_of(&uid);
        let dir = PodDirectory::at(node.settings.state_dir.join(&uid));
        let supervisor = Supervisor::new(ControlGroup::of_pod(&node.settings.cgroup_dir, &uid));
        let record = dir.read_record().unwrap_or_default();
        Self { node, uid, user, dir, supervisor, record, network: None, has_rules_for: None }
    }

    /// Follows the pod until it is gone and its proxy is removed from the node. Returns the pod's UID.
    pub(super) async fn run(mut self, mut pods: watch::Receiver<Pods>) -> String {
        let name = match pods.borrow().get(&self.uid) {
            Some(pod) => pod.key.to_string(),
            None => self.uid.clone(),
        };
        let mut retries = Retries::new(Reporter::default(), format!("the proxy of {name}"));

        loop {
            self.relay_log(&name);

            let pod = pods.borrow_and_update().get(&self.uid).cloned();
            let next_check = match &pod {
                Some(pod) if pod.state == NodeState::Left => self.leave_mesh(pod).await.map(|()| CHECK_INTERVAL),
                Some(pod) => self.reconcile(pod).await,
                // The rules in the pod's namespace stay, because its containers may still run.
                None => match self.remove().await {
                    Ok(()) => return self.uid,
                    Err(error) => Err(error),
                },
            };

            match next_check {
                Ok(pause) => {
                    retries.succeeded();
                    let pod_changed = pods.wait_for(|latest| latest.get(&self.uid) != pod.as_ref());
                    let _ = timeout(pause, pod_changed).await;
                }
                Err(error) => retries.failed(error).await,
            }
        }
    }

    /// Takes the next step towards a proxy that serves the pod: starts it, redirects the pod's traffic once it is ready, and
    /// tells the controller. Returns the time until the next check.
    async fn reconcile(&mut self, pod: &Pod) -> io::Result<Duration> {
        // Unless an init container waits for the rules, only the CNI plugin protects the pod after a reboot. For that it
        // needs a marker file and weft's copy of the network configuration.
        if !pod.waits {
            self.mark_plugin_required()?;
            if pod.state == NodeState::Joining && !self.node.own_config.exists() {
                return Ok(NOT_READY_INTERVAL);
            }
        }

        let Some(network) = self.find_network(pod).await? else { return Ok(CHECK_INTERVAL) };
        // Another inode means that the pod has a new sandbox. The proxies in the previous one are stopped.
        if network.metadata()?.ino() != self.record.network {
            self.reset_for_new_network(pod, &network).await?;
        }

        let latest =
            Generation { pid: self.record.pid, is_outdated: self.record.revision != self.node.settings.revision };
        match self.supervisor.next_step(&POLICY, Some(latest)) {
            Step::Keep => {}
            Step::Wait => return Ok(STARTING_INTERVAL),
            step @ (Step::Start | Step::Replace) => {
                self.start(pod, network, step).await?;
                return Ok(STARTING_INTERVAL);
            }
        }

        // The rules are rewritten for each new proxy process, and when the addresses of the kubelet's probes change.
        let probed = self.probed_addresses(pod);
        let are_rules_current = self.has_rules_for == Some(self.record.pid) && probed == self.record.probed;
        if !are_rules_current {
            if !in_network(network.try_clone()?, is_proxy_ready).await? {
                return Ok(NOT_READY_INTERVAL);
            }
            self.record.probed = probed;
            self.write_rules(pod, network).await?;
        }

        self.report_progress(pod).await?;
        Ok(CHECK_INTERVAL)
    }

    /// Durably notes that the pod must not get a network without the CNI plugin.
    fn mark_plugin_required(&self) -> io::Result<()> {
        let marker = self.node.required_dir.join(&self.uid);
        if !marker.exists() {
            File::create(marker)?.sync_all()?;
            File::open(&self.node.required_dir)?.sync_all()?;
        }
        Ok(())
    }

    /// Starts over in a new sandbox of the pod, which the processes in the previous one cannot serve.
    async fn reset_for_new_network(&mut self, pod: &Pod, network: &File) -> io::Result<()> {
        // The sandbox may have been created without the plugin, and would then be unprotected until the proxy runs.
        if pod.state.gets_calls() && !pod.waits {
            self.node.settings.write_rules(network.try_clone()?, rules::closed(self.user)).await?;
        }

        self.supervisor.stop(IMMEDIATELY).await;
        self.record.older = None;
        Ok(())
    }

    /// The addresses at which the kubelet probes the pod.
    fn probed_addresses(&self, pod: &Pod) -> Vec<SocketAddr> {
        let Some(proxy) = &self.record.proxy else { return Vec::new() };

        let mut probed = Vec::new();
        for &port in &proxy.probed_ports {
            probed.extend(pod.addresses.iter().map(|&address| SocketAddr::new(address, port)));
        }
        probed
    }

    /// Tells the controller whether the pod has fully joined the mesh, or still has connections that bypass the proxy.
    async fn report_progress(&mut self, pod: &Pod) -> io::Result<()> {
        let older = self.record.older.get_or_insert_default();
        if !older.is_empty() {
            let open = process::connections(self.record.pid, self.user, true);
            older.retain(|inode| open.contains(inode));
        }

        let state = if older.is_empty() { NodeState::Joined } else { NodeState::OlderConnections };
        let is_leaving = pod.state > NodeState::Joined;
        if state != pod.state && !is_leaving {
            self.node.ask::<IgnoredAny>(pod, AgentRequest::Reached(state)).await?;
        }
        Ok(())
    }

    /// Returns the pod's network namespace. While no container runs, that is the last known one, if any.
    async fn find_network(&mut self, pod: &Pod) -> io::Result<Option<File>> {
        let is_known = self.network.as_ref().is_some_and(|network| !network.containers.is_disjoint(&pod.containers));
        if !is_known && !pod.containers.is_empty() {
            let containers = pod.containers.clone();
            if let Some(namespace) = spawn_blocking(move || process::network_of(&containers)).await?? {
                self.network = Some(Network { namespace, containers: pod.containers.clone() });
            }
        }

        self.network.as_ref().map(|network| network.namespace.try_clone()).transpose()
    }

    /// Starts a proxy process in the pod's network namespace, after getting credentials from the controller if there
    /// are none. Saves a record of the process, so that the agent knows it after a restart.
    async fn start(&mut self, pod: &Pod, network: File, step: Step) -> io::Result<()> {
        let settings = self.node.settings;
        self.dir.create(self.user)?;
        if !self.dir.has_credentials() {
            let credentials = self.node.ask(pod, AgentRequest::Login).await?;
            self.dir.save_credentials(&credentials, self.user)?;
        }

        // A proxy that has exited restarts with its recorded settings, so that it does not depend on the controller. If
        // they are outdated, a hot restart follows.
        let (proxy, revision) = match &self.record.proxy {
            Some(recorded) if step == Step::Start => (recorded.clone(), self.record.revision.clone()),
            _ => (self.node.ask(pod, AgentRequest::Proxy).await?, settings.revision.clone()),
        };

        let network_inode = network.metadata()?.ino();
        let mut child = self.spawn(&proxy, network)?;
        let pid = child.id().unwrap_or_default();
        self.supervisor.record_start();
        if let Err(error) = self.supervisor.processes.add(pid, settings) {
            // Outside of its control group, the process could never be found again.
            let _ = child.start_kill();
            return Err(error);
        }

        self.record.pid = pid.cast_signed();
        self.record.network = network_inode;
        self.record.revision = revision;
        self.record.proxy = Some(proxy);
        tracing::info!("the proxy of {} runs as process {pid}", pod.key);
        self.dir.save_record(&self.record)
    }

    /// Spawns the command that calls [`process::become_proxy`], with the network namespace as its standard input.
    fn spawn(&self, proxy: &NodeProxy, network: File) -> io::Result<Child> {
        let log = self.dir.open_log()?;
        Command::new(std::env::current_exe()?)
            .args(["k8s", "cni", "proxy", &format!("--user={}", self.user), "--"])
            .args(&proxy.arguments)
            .args(["--hot-restart", DRAIN_TIME])
            // The proxy cannot see its control group, which it also joins only after its start.
            .arg(format!("--max-socket-memory={}", self.node.settings.mebibytes.div_ceil(4)))
            .env_clear()
            .envs(proxy.variables.iter().cloned())
            .current_dir(self.dir.path())
            .process_group(0)
            .stdin(network)
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
    }

    /// Redirects the pod's traffic to its proxy, except for the kubelet's probes. The first time, it also records the
    /// connections that are already open, because these continue without the proxy.
    async fn write_rules(&mut self, pod: &Pod, network: File) -> io::Result<()> {
        let settings = self.node.settings;
        let pid = self.record.pid;
        let script = (settings.script)(&self.redirect_flags())?;

        // The node's rules for probes are built from the saved records, and must be in place before the pod's rules.
        self.dir.save_record(&self.record)?;
        self.write_rules_of_node().await?;

        // Only a joining pod has an open network. In a blocked one, a connection attempt is repeated and reaches the proxy.
        let include_connecting = pod.state == NodeState::Joining;
        let mut bypassing = process::connections(pid, self.user, include_connecting);
        settings.write_rules(network, rules::redirected(script, &self.record.probed)).await?;
        if self.record.older.is_none() {
            // More connections may have been opened while the rules were written.
            bypassing.extend(process::connections(pid, self.user, include_connecting));
            self.record.older = Some(bypassing);
        }

        self.has_rules_for = Some(pid);
        tracing::info!("redirected the pod {}", pod.key);
        self.dir.save_record(&self.record)
    }

    /// The flags of `weft connect redirect-traffic` that describe the pod's rules.
    fn redirect_flags(&self) -> Vec<String> {
        let mut flags = self.record.proxy.as_ref().map(|proxy| proxy.rules.clone()).unwrap_or_default();
        flags.push(format!("--proxy-uid={}", self.user));
        flags.extend(rules::PROBE_SOURCES.map(|source| format!("--exclude-inbound-address={source}")));
        flags
    }

    /// Rewrites the node's rules for the probes of all pods. They give probes a special source address, and drop the packets
    /// that forge it.
    async fn write_rules_of_node(&self) -> io::Result<()> {
        let _turn = self.node.writing.lock().await;

        let probed = self.node.settings.probed_addresses()?;
        let has_probes = !probed.is_empty();

        let nft = self.node.settings.nft;
        let write = move || {
            // A kernel may lack the bridge family of nftables. That matters only if nothing else filters bridged packets.
            if let Err(why) = nft(&rules::of_bridges(has_probes))
                && has_probes
                && has_bridge()
                && !has_bridge_netfilter()
            {
                let message = format!("pods on a bridge could forge probes: load the module br_netfilter: {why}");
                return Err(io::Error::other(message));
            }
            nft(&rules::of_probes(&probed))
        };
        spawn_blocking(write).await?
    }

    /// Removes the rules and the proxy of a pod that keeps running, and tells the controller.
    async fn leave_mesh(&mut self, pod: &Pod) -> io::Result<()> {
        if let Some(network) = self.find_network(pod).await? {
            // The empty chains stay until the proxy has stopped: the application sees the proxy close a connection only
            // while its addresses are still translated.
            self.node.settings.write_rules(network.try_clone()?, rules::emptied()).await?;
            self.supervisor.stop(GRACEFULLY).await;
            self.node.settings.write_rules(network, rules::removed()).await?;
        } else if !self.supervisor.processes.pids().is_empty() {
            // The namespace with the rules can be found only through a running container, so try again later.
            return Ok(());
        }

        self.remove().await?;
        self.node.ask::<IgnoredAny>(pod, AgentRequest::Reached(NodeState::Left)).await?;
        Ok(())
    }

    /// Stops the proxy, and removes its control group, its files and its part of the node's rules.
    async fn remove(&mut self) -> io::Result<()> {
        self.supervisor.stop(GRACEFULLY).await;
        self.supervisor.processes.remove()?;
        absent(fs::remove_dir_all(self.dir.path()))?;
        absent(fs::remove_file(self.node.required_dir.join(&self.uid)))?;

        self.record = Record::default();
        self.has_rules_for = None;
        self.write_rules_of_node().await
    }

    /// Moves the proxy's output into the agent's log.
    fn relay_log(&self, pod_name: &str) {
        let Ok(output) = self.dir.take_log() else { return };
        for line in output.lines() {
            tracing::info!("{pod_name}: {line}");
        }
    }
}

/// Whether one of the node's network interfaces is a bridge.
fn has_bridge() -> bool {
    let Ok(interfaces) = fs::read_dir("/sys/class/net") else { return false };
    interfaces.flatten().any(|interface| interface.path().join("bridge").exists())
}

/// Whether the module br_netfilter passes bridged packets through the rules for both IPv4 and IPv6.
fn has_bridge_netfilter() -> bool {
    ["ip", "ip6"].into_iter().all(|family| {
        let setting = fs::read_to_string(format!("/proc/sys/net/bridge/bridge-nf-call-{family}tables"));
        setting.is_ok_and(|value| value.trim() == "1")
    })
}

/// Whether the proxy in the network namespace of this thread has its configuration. Blocks.
fn is_proxy_ready() -> bool {
    query_readiness().unwrap_or(false)
}

fn query_readiness() -> io::Result<bool> {
    let mut admin = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, ADMIN_PORT).into(), ADMIN_TIMEOUT)?;
    admin.set_read_timeout(Some(ADMIN_TIMEOUT))?;
    admin.write_all(b"GET /ready HTTP/1.1\r\nhost: proxy\r\nconnection: close\r\n\r\n")?;

    let mut status_line = [0; "HTTP/1.1 200".len()];
    admin.read_exact(&mut status_line)?;
    Ok(status_line.ends_with(b" 200"))
}
