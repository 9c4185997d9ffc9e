//! `weft k8s controller`.

use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures::FutureExt as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use weft_k8s::{Replica, Settings};

use super::ContextFlag;
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE, Failure};
use crate::input;
use crate::process::stop_signal;

/// Run the controller that injects sidecars, registers pods and writes config entries; the chart runs this command
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft k8s controller --settings /etc/weft-controller/settings.json")]
pub(crate) struct Controller {
    /// File with the settings that the chart has written
    #[arg(long, value_name = "FILE")]
    settings: PathBuf,
    /// Address of the webhooks and of the login of pods
    #[arg(long, value_name = "IP:PORT", default_value = "0.0.0.0:8443")]
    listen: SocketAddr,
    /// Level of the log on standard error: error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: tracing::Level,
    #[command(flatten)]
    context: ContextFlag,
}

impl Controller {
    pub(super) fn run(&self, env: &Env) -> CommandResult {
        let text = input::text(&self.settings).context(self.settings.display())?;
        let settings = Settings::parse(&text).context(self.settings.display())?;
        // The libraries would log each failed request, and with the level trace the tokens in its headers.
        let filter = Targets::new().with_target("weft_k8s", self.log_level);
        let log =
            tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal());
        // This fails only if another tracing subscriber is already installed, which then gets the log.
        let _ = tracing_subscriber::registry().with(filter).with(log).try_init();
        let name = env.plain("POD_NAME").map_or_else(|| format!("process-{}", std::process::id()), str::to_owned);
        // With a second thread, the webhooks answer while a loop computes.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.context("cannot start the async runtime")?;
        let outcome = runtime.block_on(async {
            let stop = stop_signal()?.map(drop);
            let replica = Replica { name, listen: self.listen };
            weft_k8s::run(self.context.connect().await?, settings, replica, stop).await.map_err(Failure::new)
        });
        // A lookup of a host name cannot be cancelled.
        runtime.shutdown_timeout(Duration::from_secs(1));
        outcome.map(|()| DONE)
    }
}
