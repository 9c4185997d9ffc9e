//! Reloads the configuration of a running agent: on SIGHUP, or on `PUT /v1/agent/reload`.
//!
//! ```text
//! Flags ─load─> Config ─┬─ errors: nothing changes
//!                       └─ certificates, tokens, log level, limits, watches, DNS, metadata, services and checks of the files
//! ```
//!
//! Other changes need a restart, and the log lists them.

mod keys;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use weft_access::Acl;
use weft_api::ConnectionLimit;
use weft_api::host::Reload;
use weft_checks::Checks;
use weft_membership::node::OwnNode;
use weft_settings::{Config, Definitions, Flags};
use weft_state::Store;

use crate::listener_tls::TlsListeners;
use crate::log::Logging;
use crate::watches::Watches;
use crate::{definitions, systemd};
use keys::StartupConfig;

/// The capacity of the queue of reload requests; senders wait while it is full.
const QUEUE: usize = 16;

const GONE: &str = "the agent is shutting down";

/// A cheaply cloned handle for requesting configuration reloads.
#[derive(Clone)]
pub(crate) struct Reloads {
    requests: mpsc::Sender<oneshot::Sender<Result<(), String>>>,
}

/// The agent's components that a reload updates.
pub(crate) struct Parts {
    pub(crate) store: Arc<Store>,
    pub(crate) node: OwnNode,
    pub(crate) checks: Checks,
    /// `check_update_interval` on client agents, which apply it when they synchronize checks with the catalog.
    pub(crate) output_every: Option<Arc<RwLock<Duration>>>,
    pub(crate) names: weft_dns::Handler,
    pub(crate) tls_listeners: TlsListeners,
    pub(crate) acl: Acl,
    pub(crate) log: Logging,
    pub(crate) http_connections: ConnectionLimit,
    /// The services and checks from the configuration files, which the agent keeps registered.
    pub(crate) definitions: Arc<RwLock<Definitions>>,
    pub(crate) watches: Watches,
}

/// Processes reload requests one at a time.
pub(crate) struct Reloader {
    requests: mpsc::Receiver<oneshot::Sender<Result<(), String>>>,
    parts: Parts,
    source: Flags,
    started: StartupConfig,
    sidecar_ports: (u16, u16),
    data_dir: Option<PathBuf>,
    /// The current settings of health checks.
    checks: weft_settings::checks::CheckSettings,
    /// The services and checks in the configuration files as of the last successful reload.
    definitions: Definitions,
}

impl Reload for Reloads {
    fn reload(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let (reply, answer) = oneshot::channel();
            self.requests.send(reply).await.map_err(|_| GONE)?;
            answer.await.map_err(|_| GONE)?
        })
    }
}

impl Reloader {
    /// Creates the reloader, which the caller must run, and its handle.
    pub(crate) fn new(config: &Config, parts: Parts) -> (Reloads, Self) {
        let (sender, requests) = mpsc::channel(QUEUE);
        let reloader = Self {
            requests,
            parts,
            source: config.source.clone(),
            started: StartupConfig::with(config),
            sidecar_ports: config.listen.sidecar_ports,
            data_dir: config.data_dir.clone(),
            checks: config.checks.clone(),
            definitions: config.definitions.clone(),
        };
        (Reloads { requests: sender }, reloader)
    }

    pub(crate) async fn run(mut self) {
        while let Some(reply) = self.requests.recv().await {
            systemd::reloading();
            let outcome = self.reload().await.map_err(|error| format!("{error:#}").trim_end().to_owned());
            systemd::reloaded();
            match &outcome {
                Ok(()) => tracing::info!("configuration reloaded"),
                Err(error) => tracing::error!("cannot reload the configuration, keeping the old one: {error}"),
            }
            // Sending the outcome fails if the client has disconnected.
            drop(reply.send(outcome));
        }
    }

    async fn reload(&mut self) -> anyhow::Result<()> {
        let source = self.source.clone();
        let config =
            spawn_blocking(move || weft_settings::load(&source)).await?.map_err(|faults| anyhow!("{faults}"))?;
        let tls_listeners = self.parts.tls_listeners.clone();
        let client_tls = config.client_tls.clone();
        // Reading the certificate files can fail, so it comes first: a reload applies everything or nothing.
        spawn_blocking(move || tls_listeners.change(&client_tls)).await??;
        self.parts.acl.configure(&config.acl.tokens);
        self.parts.log.set(config.log.level);
        self.parts.http_connections.set(config.listen.http_connections_per_client);
        self.parts.watches.set(&config.watches);
        match &self.parts.output_every {
            Some(every) => {
                *every.write() = config.checks.output_every;
                self.checks.output_every = Duration::ZERO;
            }
            None => self.checks.output_every = config.checks.output_every,
        }
        self.checks.discard_output = config.checks.discard_output;
        self.parts.checks.configure(self.checks.clone()).await;
        self.parts.names.configure(config.dns.clone());
        for key in self.started.need_restart(&config) {
            tracing::warn!("{key} has changed, and applies only after a restart of the agent");
        }
        self.parts.node.set_meta(&self.parts.store, &config.node.meta).await?;
        self.register(config.definitions).await
    }

    /// Updates the catalog to match the services and checks in the configuration files.
    async fn register(&mut self, new: Definitions) -> anyhow::Result<()> {
        *self.parts.definitions.write() = new.clone();
        let former = std::slice::from_ref(&self.definitions);
        let Parts { store, node, .. } = &self.parts;
        definitions::register(store, &node.get(), self.sidecar_ports, &new, former, self.data_dir.as_deref()).await?;
        self.definitions = new;
        Ok(())
    }
}
