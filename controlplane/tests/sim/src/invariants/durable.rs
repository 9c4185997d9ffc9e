//! I1: every acknowledged write is on every server in the end.

use weft_state::{State, StateView};

use crate::cluster::Cluster;
use crate::history::{Addition, OperationResult};

pub(crate) fn check(cluster: &Cluster, server: u64, state: &State, additions: &[Addition]) {
    let view = StateView::new(state);
    for Addition { name, outcome } in additions {
        let found = view.node(&name.as_str().into()).map(|node| node.create_index);
        match (outcome, found) {
            (OperationResult::Done(index), None) => {
                cluster.violated("I1", format!("{name}, acknowledged at {index}, is missing on server {server}"));
            }
            // The acknowledged index may be higher than the node's `create_index`, because a retried write is
            // answered with the index of its last attempt. It must not be lower.
            (OperationResult::Done(index), Some(found)) if *index < found => {
                cluster.violated("I4", format!("{name}, acknowledged at {index}, is at {found} on server {server}"));
            }
            (OperationResult::Failed, Some(found)) => {
                cluster.violated("I7", format!("{name} was reported as not applied, but is at {found}"));
            }
            (OperationResult::Done(_), Some(_)) | (OperationResult::Failed, None) | (OperationResult::Unknown, _) => {}
        }
    }
}
