//! The worker threads of the proxy: each has its own runtime, listeners, connections and connection pools. Only the
//! configuration is shared.

mod accept;
mod connection;
mod first_bytes;
mod plain_text;
mod probes;
mod spread;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use rustls::CipherSuite;
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;
use weft_base::clock_jumps::ClockJumps;
use weft_proto::envoy::core::Node;

use crate::clients::Clients;
use crate::demand::Demand;
use crate::lifecycle::Listeners;
use crate::listener::{ActiveListener, Config, ListenerHandle, Opened, Service};
use crate::stats::Stats;
use crate::upstream::{HealthChecks, Pools, internal};
use crate::{buffer, clock, request};
use accept::{accept, accept_internal};
use spread::{Accepted, Spread};

/// How often the connection pools are checked for connections that were idle for too long.
const TIDY_EVERY: Duration = Duration::from_secs(10);

/// A message to a worker thread of the proxy.
enum Message {
    Update(Update),
    /// Requests, for a hot restart, copies of the listening sockets, each with the name of its listener.
    Sockets(oneshot::Sender<Vec<(String, OwnedFd)>>),
}

/// A new configuration of the proxy for one worker thread.
struct Update {
    config: Arc<Config>,
    /// The listening sockets of new listeners, by the name of the listener.
    opened: BTreeMap<String, (Opened, Spread)>,
    /// Notified when the worker thread uses the new configuration.
    done: oneshot::Sender<()>,
}

/// The worker threads of a proxy.
pub(crate) struct Threads(Vec<Thread>);

struct Thread {
    messages: mpsc::Sender<Message>,
    /// The time at which the active requests of the ending thread are cut off.
    until: oneshot::Sender<Instant>,
    handle: JoinHandle<()>,
}

/// The state that the connections of a worker thread share.
#[derive(Clone)]
struct Shared {
    pools: Rc<Pools>,
    demand: Arc<Demand>,
    /// `None`: the proxy is a sidecar.
    clients: Option<Arc<Clients>>,
    config: Rc<RefCell<Arc<Config>>>,
    connections: TaskTracker,
    /// The listeners that get their connections from others.
    chains: Rc<RefCell<HashMap<String, ListenerHandle>>>,
}

struct Listener {
    current: ListenerHandle,
    /// The clients of the listener have been asked to disconnect.
    is_leaving: bool,
    /// `None` if the listener accepts no more connections, or gets them from another listener.
    accepting: Option<Acceptor>,
}

/// A listening socket, and the task that accepts its connections.
struct Acceptor {
    socket: Rc<Socket>,
    task: tokio::task::JoinHandle<()>,
    /// Dropping this ends the task.
    stop: oneshot::Sender<()>,
}

/// A listening socket in use.
enum Socket {
    Tcp(TcpListener, Option<TcpListener>),
    Unix(UnixListener),
}

impl Socket {
    fn new(opened: Opened) -> io::Result<Option<Self>> {
        Ok(match opened {
            Opened::Tcp(socket, further) => {
                Some(Self::Tcp(TcpListener::from_std(socket)?, further.map(TcpListener::from_std).transpose()?))
            }
            Opened::Unix(socket) => Some(Self::Unix(UnixListener::from_std(socket)?)),
            Opened::Nothing => None,
        })
    }

    async fn accept(&self) -> io::Result<Accepted> {
        match self {
            Self::Tcp(socket, further) => {
                let accepted = match further {
                    None => socket.accept().await,
                    Some(further) => tokio::select! { one = socket.accept() => one, other = further.accept() => other },
                };
                accepted.map(|(stream, remote)| Accepted::Tcp(stream, remote))
            }
            Self::Unix(socket) => socket.accept().await.map(|(stream, _)| Accepted::Unix(stream)),
        }
    }

    fn copies(&self) -> impl Iterator<Item = io::Result<OwnedFd>> {
        let (first, further) = match self {
            Self::Tcp(socket, further) => (socket.as_fd(), further.as_ref().map(TcpListener::as_fd)),
            Self::Unix(socket) => (socket.as_fd(), None),
        };
        std::iter::once(first).chain(further).map(|socket| socket.try_clone_to_owned())
    }
}

impl Listener {
    /// Starts to accept connections on the socket, if the listener has one.
    fn start(
        live: &Arc<ActiveListener>,
        socket: Option<Socket>,
        spread: Spread,
        is_leaving: bool,
        shared: &Shared,
    ) -> Self {
        let current = ListenerHandle::new(Arc::clone(live));
        let accepting = socket.map(|socket| {
            let socket = Rc::new(socket);
            let (stop, stopped) = oneshot::channel();
            let task = spawn_local(accept(Rc::clone(&socket), spread, current.clone(), shared.clone(), stopped));
            Acceptor { socket, task, stop }
        });
        Self { current, is_leaving, accepting }
    }

    /// Shows the listener's connections its new configuration, or `None` if it was removed. Drains them if they cannot
    /// follow the change, or if the listener has just become one of those that are `leaving`.
    fn reconfigure(&mut self, new: Option<&Arc<ActiveListener>>, leaving: Listeners) {
        // A connection gets its maximum age, filter chain and cipher suite when it begins.
        let needs_new_connections = match (new, self.current.get()) {
            (Some(new), Some(old)) => {
                is_shorter(age_max(new), age_max(&old))
                    || new.chain != old.chain
                    || suites(new) != suites(&old)
                    || (is_draining(new) && !is_draining(&old))
            }
            _ => false,
        };
        self.current.set(new.cloned());

        let is_leaving = new.is_some_and(|new| new.is_among(leaving));
        if needs_new_connections || (is_leaving && !self.is_leaving) {
            self.current.drain();
        }
        self.is_leaving = is_leaving;
    }

    /// Closes the listening socket, so that another socket can use the address.
    async fn close(&mut self) {
        if let Some(acceptor) = self.accepting.take() {
            drop(acceptor.stop);
            let _ = acceptor.task.await;
        }
    }
}

impl Threads {
    /// Starts `count` worker threads, each with its own single-threaded runtime and connection pools.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub(crate) fn start(
        count: usize,
        node: &Node,
        stats: &Stats,
        demand: &Arc<Demand>,
        clients: Option<&Arc<Clients>>,
    ) -> io::Result<Self> {
        let mut threads = Vec::with_capacity(count);
        for number in 0..count {
            let (message_sender, messages) = mpsc::channel(1);
            let (until, end) = oneshot::channel();
            let (startup_sender, startup) = std::sync::mpsc::channel();
            let node = node.clone();
            let worker_stats = stats.worker();
            let demand = Arc::clone(demand);
            let clients = clients.cloned();

            let thread = std::thread::Builder::new().name(format!("proxy-{number}"));
            let handle = thread.spawn(move || {
                worker_stats.count_this_thread();
                let mut builder = Builder::new_current_thread();
                builder.enable_all().on_thread_unpark(clock::woken);
                let runtime = match builder.build_local(LocalOptions::default()) {
                    Ok(runtime) => runtime,
                    Err(error) => {
                        let _ = startup_sender.send(Err(error));
                        return;
                    }
                };
                let _ = startup_sender.send(Ok(()));

                let shared = Shared {
                    pools: Pools::new(count),
                    demand,
                    clients,
                    config: Rc::default(),
                    connections: TaskTracker::new(),
                    chains: Rc::default(),
                };
                let runs_health_checks = number == 0;
                runtime.block_on(run(messages, end, node, shared, runs_health_checks));
            })?;

            // Wait until the thread reports whether it could build its runtime.
            startup.recv().map_err(io::Error::other)??;
            threads.push(Thread { messages: message_sender, until, handle });
        }
        Ok(Self(threads))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Applies a configuration on all worker threads, and waits until they use it. If the future is dropped, either all
    /// of them get the configuration or none.
    pub(crate) async fn update(&self, config: &Arc<Config>, opened: BTreeMap<String, Vec<Opened>>) {
        let with_spread = |(name, sockets): (String, Vec<Opened>)| {
            let spread = Spread::among(sockets.len());
            (name, sockets.into_iter().zip(spread).collect())
        };
        let mut opened: BTreeMap<String, Vec<_>> = opened.into_iter().map(with_spread).collect();
        self.send_all(|done| {
            let of_thread = opened.iter_mut().filter_map(|(name, sockets)| Some((name.clone(), sockets.pop()?)));
            Message::Update(Update { config: Arc::clone(config), opened: of_thread.collect(), done })
        })
        .await;
    }

    /// Copies of the listening sockets of all threads, each with the name of its listener.
    pub(crate) async fn sockets(&self) -> Vec<(String, OwnedFd)> {
        self.send_all(Message::Sockets).await.into_iter().flatten().collect()
    }

    /// Sends a message to each worker thread, and collects the responses of those that still run.
    async fn send_all<T>(&self, mut message: impl FnMut(oneshot::Sender<T>) -> Message) -> Vec<T> {
        let mut free = Vec::new();
        for thread in &self.0 {
            free.extend(thread.messages.reserve().await);
        }

        let mut answers = Vec::new();
        for thread in free {
            let (answer, answered) = oneshot::channel();
            thread.send(message(answer));
            answers.push(answered);
        }

        let mut responses = Vec::new();
        for answer in answers {
            // A thread that has ended sends no response.
            responses.extend(answer.await);
        }
        responses
    }
}

impl Threads {
    /// Ends the worker threads: closes their listeners, and waits for active requests until a time. Blocks.
    pub(crate) fn end(self, until: Instant) {
        let mut handles = Vec::new();
        for thread in self.0 {
            // An error means that the thread has already ended.
            let _ = thread.until.send(until);
            handles.push(thread.handle);
        }

        for handle in handles {
            // An error means that the thread has panicked, which was reported when it happened.
            let _ = handle.join();
        }
    }
}

/// The main loop of a worker thread. It applies new configurations and tidies the pools until `messages` is closed.
/// Then it closes the listeners, and waits for open connections until the time that `end` delivers.
async fn run(
    mut messages: mpsc::Receiver<Message>,
    end: oneshot::Receiver<Instant>,
    node: Node,
    shared: Shared,
    runs_health_checks: bool,
) {
    let mut health_checks = runs_health_checks.then(HealthChecks::default);
    spawn_local(accept_internal(internal::connections(), shared.clone()));
    spawn_local(request::export_spans(node, Rc::clone(&shared.pools)));

    let mut listeners: HashMap<String, Listener> = HashMap::new();
    let mut tidy = tokio::time::interval(TIDY_EVERY);
    let mut jumps = ClockJumps::subscribe();
    loop {
        tokio::select! {
            message = messages.recv() => match message {
                Some(Message::Update(update)) => {
                    if let Some(checks) = &mut health_checks {
                        checks.update(update.config.checked_targets());
                    }
                    apply(update, &mut listeners, &shared).await;
                }
                // An error means that nothing waits for the copies of the listening sockets any more.
                Some(Message::Sockets(answer)) => drop(answer.send(copies(&listeners))),
                None => break,
            },
            skipped = jumps.next() => listeners.values().for_each(|listener| listener.current.clock_jumped(skipped)),
            _ = tidy.tick() => {
                shared.pools.tidy();
                buffer::tidy();
            }
        }
    }

    for listener in listeners.values_mut() {
        listener.close().await;
        listener.current.close();
    }
    shared.connections.close();
    let deadline = end.await.unwrap_or_else(|_| Instant::now());
    let _ = timeout_at(deadline, shared.connections.wait()).await;
}

/// Duplicates the listening sockets for a hot restart.
fn copies(listeners: &HashMap<String, Listener>) -> Vec<(String, OwnedFd)> {
    let mut copies = Vec::new();
    for (name, listener) in listeners {
        let Some(acceptor) = &listener.accepting else { continue };
        for copy in acceptor.socket.copies() {
            match copy {
                Ok(copy) => copies.push((name.clone(), copy)),
                Err(error) => tracing::warn!(%error, "the socket of a listener cannot be handed over: {name}"),
            }
        }
    }
    copies
}

/// Brings the listeners of this thread in line with a new configuration, and then acknowledges it.
async fn apply(update: Update, listeners: &mut HashMap<String, Listener>, shared: &Shared) {
    let Update { config, opened, done } = update;
    shared.config.replace(Arc::clone(&config));

    // Close listening sockets before clients are asked to disconnect: a client that connects in between would not be
    // asked.
    if config.closed != Listeners::None {
        for (name, listener) in listeners.iter_mut() {
            if config.listeners.get(name).is_some_and(|live| live.is_among(config.closed)) {
                listener.close().await;
            }
        }
    }

    // Update the existing listeners, and remove those that the configuration no longer has.
    let removed = listeners.extract_if(|name, listener| {
        let new = config.listeners.get(name);
        listener.reconfigure(new, config.leaving);
        new.is_none()
    });
    for (name, mut listener) in removed.collect::<Vec<_>>() {
        listener.close().await;
        shared.chains.borrow_mut().remove(&name);
    }

    // Start the new listeners. One without a socket is a filter chain, to which other listeners pass connections.
    for (name, (socket, spread)) in opened {
        let Some(live) = config.listeners.get(&name) else { continue };
        let socket = match Socket::new(socket) {
            Ok(socket) => socket,
            Err(error) => {
                tracing::error!(%error, "a listener cannot accept connections: {name}");
                continue;
            }
        };
        let listener = Listener::start(live, socket, spread, live.is_among(config.leaving), shared);
        if listener.accepting.is_none() {
            shared.chains.borrow_mut().insert(name.clone(), listener.current.clone());
        }
        listeners.insert(name, listener);
    }

    // An error means that nothing waits for this thread to use the new configuration any more.
    let _ = done.send(());
}

/// The time after which a client connection of the listener takes no new requests.
fn age_max(live: &ActiveListener) -> Option<Duration> {
    if let Service::Http(http) = &live.service { http.settings.age_max } else { None }
}

/// Whether the listener's application is unhealthy, so that callers should connect again.
fn is_draining(live: &ActiveListener) -> bool {
    let application = match &live.service {
        Service::Http(http) => http.target(0),
        Service::Tcp(tcp) => tcp.target(),
    };
    application.is_some_and(|target| target.cluster.resilience.is_draining)
}

/// The cipher suites that a listener allows; none for a listener without TLS.
fn suites(live: &ActiveListener) -> &[CipherSuite] {
    let external = live.external_tls.as_ref().map(|tls| &tls.inputs.settings.suites);
    live.secured.as_ref().map(|(transport, _)| &transport.suites).or(external).map_or(&[], Vec::as_slice)
}

/// Whether a limit is below another one; `None` is no limit.
fn is_shorter(new: Option<Duration>, old: Option<Duration>) -> bool {
    new.is_some_and(|new| old.is_none_or(|old| new < old))
}
