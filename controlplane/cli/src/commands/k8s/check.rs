//! `weft k8s check` and `weft k8s status`.

use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};
use weft_client::env::Env;
use weft_client::failure::{CommandResult, DONE, FAILED, Failure};
use weft_client::{non_empty, tell};
use weft_k8s::Kubernetes;
use weft_k8s::check::{self, Line};
use weft_k8s::prediction::{self, Outcome, Prediction};
use weft_model::GoDuration;
use weft_model::names::namespace::DEFAULT;

use super::ContextFlag;
use super::calls::{self, Depth};
use crate::document::manifests;
use crate::output::{self, Format, FormatFlag, printable};

/// The number of details that are printed for one check.
const DETAILS_MAX: usize = 10;

/// The exit code if proposed objects leave something closed.
const CLOSED: u8 = 2;

/// Check the cluster, the control plane and the pods of the mesh, and say how to fix each problem
///
/// The checks include "weft lint" and "weft verify". The exit code is 1 if a check fails. Warnings do not change it.
///
/// The output ends with a prediction for each Gateway, route, Ingress and workload: it works, is closed, or is open to all
/// callers. The controller's own code makes it, as if all pods restarted and every Ingress had the class weft. With --file,
/// only the predictions are printed, and the exit code is 2 if something is closed.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft k8s check --pre                 # before the installation
  weft k8s check
  weft k8s check --wait 5m             # after helm install
  weft k8s check -f manifests/         # before kubectl apply")]
pub(crate) struct Check {
    /// Check only whether weft can be installed
    #[arg(long)]
    pre: bool,
    /// Predict the effect of these objects instead: a YAML or JSON file, a folder, or - for standard input
    #[arg(long, short = 'f', value_name = "PATH", conflicts_with_all = ["pre", "no_probes", "wait"])]
    file: Vec<String>,
    /// Predict for a new installation with default values, and assume that missing Secrets exist
    #[arg(long, requires = "file", conflicts_with = "context")]
    no_cluster: bool,
    /// Skip the probes of "weft verify", which take long in a large mesh
    #[arg(long)]
    no_probes: bool,
    /// Repeat the checks until none fails, for at most this long
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = GoDuration::parse)]
    wait: GoDuration,
    /// Namespace of the installation [default: the only one with an installation]
    #[arg(long, short = 'n', value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    context: ContextFlag,
    #[command(flatten)]
    format: FormatFlag,
}

impl Check {
    pub(super) async fn run(&self, env: &Env) -> CommandResult {
        if !self.file.is_empty() {
            return self.predict().await;
        }

        let kubernetes = self.context.connect().await?;
        let lines = if self.pre {
            check::before_installing(&kubernetes).await
        } else {
            let depth = if self.no_probes { Depth::Lint } else { Depth::Probes };
            until_healthy(&kubernetes, non_empty(&self.namespace), self.wait.0, depth, env).await
        };

        let mut predictions = Vec::new();
        if !self.pre && !has_failed(&lines) && matches!(self.format.format, Format::Pretty) {
            match prediction::in_cluster(&kubernetes, non_empty(&self.namespace), Vec::new(), DEFAULT).await {
                Ok(found) => predictions = found,
                Err(error) => tell!("There are no predictions: {}", printable(&error.to_string())),
            }
        }

        match self.format.format {
            Format::Pretty => output::print(&(text(&lines) + &predictions_text(&predictions)))?,
            Format::Json => output::print_json(&lines.iter().map(row).collect())?,
        }
        Ok(if has_failed(&lines) { FAILED } else { DONE })
    }

    async fn predict(&self) -> CommandResult {
        let mut objects = Vec::new();
        for path in &self.file {
            manifests::load(path, &mut objects)?;
        }

        let weft_namespace = non_empty(&self.namespace);
        let predictions = if self.no_cluster {
            prediction::without_cluster(objects, DEFAULT, weft_namespace.unwrap_or("weft"))
        } else {
            prediction::in_cluster(&self.context.connect().await?, weft_namespace, objects, DEFAULT).await
        };
        let predictions = predictions.map_err(Failure::new)?;

        match self.format.format {
            Format::Pretty if predictions.is_empty() => {
                tell!("There is no Gateway or Ingress, and no workload in the mesh")
            }
            Format::Pretty => output::print(&predictions_text(&predictions))?,
            Format::Json => output::print_json(&predictions.iter().map(prediction_row).collect())?,
        }
        let has_closed = predictions.iter().any(|prediction| prediction.outcome == Outcome::Closed);
        Ok(if has_closed { CLOSED } else { DONE })
    }
}

/// Checks an installation until no check fails or the time is over.
pub(super) async fn until_healthy(
    kubernetes: &Kubernetes,
    namespace: Option<&str>,
    wait: Duration,
    depth: Depth,
    env: &Env,
) -> Vec<Line> {
    let start = Instant::now();
    let mut awaited = String::new();
    loop {
        let mut lines = check::installation(kubernetes, namespace).await;
        // A broken control plane would explain each failure of these checks.
        if !has_failed(&lines) {
            lines.extend(calls::check(kubernetes, namespace, depth, env).await);
        } else if depth >= Depth::Lint {
            lines.extend(calls::broken_link(kubernetes, namespace, env).await);
        }

        let Some(failed) = lines.iter().find(|line| is_failure(line)) else { return lines };
        if start.elapsed() >= wait {
            return lines;
        }

        let reason = match failed.finding.as_ref().and_then(|finding| finding.details.last()) {
            Some(detail) => format!("{}: {}", failed.section, printable(detail)),
            None => failed.section.to_owned(),
        };
        if reason != awaited {
            tell!("Waiting for {reason}");
            awaited = reason;
        }
        sleep(Duration::from_secs(2)).await;
    }
}

pub(super) fn has_failed(lines: &[Line]) -> bool {
    lines.iter().any(is_failure)
}

fn is_failure(line: &Line) -> bool {
    line.finding.as_ref().is_some_and(|finding| !finding.is_warning)
}

fn result(line: &Line) -> &'static str {
    line.finding.as_ref().map_or("ok", |finding| if finding.is_warning { "warn" } else { "fail" })
}

pub(super) fn text(lines: &[Line]) -> String {
    let mut text = String::new();
    let mut add = |indent: usize, line: &str| text += &format!("{:indent$}{}\n", "", printable(line));
    for section in lines.chunk_by(|one, other| one.section == other.section) {
        add(0, section[0].section);
        for line in section {
            add(2, &format!("{:6}{}", result(line), line.title));
            let Some(finding) = &line.finding else { continue };
            for detail in finding.details.iter().take(DETAILS_MAX) {
                add(10, detail);
            }
            if finding.details.len() > DETAILS_MAX {
                add(10, &format!("and {} more", finding.details.len() - DETAILS_MAX));
            }
            add(10, &format!("To do: {}", finding.remedy));
        }
    }
    text
}

pub(super) fn predictions_text(predictions: &[Prediction]) -> String {
    if predictions.is_empty() {
        return String::new();
    }
    let lines = predictions.iter().map(|prediction| format!("  {}\n", printable(&prediction.to_string())));
    format!("Entrances and workloads\n{}", lines.collect::<String>())
}

fn prediction_row(Prediction { outcome, kind, name, details }: &Prediction) -> serde_json::Value {
    json!({"Kind": kind, "Name": name, "Result": outcome.as_str(), "Details": details})
}

fn row(line: &Line) -> serde_json::Value {
    let (details, remedy) = line.finding.as_ref().map_or((&[][..], ""), |finding| (&finding.details, &finding.remedy));
    json!({"Section": line.section, "Check": line.title, "Result": result(line), "Details": details, "Remedy": remedy})
}

/// Show the state of an installation in Kubernetes
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft k8s status
  weft k8s status --context production")]
pub(crate) struct Status {
    /// Namespace of the installation [default: the only one with an installation]
    #[arg(long, short = 'n', value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    context: ContextFlag,
}

impl Status {
    pub(super) async fn run(&self) -> CommandResult {
        let rows =
            check::status(&self.context.connect().await?, non_empty(&self.namespace)).await.map_err(Failure::new)?;
        output::print(&output::table(
            &rows.into_iter().map(|(name, value)| [format!("{name}:"), value]).collect::<Vec<_>>(),
        ))?;
        Ok(DONE)
    }
}
