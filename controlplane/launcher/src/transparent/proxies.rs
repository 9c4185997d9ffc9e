//! The proxies of a transparent machine: which ones should run, how they start, and whether they listen.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use tokio::process::{Child, Command};
use weft_proxy_lite::{FRESH_START_VARIABLE, Prober};

use super::namespace::Namespace;
use super::registered::Sidecar;
use super::rules::ADMIN_ADDRESS;
use super::settings::ProxyProgram;
use super::withheld::{self, Phase};
use super::{Machine, sockets};

impl Machine {
    /// Whether a new process can take over from a running proxy.
    pub(crate) fn has_hot_restarts(&self) -> bool {
        self.state.settings.proxy == ProxyProgram::Weft
    }

    /// The network namespace of a sidecar; `None` if it could not be opened.
    fn namespace_of(&self, sidecar: &Sidecar) -> Option<&Namespace> {
        match self.state.netns(sidecar) {
            Some(path) => self.namespaces.get(path),
            None => Some(&self.host),
        }
    }

    /// The transparent sidecars that `enable` keeps out of the mesh. They get no proxy either, because its port would lead
    /// around the firewall's rules for the application.
    fn withheld(&self) -> BTreeSet<String> {
        let undone = withheld::read(&self.options.state_dir);
        let is_paused = Phase::Paused.is_active(&self.options.state_dir);
        let ids = self.state.registered.transparent_sidecars().map(|sidecar| &sidecar.id);
        ids.filter(|id| undone.contains(*id) || (is_paused && !self.state.redirected.contains(*id))).cloned().collect()
    }

    /// Marks the sidecars whose proxies have begun to listen as redirected. They stay so even if the proxy stops, which
    /// keeps their applications closed. Returns whether all proxies that were checked listen.
    pub(super) fn redirect_listening_sidecars(&mut self, running: &BTreeMap<String, i32>) -> bool {
        let withheld = self.withheld();
        self.state.redirected.retain(|id| !withheld.contains(id));
        self.state.forget_removed_sidecars();

        let mut are_all_listening = true;
        for sidecar in self.state.registered.transparent_sidecars() {
            // Do not wait for a missing namespace: the unit that creates it may start only after this one.
            if self.namespace_of(sidecar).is_none() {
                continue;
            }
            if withheld.contains(&sidecar.id) {
                continue;
            }
            // Only startup has to wait for the sidecars that are already redirected.
            if !self.is_starting() && self.state.redirected.contains(&sidecar.id) {
                continue;
            }

            let listeners = running.get(&sidecar.id).map(sockets::listening).unwrap_or_default();
            if sidecar.is_listening(&listeners, self.state.proxy_user(&sidecar.id)) {
                self.state.redirected.insert(sidecar.id.clone());
            } else {
                are_all_listening = false;
            }
        }
        are_all_listening
    }

    /// The IDs of the proxies that should run. Those in `closed_namespaces` are left out for one round, so that they stop
    /// and then start in the namespace that has the path now.
    pub(super) fn wanted_proxies(&self, closed_namespaces: &[PathBuf]) -> BTreeSet<String> {
        let agent_ports = self.state.agent_ports(self.http_port);
        let withheld = self.withheld();

        let mut wanted = BTreeSet::new();
        for sidecar in self.state.proxies().filter(|sidecar| !withheld.contains(&sidecar.id)) {
            if self.state.containers.instances.get(&sidecar.id).is_some_and(|instance| !instance.was_registered) {
                continue;
            }
            if let Some(path) = self.state.netns(sidecar) {
                let reaches_agent = self.namespaces.get(path).is_some_and(|namespace| namespace.relays(&agent_ports));
                if !reaches_agent || closed_namespaces.iter().any(|closed| closed == path) {
                    continue;
                }
            }
            wanted.insert(sidecar.id.clone());
        }
        wanted
    }

    /// Starts the proxy of a sidecar in its network namespace, as the unprivileged proxy user.
    pub(crate) fn spawn(&self, program: &Path, id: &str) -> io::Result<Child> {
        let proxy = self.state.settings.proxy;
        let mut command = Command::new(program);
        match proxy {
            ProxyProgram::Weft => command.args(["connect", "proxy", "--hot-restart"]),
            ProxyProgram::Envoy => command.args(["connect", "envoy"]),
        };
        command.uid(self.state.proxy_user(id)).gid(self.state.users.proxy_group);
        command.env("STATE_DIRECTORY", self.state.proxy_dir(id));
        command.env(Prober::OPEN_FILE_VARIABLE, self.state.open_file(id));
        if self.state.containers.instances.contains_key(id) {
            command.env(FRESH_START_VARIABLE, "1");
        }
        command.env_remove("NOTIFY_SOCKET").env_remove(crate::supervisor::FORMER);

        let namespace = match self.state.registered.sidecars.iter().find(|sidecar| sidecar.id == id) {
            Some(sidecar) => self.namespace_of(sidecar).ok_or(io::ErrorKind::NotFound)?,
            None => &self.host,
        };

        namespace.enter(|| {
            let any_port = SocketAddr::from((ADMIN_ADDRESS, 0));
            let admin = match proxy {
                ProxyProgram::Weft => any_port,
                // Envoy's metrics listener has to know the admin port, so find a free one beforehand.
                ProxyProgram::Envoy => TcpListener::bind(any_port)?.local_addr()?,
            };
            command.args([format!("--proxy-id={id}"), format!("--admin-bind={admin}")]);
            command.args(&self.options.proxy_flags).spawn()
        })
    }
}
