//! `weft k8s install`.

use std::io::ErrorKind;
use std::path::PathBuf;

use serde::Deserialize;
use tokio::process::Command;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, FAILED, Failure, plain_io};
use weft_k8s::{chart, check};
use weft_model::GoDuration;

use super::ContextFlag;
use super::calls::Depth;
use super::check::{has_failed, text, until_healthy};
use crate::output;

/// The command of Helm that installs a release, or changes some of its values.
pub(super) const UPGRADE: &[&str] = &["upgrade", "--install", "--create-namespace", "--reset-then-reuse-values"];

/// Install or upgrade weft in Kubernetes with the Helm chart of this version, and wait until it works
///
/// The command needs the program helm. An upgrade keeps the values that were set before.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft k8s install --set global.image=registry.example/weft:0.5.0
  weft k8s install -f values.yaml --namespace mesh
  weft k8s install -f values.yaml --dry-run > weft.yaml
  weft k8s install --write-chart chart          # for helm, Argo CD or Flux")]
pub(crate) struct Install {
    /// File with values of the chart; may be given several times
    #[arg(long, short = 'f', alias = "config-file", value_name = "FILE")]
    values: Vec<PathBuf>,
    /// Value of the chart, as for helm; may be given several times
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Namespace of the installation, which is created if it is missing
    #[arg(long, short = 'n', value_name = "NAME", default_value = "weft")]
    namespace: String,
    /// Name of the Helm release
    #[arg(long, value_name = "NAME", default_value = "weft")]
    name: String,
    /// Wait for at most this long until all checks pass; 0s does not wait
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = GoDuration::parse)]
    wait: GoDuration,
    /// Print the objects instead of installing them, except the namespace and the GatewayClass
    #[arg(long)]
    dry_run: bool,
    /// Write the chart into this directory instead of installing it
    #[arg(long, value_name = "DIR", conflicts_with_all = ["values", "set", "dry_run"])]
    write_chart: Option<PathBuf>,
    #[command(flatten)]
    context: ContextFlag,
}

/// The output of `helm status`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HelmRelease {
    version: u64,
    info: ReleaseInfo,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ReleaseInfo {
    status: ReleaseStatus,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ReleaseStatus {
    Uninstalling,
    #[default]
    #[serde(other)]
    Other,
}

impl Install {
    pub(super) async fn run(&self, env: &Env) -> CommandResult {
        if let Some(dir) = &self.write_chart {
            return chart::write(dir)
                .map(|()| DONE)
                .map_err(|error| Failure::new(format!("{}: {}", dir.display(), plain_io(&error))));
        }
        if self.dry_run {
            return self.helm(&["template"]).await.map(|()| DONE);
        }

        let kubernetes = self.context.connect().await?;
        let before = check::before_installing(&kubernetes).await;
        output::print(&text(&before))?;
        if has_failed(&before) {
            return Ok(FAILED);
        }

        self.end_refused_uninstall().await?;
        self.helm(UPGRADE).await?;
        if self.wait.is_zero() {
            return Ok(DONE);
        }

        let lines = until_healthy(&kubernetes, Some(&self.namespace), self.wait.0, Depth::Proxies, env).await;
        output::print(&text(&lines))?;
        Ok(if has_failed(&lines) { FAILED } else { DONE })
    }

    /// After the hook has refused `helm uninstall`, Helm upgrades nothing until a rollback to the same revision.
    async fn end_refused_uninstall(&self) -> Result<(), Failure> {
        let mut status = self.context.helm(&["status", "--output=json"], &self.namespace);
        // The upgrade reports a missing Helm, and a first installation has no status.
        let status = status.arg("--").arg(&self.name).output().await.map(|ended| ended.stdout).unwrap_or_default();
        let release: HelmRelease = weft_codec::json::from_slice(&status).unwrap_or_default();
        if release.info.status != ReleaseStatus::Uninstalling {
            return Ok(());
        }
        let mut rollback = self.context.helm(&["rollback"], &self.namespace);
        run_helm(rollback.arg("--").arg(&self.name).arg(release.version.to_string())).await
    }

    /// Runs a command of Helm with the chart and the values.
    async fn helm(&self, command: &[&str]) -> Result<(), Failure> {
        run_with_chart(self.context.helm(command, &self.namespace), &self.name, &self.values, &self.set).await
    }
}

pub(super) async fn run_with_chart(
    mut helm: Command,
    release: &str,
    files: &[PathBuf],
    set: &[String],
) -> Result<(), Failure> {
    let dir =
        tempfile::tempdir().and_then(|dir| chart::write(dir.path()).map(|()| dir)).context("cannot write the chart")?;
    for file in files {
        helm.arg("--values").arg(file);
    }
    helm.args(set.iter().map(|value| format!("--set={value}"))).arg("--").arg(release).arg(dir.path());
    run_helm(&mut helm).await
}

/// Helm prints its own output.
pub(super) async fn run_helm(helm: &mut Command) -> Result<(), Failure> {
    match helm.status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err(Failure::new("helm has failed")),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(Failure::new("helm is not on PATH: install Helm 3.14 or later"))
        }
        Err(error) => Err(Failure::new(format!("cannot run helm: {}", plain_io(&error)))),
    }
}
