//! `weft connect proxy`: the built-in proxy as a sidecar or gateway.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::thread::available_parallelism;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::{sleep, timeout};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt as _;
use weft_client::Address;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, Failure};
use weft_client::process::stop_signal;
use weft_launcher::envoy::bootstrap;
use weft_launcher::supervisor::{self, AllSidecars, Sidecars};
use weft_proto::envoy::core::Node;
use weft_proto::envoy::core::node::UserAgentVersionType;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};
use weft_proto::message;
use weft_proxy_lite::{ControlPlane, Predecessor, Settings, StateDir};

use super::client_limits::LimitFlags;
use super::control_plane;
use super::gateway::GatewayFlags;
use super::saved_config::{SavedConfig, default_dir};
use super::sidecar::{ResolvedProxy, SidecarFlags, admin_address};
use super::unsupported_flags::UnregisteredFlags;

const ADMIN: &str = "127.0.0.1:19000";

/// The timeout of queries to the agent, if the proxy can also start with its saved registration.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between attempts to register a gateway that has started without the agent.
const REGISTRATION_INTERVAL: Duration = Duration::from_secs(1);

/// Run the built-in proxy as the sidecar of a service or as a gateway
///
/// The proxy supports TCP, HTTP/1.1, HTTP/2 and gRPC, and works together with Envoy. A sidecar must be registered;
/// --register registers a gateway.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft connect proxy --sidecar-for web
  weft connect proxy --all
  weft connect proxy --sidecar-for web --admin-bind 127.0.0.1:19001 --concurrency 1
  weft connect proxy --gateway api --register --service edge
  weft connect proxy --gateway mesh --register --address 10.0.0.5:8443 --wan-address 203.0.113.7:443")]
pub(crate) struct Proxy {
    /// Run a supervised process for each sidecar, while it is registered with the agent
    #[arg(long, conflicts_with_all = ["state_dir", "sidecar_for", "proxy_id", "GatewayFlags", "LimitFlags"])]
    all: bool,
    /// Run the proxy in a child process, and restart it when it exits; SIGUSR2 upgrades both processes to the installed
    /// binary without refusing connections
    #[arg(long)]
    supervise: bool,
    /// Take over from the process that uses the same state directory, without refusing connections
    #[arg(long)]
    hot_restart: bool,
    /// How long the proxy keeps its connections after another process has taken over
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = weft_model::GoDuration::parse)]
    drain_time: weft_model::GoDuration,
    /// How long active requests and TCP connections may still take after SIGTERM
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = weft_model::GoDuration::parse,
        conflicts_with_all = ["all", "supervise"])]
    shutdown_grace_period: weft_model::GoDuration,
    /// Address of the admin interface; /help lists its pages, such as /ready, /stats and /logging
    /// [default: 127.0.0.1:19000; with --all any free port]
    #[arg(long, value_name = "IP:PORT")]
    admin_bind: Option<String>,
    /// Number of threads that serve connections [default: one for each core]
    #[arg(long, value_name = "NUMBER")]
    concurrency: Option<NonZero<usize>>,
    /// Maximum memory by which all receive buffers and HTTP/2 windows may grow; 0 is no limit [default: a quarter of
    /// the container's or unit's limit]
    #[arg(long, value_name = "MIB")]
    max_socket_memory: Option<usize>,
    /// Directory to save the last configuration, the certificate and its key, with which the proxy can start while the
    /// control plane is unavailable; "" saves nothing [default: below the user's state directory, by ID]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<OsString>,
    /// Level of the log on standard error: error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: tracing::Level,
    // These fields are last, because clap shows all later flags under their help headings.
    #[command(flatten)]
    sidecar: SidecarFlags,
    #[command(flatten)]
    gateway: GatewayFlags,
    #[command(flatten)]
    limits: LimitFlags,
    #[command(flatten)]
    unregistered: UnregisteredFlags,
}

/// Where the registration with which a proxy starts comes from.
#[derive(PartialEq)]
enum Source {
    Agent,
    StateDir,
}

impl Proxy {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        self.unregistered.refuse(&self.gateway)?;

        let (filter, level) = reload::Layer::new(LevelFilter::from_level(self.log_level));
        let log = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
        let log = log.with_ansi(std::io::stderr().is_terminal());
        // Libraries log their internal details at the lower levels.
        let own = Targets::new().with_default(LevelFilter::INFO).with_target("weft", LevelFilter::TRACE);
        // This fails only if another tracing subscriber is already installed, which then gets the log.
        let _ = tracing_subscriber::registry().with(filter).with(own).with(log).try_init();

        if self.all {
            supervisor::refuse_admin_port(self.admin_bind.as_deref())?;
            let dir = default_dir(env, "");
            // The lock prevents a second supervisor: each of the two would take over the other's proxies.
            let lock = StateDir::open(dir.clone()).context(dir.display())?;
            let all = AllSidecars::new(self.sidecar.client(env)?, lock);
            return supervisor::run(Sidecars::All(Box::new(all)), env).await;
        }
        if self.supervise {
            if self.state_dir.as_ref().is_some_and(|dir| dir.is_empty()) {
                let why = "--supervise needs a state directory for hot restarts: leave out one of the flags";
                return Err(Failure::new(format!("--state-dir \"\": {why}")));
            }
            return supervisor::run(Sidecars::One(self.gateway.requested_id(&self.sidecar, env)?), env).await;
        }

        let admin = admin_address(self.admin_bind.as_deref().unwrap_or(ADMIN))?;
        let requested_id = &*self.gateway.requested_id(&self.sidecar, env)?;
        let path = self.state_dir.as_ref().map_or_else(|| default_dir(env, requested_id), PathBuf::from);
        let takes_over = self.hot_restart && !path.as_os_str().is_empty();
        if self.hot_restart && !takes_over {
            tracing::warn!("--hot-restart has no effect with --state-dir \"\": both processes need the same directory");
        }
        if takes_over && StateDir::is_locked(&path) {
            self.check_before_takeover(env).await?;
        }
        // With --hot-restart, the process that uses the state directory releases the directory to this process.
        let predecessor = if takes_over { ask_predecessor(&path) } else { None };
        let known = path.is_dir().then(|| open_state(&path));
        let (resolved, source) = self.resolve(env, known.as_ref().and_then(Option::as_ref)).await?;

        if self.state_dir.is_none() {
            super::abandoned_dirs::delete_beside(&path);
        }

        // The state directory is created only now, so that an ID that the agent does not know leaves no directory
        // behind.
        let state = known.unwrap_or_else(|| if path.as_os_str().is_empty() { None } else { open_state(&path) });
        if let Some(Err(error)) = state.as_ref().map(|state| SavedConfig::of(&resolved).write(state, requested_id)) {
            tracing::warn!("cannot save the proxy's registration in the state directory: {error}");
        }

        let threads = self.concurrency.or_else(|| available_parallelism().ok()).map_or(1, NonZero::get);
        let settings = Settings {
            node: node(&resolved.proxy),
            control_plane: control_plane_connection(&resolved, env)?,
            admin,
            threads,
            gateway: self.limits.limits(resolved.kind.is_gateway())?,
            socket_memory: self
                .max_socket_memory
                .map_or_else(|| self.limits.socket_memory(), |mib| mib.saturating_mul(1 << 20)),
            set_log_level: Some(Box::new(move |wanted| Ok(level.reload(wanted)?))),
            state,
            predecessor,
            drain_time: self.drain_time.0,
            grace_period: self.shutdown_grace_period.0,
        };

        let stop = stop_signal()?.map(drop);
        let mut running = pin!(weft_proxy_lite::run(settings, stop));
        let must_register = source == Source::StateDir && self.gateway.registers();
        let outcome = tokio::select! {
            outcome = &mut running => outcome,
            () = self.register_when_available(env), if must_register => running.await,
        };
        outcome.map_err(|error| Failure::new(format!("==> {error:#}")))?;
        Ok(DONE)
    }
}

impl Proxy {
    /// Fails if the agent refuses this proxy. An attempt to take over interrupts the running proxy's xDS stream, so a
    /// process that lacks the token must not make one.
    async fn check_before_takeover(&self, env: &Env) -> Result<(), Failure> {
        let Ok(Err(failure)) = timeout(AGENT_TIMEOUT, self.gateway.resolve(&self.sidecar, env, false)).await else {
            return Ok(());
        };
        if timeout(AGENT_TIMEOUT, self.sidecar.agent_is_unavailable(env)).await.unwrap_or(true) {
            return Ok(());
        }
        Err(failure)
    }

    /// Queries the agent for the proxy's registration. While the agent is unavailable, the saved registration is used.
    async fn resolve(&self, env: &Env, state: Option<&StateDir>) -> Result<(ResolvedProxy, Source), Failure> {
        let requested_id = &*self.gateway.requested_id(&self.sidecar, env)?;
        let saved = match state.map(|state| SavedConfig::read(state, requested_id)) {
            Some(Ok(saved)) => saved,
            Some(Err(why)) => {
                tracing::warn!("cannot read the proxy's saved registration from the state directory: {why}");
                None
            }
            None => None,
        };
        let Some(saved) = saved else { return Ok((self.query_agent(env).await?, Source::Agent)) };

        // An agent that does not answer must not delay a proxy that can start with its saved registration.
        match timeout(AGENT_TIMEOUT, self.query_agent(env)).await {
            Ok(Ok(resolved)) => return Ok((resolved, Source::Agent)),
            Ok(Err(failure)) => {
                if !timeout(AGENT_TIMEOUT, self.sidecar.agent_is_unavailable(env)).await.unwrap_or(true) {
                    return Err(failure);
                }
                tracing::warn!("{failure}");
            }
            Err(_) => tracing::warn!("the agent did not respond within {} seconds", AGENT_TIMEOUT.as_secs()),
        }

        tracing::warn!("starting the proxy {:?} with its saved registration", saved.id);
        Ok((self.sidecar.resolve_saved(env, saved)?, Source::StateDir))
    }

    /// Registers a gateway that has started without the agent, which may have lost the registration or have an older one.
    async fn register_when_available(&self, env: &Env) {
        let mut logged = String::new();
        loop {
            sleep(REGISTRATION_INTERVAL).await;
            match timeout(AGENT_TIMEOUT, self.gateway.resolve(&self.sidecar, env, false)).await {
                Ok(Ok(_)) => return,
                Ok(Err(failure)) if failure.message != logged => {
                    tracing::warn!("cannot register the gateway yet: {failure}");
                    logged = failure.message;
                }
                Ok(Err(_)) | Err(_) => {}
            }
        }
    }

    async fn query_agent(&self, env: &Env) -> Result<ResolvedProxy, Failure> {
        let resolved = self.gateway.resolve(&self.sidecar, env, false).await?;
        control_plane::warn_if_unreachable(&resolved.control_plane, resolved.tls(env)?.as_ref()).await;
        Ok(resolved)
    }
}

/// Asks the proxy process that uses the state directory to hand over its listening sockets. Returns `None` if there is
/// no such process, or if it does not send them.
fn ask_predecessor(path: &Path) -> Option<Predecessor> {
    Predecessor::ask(path).unwrap_or_else(|error| {
        let path = path.display();
        tracing::warn!("the proxy that uses the state directory {path} did not send its listening sockets: {error}");
        None
    })
}

/// Opens the proxy's state directory. Returns `None` and warns if it cannot be used.
fn open_state(path: &Path) -> Option<StateDir> {
    let opened = StateDir::open(path.to_owned());
    let unusable = |error| {
        let path = path.display();
        tracing::warn!("cannot use the state directory {path}: {error}; choose another one with --state-dir");
        tracing::warn!("without a state directory, the proxy can only start while the control plane is available");
    };
    opened.map_err(unusable).ok()
}

/// The xDS node, which identifies the proxy to the control plane.
pub(super) fn node(proxy: &bootstrap::Proxy) -> Node {
    let text = |value: &str| message!(Value { kind: Some(Kind::StringValue(value.to_owned())) });
    let metadata = [
        ("namespace", proxy.namespace()),
        ("partition", weft_names::PARTITION),
        ("node_name", &proxy.node),
        // The proxy uses its datacenter as a label of its statistics.
        ("datacenter", &proxy.datacenter),
        (weft_model::envoy::LISTENER_FORM, weft_proxies::streams::BUILT_IN_PROXY_FORM),
    ];
    let fields = metadata.map(|(key, value)| (key.to_owned(), text(value)));
    message!(Node {
        metadata: Some(message!(Struct { fields: fields.into_iter().collect() })),
        id: proxy.id.clone(),
        cluster: proxy.service.clone(),
        user_agent_name: "weft".to_owned(),
        user_agent_version_type: Some(UserAgentVersionType::UserAgentVersion(env!("CARGO_PKG_VERSION").to_owned())),
    })
}

pub(super) fn control_plane_connection(resolved: &ResolvedProxy, env: &Env) -> Result<ControlPlane, Failure> {
    let tls = resolved.tls(env)?.map(|tls| (tls.config(), resolved.tls_settings.server_name.clone()));
    let token = resolved.client.token().map(|token| {
        let mut value = token
            .reveal()
            .parse::<tonic::metadata::AsciiMetadataValue>()
            .context("the ACL token is not a valid gRPC header value")?;
        value.set_sensitive(true);
        Ok::<_, Failure>(value)
    });
    Ok(ControlPlane {
        addresses: resolved.control_plane.iter().map(Address::authority).collect(),
        tls,
        token: token.transpose()?,
    })
}
