//! I7: each request is applied once, however often it was retried.

use std::collections::BTreeMap;

use crate::cluster::Cluster;
use crate::history::{Issue, OperationResult};

/// `last` is a serial number that was issued after all those in `issues`.
pub(crate) fn check(cluster: &Cluster, issues: &[Issue], last: u64) {
    let mut given = BTreeMap::new();
    let mut unknown = 0;
    for issue in issues {
        match issue.outcome {
            OperationResult::Done((index, serial)) => {
                if let Some(other) = given.insert(serial, index) {
                    cluster.violated("I7", format!("serial number {serial} was issued at {other} and at {index}"));
                }
            }
            OperationResult::Unknown => unknown += 1,
            OperationResult::Failed => {}
        }
    }
    let most = given.len() as u64 + unknown + 1;
    if last > most {
        cluster.violated("I7", format!("{last} serial numbers were issued to at most {most} requests"));
    }
}
