//! `weft k8s convert`.

use serde_json::Value;
use weft_client::failure::{CommandResult, DONE, Failure};
use weft_client::tell;
use weft_k8s::Kubernetes;
use weft_k8s::istio::{self, Options, Severity};
use weft_k8s::prediction::{self, Prediction};

use super::ContextFlag;
use super::check::predictions_text;
use crate::document::manifests;
use crate::document::render::Syntax;
use crate::output;

/// The exit code if the output lacks something.
const INCOMPLETE: u8 = 2;

/// Convert Istio's resources into resources for weft, and print them
///
/// The input must include the Services and workloads that Istio's resources refer to. The command changes nothing in the
/// cluster. It lists each field that it cannot convert and exits with 2. Calls that depend on an unconverted part
/// of a security policy are denied, but restrictions in Envoy filters are only reported.
///
/// The remarks end with a prediction for each gateway, route and workload after the move: it works, is closed, or is open to all
/// callers.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft k8s convert --cluster > weft.yaml
  weft k8s convert -n shop manifests/ > weft.yaml
  weft k8s convert --cluster -n shop routes.yaml     # the file overrides the cluster's objects")]
pub(crate) struct Convert {
    /// YAML or JSON files, folders, or - for standard input. Later objects replace earlier ones of the same name
    #[arg(value_name = "PATH", required_unless_present = "cluster")]
    paths: Vec<String>,
    /// Read Istio's resources, the Services and the workloads of all namespaces from the cluster
    #[arg(long)]
    cluster: bool,
    /// Namespace of the objects in files that name none
    #[arg(long, short = 'n', value_name = "NAME", default_value = "default")]
    namespace: String,
    /// Istio's root namespace, whose policies apply to the whole mesh
    #[arg(long, value_name = "NAME", default_value = "istio-system")]
    istio_namespace: String,
    /// Namespace of weft's installation, which gets the mesh-wide resources
    #[arg(long, value_name = "NAME", default_value = "weft")]
    weft_namespace: String,
    /// Image for the pods of egress gateways: the chart's global.image
    #[arg(long, value_name = "IMAGE")]
    weft_image: Option<String>,
    /// Istio's trust domain; repeat the flag for its aliases [default: cluster.local]
    #[arg(long, value_name = "DOMAIN")]
    trust_domain: Vec<String>,
    /// Confirm that all JWTs have the claim sub, so that requestPrincipals with * can be converted
    #[arg(long)]
    assume_jwt_subject: bool,
    /// Confirm that the files have all Services, so that rules for ports can be converted; implied by --cluster
    #[arg(long)]
    assume_all_services: bool,
    #[command(flatten)]
    context: ContextFlag,
}

impl Convert {
    pub(super) async fn run(&self) -> CommandResult {
        let mut objects = Vec::new();
        let kubernetes = if self.cluster { Some(self.context.connect().await?) } else { None };
        if let Some(kubernetes) = &kubernetes {
            objects = istio::fetch(kubernetes, &self.istio_namespace).await.map_err(Failure::new)?;
        }
        for path in &self.paths {
            manifests::load(path, &mut objects)?;
        }

        let options = Options {
            namespace: self.namespace.clone(),
            root_namespace: self.istio_namespace.clone(),
            weft_namespace: self.weft_namespace.clone(),
            weft_image: self.weft_image.clone(),
            trust_domains: self.trust_domain.clone(),
            assumes_jwt_subject: self.assume_jwt_subject,
            has_all_services: self.cluster || self.assume_all_services,
        };
        let conversion = istio::convert(objects.clone(), &options).map_err(Failure::new)?;

        let documents: Vec<_> = conversion.resources.iter().map(|resource| Syntax::Yaml.render(resource)).collect();
        output::print_bytes(documents.join("---\n").as_bytes())?;
        for remark in &conversion.remarks {
            tell!("{}", output::printable(&remark.to_string()));
        }
        tell!("Istio resources converted completely: {} of {}", conversion.converted, conversion.read);
        tell!("Results: {}", conversion.summary());

        match self.predict(kubernetes.as_ref(), conversion.objects_after_move(objects, &self.namespace)).await {
            Ok(predictions) if predictions.is_empty() => {}
            Ok(predictions) => tell!("{}", predictions_text(&predictions).trim_end()),
            Err(why) => tell!("There are no predictions: {}", output::printable(&why)),
        }

        let is_complete = conversion.remarks.iter().all(|remark| remark.severity == Severity::Note);
        Ok(if is_complete { DONE } else { INCOMPLETE })
    }

    async fn predict(&self, kubernetes: Option<&Kubernetes>, moved: Vec<Value>) -> Result<Vec<Prediction>, String> {
        if let Some(kubernetes) = kubernetes {
            match prediction::in_cluster(kubernetes, Some(&self.weft_namespace), moved.clone(), &self.namespace).await {
                Ok(predictions) => return Ok(predictions),
                Err(error) => {
                    tell!("The predictions assume a new installation: {}", output::printable(&error.to_string()));
                }
            }
        }
        prediction::without_cluster(moved, &self.namespace, &self.weft_namespace).map_err(|error| error.to_string())
    }
}
