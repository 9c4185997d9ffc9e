//! The check that the loss of one node leaves a controller and a majority of the servers.

use super::{Installation, Lines};
use crate::http::Error;
use crate::kubernetes::api::{Node, TaintEffect};
use crate::kubernetes::resource::NODE;

pub(super) async fn check(installation: &Installation<'_>, lines: &mut Lines) {
    let remedy =
        "delete one of these pods, and look at its affinity and topologySpreadConstraints if it returns to that node";
    lines.advise("no node is needed for the control plane to work", crowded(installation).await, remedy);
}

async fn crowded(Installation { kubernetes, settings }: &Installation<'_>) -> Result<Vec<String>, Error> {
    let nodes: Vec<Node> = kubernetes.list_typed(&NODE, "", "").await?;
    let is_schedulable =
        |node: &&Node| node.spec.taints.iter().all(|taint| taint.effect == TaintEffect::PreferNoSchedule);
    let nodes = nodes.iter().filter(is_schedulable).count();

    let mut details = Vec::new();
    for (component, least) in [("controller", 2), ("server", 3)] {
        let labels = format!("app.kubernetes.io/name=weft,app.kubernetes.io/component={component}");
        let pods = kubernetes.pods(&settings.namespace, &labels).await?;
        let places: Vec<_> =
            pods.iter().filter(|pod| !pod.is_being_deleted()).map(|pod| pod.spec.node_name.as_str()).collect();
        // With fewer nodes or pods, no placement would help.
        if places.len().min(nodes) < least {
            continue;
        }

        let needed = if component == "server" { places.len() / 2 + 1 } else { 1 };
        let is_needed = |node: &&&str| !node.is_empty() && places.iter().filter(|other| other != node).count() < needed;
        let node = places.iter().find(is_needed);
        details.extend(node.map(|node| format!("too many pods of the component {component} run on {node}")));
    }
    Ok(details)
}
