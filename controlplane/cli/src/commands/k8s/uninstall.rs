//! `weft k8s uninstall`.

use std::process::Stdio;

use weft_client::failure::{CommandResult, Context, DONE, Failure};
use weft_client::non_empty;
use weft_k8s::uninstall;

use super::ContextFlag;
use super::install::run_helm;
use crate::output;

const NAMED_MAX: usize = 10;

/// Remove weft from a Kubernetes cluster, unless pods still depend on it
///
/// The Secrets, the volumes of the servers and weft's resources stay, but have no finalizer any more.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft k8s uninstall
  weft k8s uninstall --prepare          # before deleting the output of \"helm template\"")]
pub(crate) struct Uninstall {
    /// Only stop the controller and remove the finalizers, and do not run helm
    #[arg(long)]
    prepare: bool,
    /// Namespace of the installation [default: the only one with an installation]
    #[arg(long, short = 'n', value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    context: ContextFlag,
}

impl Uninstall {
    pub(super) async fn run(&self) -> CommandResult {
        let kubernetes = self.context.connect().await?;
        let found = uninstall::find(&kubernetes, non_empty(&self.namespace)).await.map_err(Failure::new)?;
        let unused = found.map_err(|pods| {
            Failure::new(format!(
                "Nothing was removed, because {} pods depend on the mesh, such as {}.\nDelete their Gateways. Run the first command for all their namespaces, and then the second:\n  \
                 kubectl annotate --overwrite namespace NAME weft.internal/mutual-tls=permissive\n  \
                 kubectl annotate namespace NAME consul.hashicorp.com/connect-inject=false\n\
                 Then recreate the pods that this command still names:\n  \
                 kubectl -n NAME rollout restart deployment,statefulset,daemonset",
                pods.len(),
                output::printable(&pods[..pods.len().min(NAMED_MAX)].join(", "))
            ))
        })?;

        // Check that Helm knows the release before anything is stopped.
        let release = unused.release.as_str();
        let namespace = unused.namespace();
        if !self.prepare {
            let known =
                run_helm(self.context.helm(&["status"], namespace).args(["--", release]).stdout(Stdio::null())).await;
            known.context("Nothing was removed; without a release of Helm, use --prepare")?;
        }

        unused.release_objects().await.map_err(Failure::new)?;
        if self.prepare {
            return output::finish("The controller is stopped, and no resource has its finalizer.\n");
        }

        run_helm(self.context.helm(&["uninstall", "--no-hooks"], namespace).args(["--", release])).await?;
        output::print(&format!(
            "\"kubectl delete namespace {namespace}\" removes the Secrets and the data of the servers."
        ))?;
        Ok(DONE)
    }
}
