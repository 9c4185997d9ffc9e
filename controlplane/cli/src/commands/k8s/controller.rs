//! `weft k8s controller`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures::FutureExt as _;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, Failure};
use weft_client::input;
use weft_client::process::stop_signal;
use weft_k8s::{Replica, Settings};

use super::{ContextFlag, LogFlag};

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
    #[command(flatten)]
    log: LogFlag,
    #[command(flatten)]
    context: ContextFlag,
}

impl Controller {
    pub(super) fn run(&self, env: &Env) -> CommandResult {
        let text = input::text(&self.settings).context(self.settings.display())?;
        let settings = Settings::parse(&text).context(self.settings.display())?;
        self.log.start();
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
