//! `weft k8s prober`.

use tokio::task::JoinSet;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, Failure};
use weft_client::process::stop_signal;
use weft_k8s::prober::{self, VARIABLE};

/// Run the probes and lifecycle hooks of this pod for the kubelet; an injected container runs this command beside Envoy
///
/// The variable WEFT_PROBES has the probes. With this variable, "weft connect proxy" runs them too.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft k8s prober")]
pub(crate) struct Prober;

impl Prober {
    pub(super) async fn run(env: &Env) -> CommandResult {
        let _tasks = Self::start(env)?.ok_or_else(|| Failure::new(format!("the variable {VARIABLE} is not set")))?;
        stop_signal()?.await;
        Ok(DONE)
    }

    /// Serves the probes of the environment, if it has any, until the result is dropped.
    pub(crate) fn start(env: &Env) -> Result<Option<JoinSet<()>>, Failure> {
        let Some(probes) = env.plain(VARIABLE) else { return Ok(None) };
        prober::start(probes).map(Some).context(VARIABLE)
    }
}
