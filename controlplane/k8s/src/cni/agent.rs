//! The process of the DaemonSet: it keeps the plugin installed while it runs, and writes the rules of the node's pods.

use std::convert::Infallible;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use super::plugin::{SOCKET, TIMEOUT, argument};
use super::{Proxies, WAIT_COMMAND, trial, wait};
use crate::kubernetes::api::PodObject;
use crate::kubernetes::resource::POD;
use crate::kubernetes::watch::{Table, Watch};
use crate::kubernetes::{Key, Kubernetes};
use crate::names::INJECTED_LABEL;
use crate::pod::REDIRECT_CONTAINER;
use crate::report::{Reporter, Retries};

/// The pause between two looks at the network configuration, and between two searches for waiting pods.
const PAUSE: Duration = Duration::from_secs(1);
const MESSAGE_BYTES_MAX: u64 = 8192;

/// Writes the rules for these flags of `weft connect redirect-traffic` in the network namespace of the calling thread,
/// unless it has rules. The author of a pod chooses the flags.
pub type Redirect = fn(&[String]) -> io::Result<()>;

/// The settings of the agent.
pub struct Agent {
    /// The name of the plugin.
    pub name: String,
    /// The name of the node.
    pub node: String,
    /// The node's directory of plugins.
    pub bin_dir: PathBuf,
    /// The node's directory of network configurations.
    pub net_dir: PathBuf,
    /// The node's directory of network namespaces.
    pub netns_dir: PathBuf,
    /// Writes the rules.
    pub redirect: Redirect,
    /// `None` if the agent runs no proxies.
    pub proxies: Option<Proxies>,
}

/// What the agent keeps of a pod that needs rules.
#[derive(PartialEq)]
struct Pod {
    key: Key,
    uid: String,
    /// They come from the init container, which, unlike an annotation, cannot change.
    flags: Vec<String>,
    is_waiting: bool,
}

type Pods = watch::Receiver<Table<Option<Arc<Pod>>>>;

impl Pod {
    fn read(pod: &PodObject) -> Option<Self> {
        let arguments = &pod.spec.init_container(REDIRECT_CONTAINER)?.args;
        let (command, flags) = arguments.split_at_checked(WAIT_COMMAND.len())?;
        // Without flags, the container waits for a proxy of the node.
        if command != WAIT_COMMAND || flags.is_empty() || pod.spec.host_network {
            return None;
        }

        let status = pod.status.init_container_statuses.iter().find(|status| status.name == REDIRECT_CONTAINER);
        let is_waiting = status.is_some_and(|status| status.state.running.is_some());
        Some(Self { key: pod.key(), uid: pod.uid().to_owned(), flags: flags.to_vec(), is_waiting })
    }
}

impl Agent {
    /// Runs until `stop` completes, and then removes the plugin from the network configuration.
    ///
    /// # Errors
    /// The directories of the node cannot be written, or the plugin or the rules do not work there.
    pub async fn run(&self, kubernetes: Kubernetes, stop: impl Future<Output = ()>) -> io::Result<()> {
        // An agent that was killed has left the files of its version.
        self.uninstall()?;
        let outcome = tokio::select! { outcome = self.serve(kubernetes) => outcome, () = stop => Ok(()) };
        if let Some(proxies) = &self.proxies {
            proxies.remove_unused_tables();
        }
        outcome.and(self.uninstall())
    }

    fn uninstall(&self) -> io::Result<()> {
        if !self.is_required() {
            self.remove_from_configs()?;
        }
        self.remove_files()
    }

    /// Installs the plugin's files, and then runs the agent's loops until one of them ends.
    async fn serve(&self, kubernetes: Kubernetes) -> io::Result<()> {
        trial::try_rules(self).map_err(|error| trial::failure("the nftables rules do not work", &error))?;
        self.install_program()?;
        DirBuilder::new().mode(0o700).create(self.own_dir())?;
        let listener = UnixListener::bind(self.own_dir().join(SOCKET))?;

        let (sender, pods) = watch::channel(Table::new());
        let watch =
            Watch { resource: POD, labels: INJECTED_LABEL, read: |pod| Pod::read(&pod.into_typed()).map(Arc::new) };
        let fields = format!("spec.nodeName={}", self.node);
        let publish = |table| drop(sender.send_replace(table));

        let proxies = async {
            let Some(proxies) = &self.proxies else { return std::future::pending().await };
            proxies.run(&kubernetes, &fields, self.required_dir(), self.own_config()).await
        };
        tokio::select! {
            outcome = proxies => outcome,
            () = watch.run_with_fields(&fields, kubernetes.clone(), Reporter::default(), publish) => Ok(()),
            never = self.keep_in_config() => match never {},
            outcome = self.answer_plugins(&listener, &pods) => outcome,
            outcome = self.repair(&pods) => outcome,
        }
    }

    /// Keeps adding the plugin to the network configuration, whose owner may create it late and rewrite it at any time.
    async fn keep_in_config(&self) -> Infallible {
        let mut retries = Retries::new(Reporter::default(), "chaining of the plugin");
        loop {
            match self.keep_program().and_then(|()| self.add_to_config()) {
                Ok(()) => retries.succeeded(),
                Err(error) => retries.failed(error).await,
            }
            sleep(PAUSE).await;
        }
    }

    /// Handles the plugin's messages, one at a time. Each announces a pod whose network is being set up.
    async fn answer_plugins(&self, listener: &UnixListener, pods: &Pods) -> io::Result<()> {
        loop {
            let (mut plugin, _) = listener.accept().await?;
            let Some(new) = read_message(&mut plugin).await else { continue };
            let uid = &new.uid;
            let Some(netns_name) = new.netns.file_name() else { continue };
            let netns = self.netns_dir.join(netns_name);

            // A pod whose proxy runs on the node may start only after the agent confirms, with one byte, that new TCP
            // connections are blocked until the proxy runs.
            if let Some(proxies) = &self.proxies
                && self.required_dir().join(uid).is_file()
            {
                match proxies.close(uid, &netns).await {
                    // The plugin may have given up.
                    Ok(()) => drop(plugin.write_all(b"1").await),
                    Err(error) => tracing::warn!("cannot protect the pod {}: {error}", new.key),
                }
                continue;
            }

            // A pod with a sidecar gets its rules now, or from `repair` if the watch has not shown it yet.
            let watched = pods.borrow().get(&new.key).and_then(|pod| Option::clone(pod));
            if let Some(pod) = watched
                && pod.uid == *uid
            {
                self.redirect_in(&netns, "new", move || Some(pod)).await;
            }
        }
    }

    /// Writes the rules of the pods whose networks were set up without the plugin, or before the watch had shown them.
    async fn repair(&self, pods: &Pods) -> io::Result<()> {
        loop {
            sleep(PAUSE).await;
            let waiting: Vec<_> =
                pods.borrow().values().filter_map(|pod| Option::clone(pod)).filter(|pod| pod.is_waiting).collect();
            if waiting.is_empty() {
                continue;
            }

            // The API server does not know a pod's network namespace, so look into each one.
            for netns in fs::read_dir(&self.netns_dir)?.flatten() {
                let candidates = waiting.clone();
                let find_pod = move || candidates.into_iter().find(|pod| wait::is_waiting_here(&pod.uid));
                self.redirect_in(&netns.path(), "waiting", find_pod).await;
            }
        }
    }

    /// Enters a network namespace, calls `find` there, and writes the rules of the pod that it returns. `kind` is for the log.
    async fn redirect_in(
        &self,
        netns: &Path,
        kind: &'static str,
        find: impl FnOnce() -> Option<Arc<Pod>> + Send + 'static,
    ) {
        let redirect = self.redirect;
        let work = move || find().map(|pod| (redirect(&pod.flags), pod));
        match async { in_network(File::open(netns)?, work).await }.await {
            Ok(Some((Ok(()), pod))) => tracing::info!("redirected the {kind} pod {}", pod.key),
            Ok(Some((Err(why), pod))) => tracing::warn!("cannot redirect the {kind} pod {}: {why}", pod.key),
            Ok(None) => {}
            Err(error) => tracing::warn!("cannot enter the network namespace {}: {error}", netns.display()),
        }
    }
}

/// The message of the plugin. The agent closes the connection when it is done.
struct NewPod {
    key: Key,
    uid: String,
    netns: PathBuf,
}

async fn read_message(plugin: &mut UnixStream) -> Option<NewPod> {
    let mut message = String::new();
    timeout(TIMEOUT, plugin.take(MESSAGE_BYTES_MAX).read_to_string(&mut message)).await.ok()?.ok()?;

    let (netns, arguments) = message.split_once('\n')?;
    let key = Key::new(argument(arguments, "K8S_POD_NAMESPACE")?, argument(arguments, "K8S_POD_NAME")?);
    Some(NewPod { key, uid: argument(arguments, "K8S_POD_UID")?.to_owned(), netns: netns.into() })
}

/// Runs `work` on a thread of its own in a network namespace, which must not be that of the node.
pub(super) async fn in_network<T: Send + 'static>(
    netns: File,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if netns.metadata()?.ino() == fs::metadata("/proc/self/ns/net")?.ino() {
        return Err(io::Error::other("it is the network of the node"));
    }

    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        let entered = move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network));
        // The caller may have stopped waiting.
        let _ = sender.send(entered.map(|()| work()));
    });
    let result = receiver.await.map_err(io::Error::other)?;
    Ok(result?)
}
