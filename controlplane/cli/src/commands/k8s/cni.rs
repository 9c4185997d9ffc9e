//! `weft k8s cni`.

use std::path::PathBuf;

use futures::FutureExt as _;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, FAILED, Failure};
use weft_client::process::stop_signal;
use weft_k8s::cni::{self, Invocation};

use super::{ContextFlag, LogFlag};
use crate::commands::connect::redirect_traffic::RedirectTraffic;
use crate::output;

/// Run the parts of the CNI plugin, which redirects the connections of pods that have no privileges
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Cni {
    Agent(Agent),
    /// Run one operation of the CNI specification; the container runtime runs this command
    #[command(after_help = "\
Examples:
  weft k8s cni plugin < network.json")]
    Plugin,
    Wait(Wait),
}

/// Keep the plugin installed on this node, and write the rules of its pods; the chart runs this command
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft k8s cni agent --node node-1 --bin-dir /host/bin --net-dir /host/net --netns-dir /host/netns")]
pub(crate) struct Agent {
    /// Name of this node in Kubernetes
    #[arg(long, value_name = "NAME")]
    node: String,
    /// Name of the plugin
    #[arg(long, value_name = "NAME", default_value = "weft-cni")]
    name: String,
    /// Directory of the node's CNI plugins
    #[arg(long, value_name = "DIR")]
    bin_dir: PathBuf,
    /// Directory of the node's network configurations
    #[arg(long, value_name = "DIR")]
    net_dir: PathBuf,
    /// Directory of the network namespaces of the node's pods
    #[arg(long, value_name = "DIR")]
    netns_dir: PathBuf,
    #[command(flatten)]
    log: LogFlag,
    #[command(flatten)]
    context: ContextFlag,
}

/// Wait until the connections of this pod are redirected; an injected init container runs this command
///
/// The variable POD_UID has the UID of the pod.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft k8s cni wait -- --proxy-uid 5995 --proxy-inbound-port 20000")]
pub(crate) struct Wait {
    /// Flags of "weft connect redirect-traffic", which the agent reads from the pod
    #[arg(last = true, value_name = "FLAG")]
    flags: Vec<String>,
}

impl Cni {
    pub(super) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Agent(agent) => agent.run().await,
            Self::Plugin => plugin(env).await,
            Self::Wait(wait) => wait.run(env).await,
        }
    }
}

impl Agent {
    async fn run(&self) -> CommandResult {
        self.log.start();
        let agent = cni::Agent {
            name: self.name.clone(),
            node: self.node.clone(),
            bin_dir: self.bin_dir.clone(),
            net_dir: self.net_dir.clone(),
            netns_dir: self.netns_dir.clone(),
            redirect: |flags| {
                let written = RedirectTraffic::of_pod(flags).and_then(|command| command.write_once(cni::TEST_ADDRESS));
                written.map_err(|failure| failure.to_string())
            },
        };
        let stop = stop_signal()?.map(drop);
        agent.run(self.context.connect().await?, stop).await.context("cannot keep the plugin on this node")?;
        Ok(DONE)
    }
}

async fn plugin(env: &Env) -> CommandResult {
    let command = env.plain("CNI_COMMAND").ok_or_else(|| Failure::new("the variable CNI_COMMAND is not set"))?;
    let [arguments, netns] = ["CNI_ARGS", "CNI_NETNS"].map(|name| env.plain(name).unwrap_or_default());
    let config =
        serde_json::from_reader(std::io::stdin().lock()).context("expected a network configuration as input")?;
    let result = cni::plugin(&Invocation { command, arguments, netns, config: &config }).await;
    result.map_or(Ok(DONE), |result| output::finish(&format!("{result}\n")))
}

impl Wait {
    async fn run(&self, env: &Env) -> CommandResult {
        RedirectTraffic::of_pod(&self.flags)?;
        let uid = env.plain("POD_UID").ok_or_else(|| Failure::new("the variable POD_UID is not set"))?;
        let explain = || eprintln!("Waiting: weft's CNI plugin has not redirected this pod; see \"weft k8s check\"");
        // The command does not give up, because a failed init container would end the pod of a Job.
        tokio::select! {
            outcome = cni::wait(uid, explain) => outcome.context("cannot test the redirection").map(|()| DONE),
            _ = stop_signal()? => Ok(FAILED),
        }
    }
}
