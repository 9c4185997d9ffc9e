//! `weft k8s`: weft on Kubernetes.

mod check;
mod controller;
mod install;
mod login;

use clap::Subcommand;
use weft_k8s::Kubernetes;

use crate::cli::run_async;
use crate::client::non_empty;
use crate::env::Env;
use crate::failure::{CommandResult, Failure};

/// Install weft in a Kubernetes cluster, and check the installation
#[derive(Debug, Subcommand)]
pub(crate) enum K8s {
    Check(check::Check),
    Controller(controller::Controller),
    Install(install::Install),
    Login(login::Login),
    Status(check::Status),
}

impl K8s {
    pub(crate) fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Check(check) => run_async(check.run()),
            Self::Controller(controller) => controller.run(env),
            Self::Install(install) => run_async(install.run()),
            Self::Login(login) => run_async(login.run(env)),
            Self::Status(status) => run_async(status.run()),
        }
    }
}

/// The flag that selects a cluster.
#[derive(Debug, clap::Args)]
struct ContextFlag {
    /// Context of the kubeconfig file, which KUBECONFIG names [default: the current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl ContextFlag {
    async fn connect(&self) -> Result<Kubernetes, Failure> {
        Kubernetes::connect(non_empty(&self.context)).await.map_err(Failure::new)
    }
}
