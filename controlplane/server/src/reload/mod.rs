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

use std::sync::Arc;

use anyhow::anyhow;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use weft_host::{Reload, ReloadError};
use weft_settings::Definitions;

use crate::common::{Common, check_settings};
use crate::{definitions, systemd};

/// The capacity of the queue of reload requests; senders wait while it is full.
const QUEUE: usize = 16;

/// The handle for requesting configuration reloads.
struct Reloads {
    requests: mpsc::Sender<oneshot::Sender<Result<(), ReloadError>>>,
}

/// Processes reload requests one at a time.
pub(crate) struct Reloader {
    requests: mpsc::Receiver<oneshot::Sender<Result<(), ReloadError>>>,
    common: Common,
    /// The services and checks in the configuration files as of the last successful reload.
    definitions: Definitions,
}

impl Reload for Reloads {
    fn reload(&self) -> BoxFuture<'_, Result<(), ReloadError>> {
        Box::pin(async move {
            let (reply, answer) = oneshot::channel();
            self.requests.send(reply).await.map_err(|_| ReloadError::ShuttingDown)?;
            answer.await.map_err(|_| ReloadError::ShuttingDown)?
        })
    }
}

impl Reloader {
    /// Creates the reloader, which the caller must run, and its handle.
    pub(crate) fn new(common: Common) -> (Arc<dyn Reload>, Self) {
        let (sender, requests) = mpsc::channel(QUEUE);
        let definitions = common.config.definitions.clone();
        (Arc::new(Reloads { requests: sender }), Self { requests, common, definitions })
    }

    pub(crate) async fn run(mut self) {
        while let Some(reply) = self.requests.recv().await {
            systemd::reloading();
            let outcome = report(self.reload().await);
            systemd::reloaded();
            // Sending the outcome fails if the client has disconnected.
            drop(reply.send(outcome));
        }
    }

    /// Applies the configuration files. Returns the ports that only a restart closes to clients without a certificate.
    async fn reload(&mut self) -> anyhow::Result<Vec<&'static str>> {
        let common = &self.common;
        let startup_config = &self.common.config;
        let source = startup_config.source.clone();
        let config =
            spawn_blocking(move || weft_settings::load(&source)).await?.map_err(|faults| anyhow!("{faults}"))?;

        let tls_listeners = common.tls_listeners.clone();
        let client_tls = config.client_tls.clone();
        // Reading the certificate files can fail, so it comes first: a reload applies everything or nothing.
        spawn_blocking(move || tls_listeners.change(&client_tls)).await??;

        common.acl.configure(&config.acl.tokens);
        common.log.set(config.log.level);
        common.limits.connections_per_address.set(config.listen.http_connections_per_client);
        common.set_admission(&config);
        common.watches.set(&config.watches);
        *common.output_every.write() = config.checks.output_every;
        common.checks.configure(check_settings(startup_config, &config)).await;
        common.names.configure(config.dns.clone());
        for key in keys::need_restart(startup_config, &config) {
            tracing::warn!("{key} has changed, and applies only after a restart of the agent");
        }

        common.node.set_meta(&common.store, &config.node.meta).await?;
        common.transparent_sidecars.set(config.definitions.transparent_sidecars);
        *common.definitions.write() = config.definitions.clone();
        definitions::register(common, Some(&self.definitions)).await?;

        let still_exposed = keys::still_exposed(startup_config, &config);
        self.definitions = config.definitions;
        Ok(still_exposed)
    }
}

/// Logs the result of a reload, and returns the answer to its request.
fn report(reloaded: anyhow::Result<Vec<&'static str>>) -> Result<(), ReloadError> {
    match reloaded {
        Ok(still_exposed) if still_exposed.is_empty() => {
            tracing::info!("configuration reloaded");
            Ok(())
        }
        Ok(still_exposed) => {
            let error = ReloadError::NeedsRestart { ports: still_exposed };
            tracing::error!("{error}");
            Err(error)
        }
        Err(error) => {
            let message = format!("{error:#}").trim_end().to_owned();
            tracing::error!("cannot reload the configuration, keeping the old one: {message}");
            Err(ReloadError::Rejected(message))
        }
    }
}
