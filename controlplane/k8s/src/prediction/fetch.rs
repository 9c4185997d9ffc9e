//! Reads the objects for a prediction from a cluster.

use serde_json::Value;

use super::proposal::stand_in;
use super::{Existing, Prediction, Proposal};
use crate::config::kinds::CUSTOM_KINDS;
use crate::gateway_api::{Certificates, needed_certificates};
use crate::http::Error;
use crate::installation::Installation;
use crate::kubernetes::Kubernetes;
use crate::kubernetes::resource::{
    CRON_JOB, DAEMON_SET, DEPLOYMENT, INGRESS, INGRESS_CLASS, NAMESPACE, POD, REFERENCE_GRANT, ROUTING_KINDS, SERVICE,
    SERVICE_ACCOUNT, STATEFUL_SET,
};

/// Predicts what a cluster would do after `proposed` objects were applied, its workloads were restarted, and all its
/// Ingresses had moved to weft. Objects without a namespace are in `namespace`. `weft_namespace` selects an installation.
///
/// # Errors
/// There is no installation, or a kind cannot be listed.
pub async fn in_cluster(
    kubernetes: &Kubernetes,
    weft_namespace: Option<&str>,
    proposed: Vec<Value>,
    namespace: &str,
) -> Result<Vec<Prediction>, Error> {
    in_installation(&Installation::find(kubernetes, weft_namespace).await?, proposed, namespace).await
}

pub(crate) async fn in_installation(
    installation: &Installation<'_>,
    proposed: Vec<Value>,
    namespace: &str,
) -> Result<Vec<Prediction>, Error> {
    let Installation { kubernetes, settings } = installation;
    let mut kinds = vec![NAMESPACE, SERVICE, SERVICE_ACCOUNT, POD, DEPLOYMENT, STATEFUL_SET, DAEMON_SET, CRON_JOB];
    kinds.extend(
        ROUTING_KINDS.into_iter().chain([REFERENCE_GRANT]).chain(CUSTOM_KINDS.iter().map(|kind| kind.resource)),
    );
    if settings.gateways.ingress.is_some() {
        kinds.extend([INGRESS, INGRESS_CLASS]);
    }

    let refused_hosts = installation.report().await.ok().flatten().and_then(|report| report.refused_hosts);
    let mut existing = Existing { objects: Vec::new(), refused_hosts };
    for kind in kinds {
        kubernetes.list_documents(&kind, "", &mut existing.objects).await?;
    }
    let proposal = Proposal::new(settings.clone(), existing, proposed, namespace)?;

    let stand_in = stand_in()?;
    let mut certificates = Certificates::new();
    for needed in needed_certificates(&proposal.settings, &proposal.cluster) {
        if let Some(object) = proposal.given(needed.resource.kind, &needed.key) {
            certificates.add(needed, Ok(object));
            continue;
        }
        match kubernetes.get(&needed.resource, &needed.key).await {
            Ok(Some(object)) => certificates.add(needed, Ok(&object)),
            Ok(None) => {}
            // A user who may only view the cluster cannot read Secrets.
            Err(error) if error.is_refusal() => certificates.assume(needed, &stand_in),
            Err(error) => return Err(error),
        }
    }
    Ok(proposal.predict(&certificates))
}
