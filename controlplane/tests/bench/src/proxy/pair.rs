//! A pair of sidecars, one for the caller and one for the called service, with one thread each on the same core.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::json;
use weft_testkit::{Process, free_port, try_until};

use super::cores::Cores;
use super::entry::Entry;
use super::load::Caller;
use super::{Protocol, envoy, hand_configured, haproxy, loopback};
use crate::agent::Agent;
use crate::http::Connection;
use crate::stats;

/// The time limit for the first successful call through a new pair of sidecars.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The proxy to measure.
#[derive(Clone)]
pub(super) enum ProxyKind {
    Weft,
    /// Envoy with the configuration that weft generates for it.
    Envoy(PathBuf),
    /// Envoy that reports neither calls nor refusals, and cannot be tapped.
    SilentEnvoy(PathBuf),
    /// Like the silent Envoy, but it names the rule of each refusal, and reports refusals.
    NamingEnvoy(PathBuf),
    /// Envoy with weft's configuration and `HTTP2BetweenSidecars`, which is how all static configurations connect.
    Http2Envoy(PathBuf),
    /// Envoy with a static configuration that has its defaults, and allows one caller.
    MinimalEnvoy(PathBuf),
    /// Envoy with a static configuration that only forwards.
    BareEnvoy(PathBuf),
    HaProxy,
}

impl ProxyKind {
    /// The proxies to measure: weft's own, Envoy if its path is given, and HAProxy if it is installed.
    pub(super) fn all(envoy: Option<&Path>) -> Vec<Self> {
        let kinds: [fn(PathBuf) -> Self; 4] = [Self::Envoy, Self::Http2Envoy, Self::MinimalEnvoy, Self::BareEnvoy];
        let envoy = envoy.into_iter().flat_map(|path| kinds.map(|kind| kind(path.to_owned())));
        let haproxy = haproxy::is_installed().then_some(Self::HaProxy);
        std::iter::once(Self::Weft).chain(envoy).chain(haproxy).collect()
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Weft => "weft",
            Self::Envoy(_) => "envoy",
            Self::SilentEnvoy(_) => "silent",
            Self::NamingEnvoy(_) => "naming",
            Self::Http2Envoy(_) => "envoyh2",
            Self::MinimalEnvoy(_) => "minimal",
            Self::BareEnvoy(_) => "bare",
            Self::HaProxy => "haproxy",
        }
    }
}

/// The agent, the weft binary and the CPU cores that all pairs of sidecars share.
pub(super) struct BenchSetup<'a> {
    pub(super) weft: &'a Path,
    pub(super) agent: Agent,
    pub(super) cores: Cores,
}

/// Two running sidecars, or one gateway.
pub(super) struct Pair {
    proxies: Vec<Process>,
    pub(super) name: String,
    pub(super) entry: Entry,
    /// Memory of both proxies before the load, in MiB.
    pub(super) idle_mib: f64,
}

/// The commands that start the sidecars of a service and of its caller, and the address that the caller uses.
pub(super) struct Sidecars {
    pub(super) commands: Vec<Command>,
    pub(super) entry: SocketAddr,
}

impl Sidecars {
    /// Writes the configuration for the service `name`, to the agent or to files.
    pub(super) async fn prepare(
        setup: &BenchSetup<'_>,
        kind: &ProxyKind,
        name: &str,
        (protocol, backend): (Protocol, SocketAddr),
        home: &Path,
    ) -> anyhow::Result<Self> {
        let caller = format!("{name}-caller");
        let [entry, public, unused] = std::array::from_fn(|_| free_port());
        let mut api = Connection::open(setup.agent.http).await?;
        let commands = match kind {
            ProxyKind::HaProxy | ProxyKind::MinimalEnvoy(_) | ProxyKind::BareEnvoy(_) => {
                let mut commands = Vec::new();
                for side in hand_configured::sides(&mut api, [entry, public, backend.port()], home).await? {
                    let file = side.certificate.with_extension("json");
                    commands.push(if let ProxyKind::MinimalEnvoy(binary) = kind {
                        envoy::command(binary, &envoy::minimal_bootstrap(protocol, &side), &file)?
                    } else if let ProxyKind::BareEnvoy(binary) = kind {
                        envoy::command(binary, &envoy::bare_bootstrap(protocol, &side), &file)?
                    } else {
                        haproxy::command(protocol, &side, &side.certificate.with_extension("cfg"))?
                    });
                }
                commands
            }
            ProxyKind::Weft
            | ProxyKind::Envoy(_)
            | ProxyKind::Http2Envoy(_)
            | ProxyKind::SilentEnvoy(_)
            | ProxyKind::NamingEnvoy(_) => {
                let speaks = if protocol == Protocol::Http1 { "http" } else { protocol.name() };
                let mut defaults = json!({"Kind": "service-defaults", "Name": name, "Protocol": speaks});
                if matches!(kind, ProxyKind::Http2Envoy(_)) {
                    defaults["HTTP2BetweenSidecars"] = true.into();
                }
                api.put("/v1/config", &defaults).await?;
                let sources = json!([{"Name": caller, "Action": "allow"}, {"Name": "*", "Action": "deny"}]);
                api.put("/v1/config", &json!({"Kind": "service-intentions", "Name": name, "Sources": sources})).await?;
                let upstreams = json!([{"DestinationName": name, "LocalBindPort": entry}]);
                for (name, port, public, upstreams) in
                    [(name, backend.port(), public, json!([])), (caller.as_str(), 9, unused, upstreams)]
                {
                    let sidecar = json!({"Port": public, "Checks": [], "Proxy": {"Upstreams": upstreams}});
                    let service = json!({"Name": name, "Port": port, "Connect": {"SidecarService": sidecar}});
                    api.put("/v1/agent/service/register", &service).await?;
                }
                let sidecar = |service: &str| command(setup, kind, (service, &["--sidecar-for", service]), home);
                vec![sidecar(name)?, sidecar(&caller)?]
            }
        };
        Ok(Self { commands, entry: loopback(entry) })
    }
}

impl Pair {
    /// Starts the sidecars of a service and its caller, and waits for a successful call.
    pub(super) async fn start(
        setup: &BenchSetup<'_>,
        kind: &ProxyKind,
        protocol: Protocol,
        backend: SocketAddr,
        home: &Path,
    ) -> anyhow::Result<Self> {
        let name = format!("{}-{}", protocol.name(), kind.name());
        let Sidecars { commands, entry } = Sidecars::prepare(setup, kind, &name, (protocol, backend), home).await?;
        Self::of(setup, (name, commands), (protocol, Entry::plain(entry)), home).await
    }

    /// Starts proxies, and waits for a successful call.
    pub(super) async fn of(
        setup: &BenchSetup<'_>,
        (name, commands): (String, Vec<Command>),
        (protocol, entry): (Protocol, Entry),
        home: &Path,
    ) -> anyhow::Result<Self> {
        let mut pair = Self { proxies: Vec::new(), name: name.clone(), entry, idle_mib: 0.0 };
        for (number, mut command) in commands.into_iter().enumerate() {
            let mut proxy = setup.cores.start_proxy(&format!("{name}-{number}"), &mut command, home)?;
            // A benchmark may combine any release of weft with any Envoy.
            proxy.expect_complaint("");
            pair.proxies.push(proxy);
        }
        pair.wait_ready(protocol).await?;
        pair.idle_mib = pair.memory_mib();
        Ok(pair)
    }

    async fn wait_ready(&self, protocol: Protocol) -> anyhow::Result<()> {
        let logs = || Vec::from_iter(self.proxies.iter().map(Process::end_of_log)).join("\n");
        try_until(START_TIMEOUT, async || Caller::open(protocol, self.entry.clone()).await).await.with_context(logs)?;
        Ok(())
    }

    pub(super) fn memory_mib(&self) -> f64 {
        self.proxies.iter().map(|proxy| stats::anonymous_mib(proxy.id())).sum()
    }

    /// CPU time that both proxies have used, with their helper processes.
    pub(super) fn cpu(&self) -> Duration {
        self.proxies.iter().flat_map(|proxy| stats::with_children(proxy.id())).map(stats::cpu).sum()
    }
}

/// The command that starts the proxy which `flags` select.
pub(super) fn command(
    setup: &BenchSetup<'_>,
    kind: &ProxyKind,
    (name, flags): (&str, &[&str]),
    home: &Path,
) -> anyhow::Result<Command> {
    let admin = free_port();
    let agent = setup.agent.http.to_string();
    let admin = loopback(admin).to_string();
    let of = [flags, &["--http-addr", &agent, "--admin-bind", &admin]].concat();
    let mut weft = Command::new(setup.weft);
    let (ProxyKind::Envoy(binary)
    | ProxyKind::Http2Envoy(binary)
    | ProxyKind::SilentEnvoy(binary)
    | ProxyKind::NamingEnvoy(binary)) = kind
    else {
        weft.args(["connect", "proxy"]).args(of).args(["--concurrency", "1"]).env("STATE_DIRECTORY", home);
        return Ok(weft);
    };

    weft.args(["connect", "envoy"]).args(of);
    if matches!(kind, ProxyKind::Envoy(_) | ProxyKind::Http2Envoy(_)) {
        // Only an Envoy that this command starts has an advisor.
        weft.arg("--envoy-binary").arg(binary).args(["--", "--concurrency", "1", "--log-level", "error"]);
        return Ok(weft);
    }

    let printed = weft.arg("--bootstrap").output()?;
    ensure!(
        printed.status.success(),
        "weft connect envoy --bootstrap failed: {}",
        String::from_utf8_lossy(&printed.stderr)
    );
    let mut config: serde_json::Value = serde_json::from_slice(&printed.stdout)?;
    config["stats_sinks"] = json!([]);
    if matches!(kind, ProxyKind::SilentEnvoy(_)) {
        // The same filters, without those for refusals and taps.
        config["node"]["metadata"]["listener_form"] = json!(1);
    }
    envoy::command(binary, &config, &home.join(format!("{name}.json")))
}
