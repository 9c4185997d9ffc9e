//! The servers of a test run.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::join_all;
use parking_lot::Mutex;
use rustix::process::Signal;

use super::process::{End, Process};
use super::system::{Peers, ServerInfo, System, View};
use crate::client::{Client, Connect, HttpClient};
use crate::disk::Disk;
use crate::history::{Exit, JsonLines, Recorder};
use crate::native::Native;
use crate::net::Network;
use crate::shim::Shim;

/// The settings with which the servers of a test run are created.
pub struct Setup {
    pub system: Arc<dyn System>,
    /// The released binary that the initial servers start with in an upgrade test.
    pub released: Option<PathBuf>,
    pub network: Arc<dyn Network>,
    pub recorder: Recorder,
    pub native: Option<Native>,
    /// The run's folder.
    pub dir: PathBuf,
    /// The size of each server's own file system; `None`: the servers store their data in plain folders.
    pub disk_mib: Option<u64>,
}

/// All servers of a test run, including removed ones.
pub struct Cluster {
    pub setup: Setup,
    servers: Mutex<BTreeMap<String, Server>>,
    exits: JsonLines,
}

struct Server {
    info: ServerInfo,
    program: PathBuf,
    disk: Disk,
    shim: Option<Arc<Shim>>,
    process: Option<Process>,
    boot: u64,
    /// The server has not reported its state since its data directory was created or emptied.
    fresh: bool,
    /// Whether the server is a member of the cluster: clients use it, and it is started when the faults end.
    member: bool,
    /// The server lost its data. The other servers know it as a failed member, so it joins like a new server.
    joins_as_new: bool,
    /// The server is a separate cluster of one and does not know the other servers.
    separate: bool,
    /// Additional command-line arguments for the server's next start only.
    extra: Vec<String>,
}

impl Cluster {
    /// Creates this many servers in each datacenter without starting them.
    ///
    /// # Errors
    /// When a network or a disk cannot be created.
    pub fn new(setup: Setup, servers: u8, datacenters: u8) -> Result<Self> {
        for dir in ["data", "logs", "shims"] {
            std::fs::create_dir_all(setup.dir.join(dir))?;
        }
        let exits = JsonLines::create(&setup.dir.join("exits.jsonl"))?;
        let cluster = Self { setup, servers: Mutex::new(BTreeMap::new()), exits };
        for number in 1..=servers * datacenters {
            cluster.create_server(number, number.div_ceil(servers), true)?;
        }
        Ok(cluster)
    }

    /// Adds a server to the first datacenter that is not one of the initial ones, without starting it.
    ///
    /// # Errors
    /// When a network or a disk cannot be created.
    pub fn add(&self) -> Result<String> {
        let number = self.servers.lock().values().map(|server| server.info.number).max().unwrap_or(0) + 1;
        self.create_server(number, 1, false)
    }

    /// Adds a server that is a separate cluster of one. Clients and the monitor ignore it, and it is not restarted when
    /// the faults end.
    ///
    /// # Errors
    /// When a network or a disk cannot be created.
    pub fn add_separate(&self) -> Result<String> {
        let name = self.add()?;
        if let Some(server) = self.servers.lock().get_mut(&name) {
            (server.member, server.separate) = (false, true);
        }
        Ok(name)
    }

    fn create_server(&self, number: u8, datacenter: u8, founder: bool) -> Result<String> {
        let setup = &self.setup;
        let name = format!("s{number}");
        let addresses = setup.network.attach(number, setup.system.peer_port())?;
        let data = setup.dir.join("data");
        let disk = match (setup.disk_mib, &setup.native) {
            (Some(mib), Some(native)) => Disk::image(&data, &name, mib, &native.tool)?,
            (Some(_) | None, _) => Disk::folder(&data, &name)?,
        };
        let preloads = setup.native.is_some() && setup.system.preloads();
        let shim = preloads.then(|| Shim::create(&setup.dir.join("shims").join(&name))).transpose()?.map(Arc::new);
        let client = addresses.client;
        let bind = addresses.bind;
        let advertise = addresses.advertise;
        let data = disk.path().join("data");
        let netns = addresses.netns;
        let info = ServerInfo { name: name.clone(), number, datacenter, client, bind, advertise, data, netns, founder };
        let released = if founder { setup.released.clone() } else { None };
        let server = Server {
            info,
            program: released.unwrap_or_else(|| setup.system.program()),
            disk,
            shim,
            process: None,
            boot: 0,
            fresh: true,
            member: true,
            joins_as_new: false,
            separate: false,
            extra: Vec::new(),
        };
        self.servers.lock().insert(name.clone(), server);
        Ok(name)
    }

    /// Starts a server, unless it runs already.
    ///
    /// # Errors
    /// When there is no server of this name, or it cannot be started.
    pub fn start(&self, name: &str) -> Result<()> {
        self.reap();
        let mut servers = self.servers.lock();
        let datacenter = servers.get(name).map(|server| server.info.datacenter);
        let is_local = |server: &Server| Some(server.info.datacenter) == datacenter;
        let infos = |wanted: &dyn Fn(&Server) -> bool| {
            servers.values().filter(|server| wanted(server)).map(|server| server.info.clone()).collect()
        };
        let mut peers = Peers {
            founders: infos(&|server| is_local(server) && server.info.founder),
            members: infos(&|server| is_local(server) && server.member),
            remote: infos(&|server| !is_local(server) && server.member),
        };
        let server = servers.get_mut(name).with_context(|| format!("there is no server {name}"))?;
        if server.process.is_some() {
            return Ok(());
        }
        std::fs::create_dir_all(&server.info.data)?;
        let founder = server.separate || (server.info.founder && !server.joins_as_new);
        let me = ServerInfo { founder, ..server.info.clone() };
        if server.separate {
            peers = Peers { founders: vec![me.clone()], members: vec![me.clone()], remote: Vec::new() };
        }
        let mut command_line = Process::entering(server.info.netns.as_deref());
        command_line.push(server.program.display().to_string());
        command_line.extend(self.setup.system.args(&me, &peers));
        command_line.append(&mut server.extra);
        let mut env = self.setup.system.env();
        if let (Some(shim), Some(native)) = (&server.shim, &self.setup.native) {
            env.push(("LD_PRELOAD".to_owned(), native.shim.display().to_string()));
            env.push(("WEFTJ_SHIM".to_owned(), shim.path.display().to_string()));
        }
        let log = self.setup.dir.join("logs").join(format!("{name}.log"));
        let process = Process::start(&command_line, &env, &log)?;
        self.setup.network.started(server.info.number, process.pid);
        server.boot += 1;
        server.process = Some(process);
        Ok(())
    }

    /// Sets the binary that a server runs from its next start on.
    pub fn install(&self, name: &str, program: PathBuf) {
        if let Some(server) = self.servers.lock().get_mut(name) {
            server.program = program;
        }
    }

    /// Whether a server runs the released version instead of the version under test.
    #[must_use]
    pub fn is_released(&self, name: &str) -> bool {
        self.read(name, |server| server.program != self.setup.system.program()).unwrap_or(false)
    }

    /// Kills a server with SIGKILL and waits for its exit.
    pub async fn kill(&self, name: &str, why: &str) {
        self.end(name, Signal::KILL, why, Duration::from_secs(20)).await;
    }

    /// Sends a signal that must end a server's process, and waits for the exit. A process that is still running after
    /// the timeout is killed and recorded as an error.
    pub async fn end(&self, name: &str, signal: Signal, why: &str, timeout: Duration) {
        self.expect_exit(name, why);
        if signal == Signal::TERM {
            let now = self.setup.recorder.now_ns();
            self.with_process(name, |process| process.sigterm_ns = Some(now));
        }
        self.signal(name, signal);
        if signal == Signal::KILL || self.is_paused(name) {
            self.signal(name, Signal::CONT);
        }
        let deadline = tokio::time::Instant::now() + timeout;
        while self.runs(name) && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        if self.runs(name) {
            self.setup.recorder.mark(
                crate::history::MarkerKind::Unexpected,
                format!("{name} did not exit within {timeout:?} after a signal ({why})"),
            );
            self.signal(name, Signal::KILL);
            tokio::time::sleep(Duration::from_millis(200)).await;
            self.reap();
        }
    }

    /// From now on, an exit of the server's process is expected for this reason.
    pub fn expect_exit(&self, name: &str, why: &str) {
        self.with_process(name, |process| process.exit_reason = Some(why.to_owned()));
    }

    /// From now on, an exit of the server's process is an error again.
    pub fn forbid_exit(&self, name: &str) {
        self.with_process(name, |process| process.exit_reason = None);
    }

    /// Suspends (SIGSTOP) or resumes (SIGCONT) a server's process.
    pub fn pause(&self, name: &str, pause: bool) {
        self.signal(name, if pause { Signal::STOP } else { Signal::CONT });
        self.with_process(name, |process| process.paused = pause);
    }

    fn is_paused(&self, name: &str) -> bool {
        let mut paused = false;
        self.with_process(name, |process| paused = process.paused);
        paused
    }

    fn signal(&self, name: &str, signal: Signal) {
        self.with_process(name, |process| process.signal(signal));
    }

    fn with_process(&self, name: &str, act: impl FnOnce(&mut Process)) {
        if let Some(process) = self.servers.lock().get_mut(name).and_then(|server| server.process.as_mut()) {
            act(process);
        }
    }

    /// Whether the server's process is running.
    pub fn runs(&self, name: &str) -> bool {
        self.reap();
        self.servers.lock().get(name).is_some_and(|server| server.process.is_some())
    }

    /// Records every server process that has exited.
    pub fn reap(&self) {
        for (name, server) in &mut *self.servers.lock() {
            let Some(end) = server.process.as_mut().and_then(Process::ended) else { continue };
            server.process = None;
            let exit = self.exit(name, server.boot, end);
            let _ = self.exits.write(&exit);
        }
    }

    fn exit(&self, name: &str, boot: u64, end: End) -> Exit {
        Exit {
            ns: self.setup.recorder.now_ns(),
            server: name.to_owned(),
            boot,
            code: end.code,
            signal: end.signal,
            expected: end.exit_reason.is_some(),
            sigterm_ns: end.sigterm_ns,
            why: end.exit_reason.unwrap_or_default(),
        }
    }

    /// Removes the server from the harness's list of members: clients no longer use it, and it is not started again.
    pub fn retire(&self, name: &str) {
        if let Some(server) = self.servers.lock().get_mut(name) {
            server.member = false;
        }
    }

    /// Empties the data directory of a stopped server. The server joins as a new one at its next start, with the
    /// arguments `extra`.
    ///
    /// # Errors
    /// When the server is running, or the directory cannot be emptied.
    pub fn wipe(&self, name: &str, extra: &[&str]) -> Result<()> {
        let mut servers = self.servers.lock();
        let server = servers.get_mut(name).with_context(|| format!("there is no server {name}"))?;
        if server.process.is_some() {
            bail!("cannot empty the data directory of {name} while it is running");
        }
        std::fs::remove_dir_all(&server.info.data)?;
        server.fresh = true;
        server.extra = extra.iter().map(|word| (*word).to_owned()).collect();
        server.joins_as_new = true;
        Ok(())
    }

    /// Kills all servers of a datacenter, and starts them without their data, so that they form a new raft cluster.
    /// They get the arguments `extra` for this start.
    ///
    /// # Errors
    /// When a directory cannot be removed, or a server cannot be started.
    pub async fn restart_empty(&self, names: &[String], extra: &[&str]) -> Result<()> {
        join_all(names.iter().map(|name| self.kill(name, Exit::CLUSTER_LOST))).await;
        for name in names {
            std::fs::remove_dir_all(self.info(name)?.data)?;
            self.start_with(name, extra)?;
        }
        Ok(())
    }

    /// Starts a stopped server with further arguments, for this start only.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_with(&self, name: &str, extra: &[&str]) -> Result<()> {
        if let Some(server) = self.servers.lock().get_mut(name) {
            server.extra = extra.iter().map(|word| (*word).to_owned()).collect();
        }
        self.start(name)
    }

    /// The names of all members of the cluster, including stopped ones.
    #[must_use]
    pub fn members(&self) -> Vec<String> {
        let servers = self.servers.lock();
        servers.values().filter(|server| server.member).map(|server| server.info.name.clone()).collect()
    }

    /// The names of the members of each datacenter, beginning with the primary.
    #[must_use]
    pub fn datacenters(&self) -> Vec<Vec<String>> {
        let mut datacenters: BTreeMap<u8, Vec<String>> = BTreeMap::new();
        for server in self.servers.lock().values().filter(|server| server.member) {
            datacenters.entry(server.info.datacenter).or_default().push(server.info.name.clone());
        }
        datacenters.into_values().collect()
    }

    /// The number of servers of the test run so far, including removed ones.
    #[must_use]
    pub fn known(&self) -> usize {
        self.servers.lock().len()
    }

    /// The name, addresses and directories of a server.
    ///
    /// # Errors
    /// When there is no server of this name.
    pub fn info(&self, name: &str) -> Result<ServerInfo> {
        self.read(name, |server| server.info.clone())
    }

    /// The disk on which a server stores its data.
    ///
    /// # Errors
    /// When there is no server of this name.
    pub fn disk(&self, name: &str) -> Result<Disk> {
        self.read(name, |server| server.disk.clone())
    }

    /// The control file of the shim library that is preloaded into a server; `None`: the server runs without the
    /// library.
    #[must_use]
    pub fn shim(&self, name: &str) -> Option<Arc<Shim>> {
        self.read(name, |server| server.shim.clone()).ok().flatten()
    }

    /// The process id of a running server, how many times the server was started, and whether it started without data.
    #[must_use]
    pub fn incarnation(&self, name: &str) -> Option<(u32, u64, bool)> {
        self.read(name, |server| server.process.as_ref().map(|process| (process.pid, server.boot, server.fresh)))
            .ok()
            .flatten()
    }

    /// Records that the server has reported its state since its latest start. After a start without data, only the
    /// first report is marked as one without data. A late report of an earlier start is ignored, because the disk may
    /// have been lost meanwhile.
    pub fn seen(&self, name: &str, boot: u64) {
        let mut servers = self.servers.lock();
        if let Some(server) = servers.get_mut(name).filter(|server| server.process.is_some() && server.boot == boot) {
            server.fresh = false;
        }
    }

    fn read<T>(&self, name: &str, look: impl FnOnce(&Server) -> T) -> Result<T> {
        self.servers.lock().get(name).map(look).with_context(|| format!("there is no server {name}"))
    }

    /// The address at which a server accepts clients.
    ///
    /// # Errors
    /// When there is no server of this name.
    pub fn address(&self, name: &str) -> Result<SocketAddr> {
        self.read(name, |server| SocketAddr::from((server.info.client, self.setup.system.client_port())))
    }

    /// The raft state that a server reports; `None`: no response.
    pub async fn view(&self, name: &str) -> Option<View> {
        self.setup.system.view(&self.info(name).ok()?).await
    }

    /// The raft states that all running members report, by server name.
    pub async fn views(&self) -> BTreeMap<String, View> {
        let running: Vec<String> = self.members().into_iter().filter(|name| self.runs(name)).collect();
        let views = join_all(running.iter().map(|name| self.view(name))).await;
        running.into_iter().zip(views).filter_map(|(name, view)| Some((name, view?))).collect()
    }

    /// The name of the leader. If several servers claim to lead, the one with the highest term. `None`: no server
    /// claims to lead.
    pub async fn leader(&self) -> Option<String> {
        self.leader_among(&self.members()).await
    }

    /// As [`Cluster::leader`], among these servers only, e.g. those of one datacenter.
    pub async fn leader_among(&self, names: &[String]) -> Option<String> {
        let views = self.views().await;
        let leaders = views.into_iter().filter(|(name, view)| view.leads && names.contains(name));
        leaders.max_by_key(|(_, view)| view.term).map(|(name, _)| name)
    }

    /// Waits until each datacenter has a leader.
    ///
    /// # Errors
    /// When a datacenter has no leader after the timeout.
    pub async fn await_leader(&self, timeout: Duration) -> Result<()> {
        let deadline = tokio::time::Instant::now() + timeout;
        for names in self.datacenters() {
            while self.leader_among(&names).await.is_none() {
                if tokio::time::Instant::now() > deadline {
                    bail!("none of {} became leader within {timeout:?}", names.join(", "));
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    /// Starts all members that are not running.
    ///
    /// # Errors
    /// When a server cannot be started.
    pub fn start_all(&self) -> Result<()> {
        self.members().iter().try_for_each(|name| self.start(name))
    }

    /// Kills all processes.
    pub async fn stop_all(&self) {
        let names: Vec<String> = self.servers.lock().keys().cloned().collect();
        for name in names {
            self.kill(&name, "the run is over").await;
        }
    }
}

impl Connect for Cluster {
    fn once(&self) -> bool {
        self.setup.system.name() == "weft"
    }

    fn servers(&self) -> Vec<String> {
        self.members()
    }

    fn datacenter_of(&self, server: &str) -> Vec<String> {
        let own = self.datacenters().into_iter().find(|names| names.iter().any(|name| name == server));
        own.unwrap_or_else(|| self.members())
    }

    fn client(&self, server: &str) -> Box<dyn Client> {
        let nowhere = SocketAddr::from(([127, 0, 0, 1], 1));
        Box::new(HttpClient::new(server, self.address(server).unwrap_or(nowhere)))
    }
}
