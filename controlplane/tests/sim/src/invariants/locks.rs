//! I8: a lock has at most one holder at a time, and fencing tokens increase.

use crate::cluster::Cluster;
use crate::history::Hold;

pub(crate) fn check(cluster: &Cluster, holds: &[Hold]) {
    let mut holds: Vec<&Hold> = holds.iter().collect();
    holds.sort_by_key(|hold| hold.index);
    for pair in holds.windows(2) {
        let first = pair[0];
        let second = pair[1];
        if first.release > second.got.answered {
            let what = format!(
                "client {} got the lock at index {} while client {}, which got it at {}, had not released it",
                second.client, second.index, first.client, first.index,
            );
            cluster.violated("I8", what);
        }
        if let (Some(first), Some(second)) = (first.token, second.token)
            && second <= first
        {
            cluster.violated("I8", format!("fencing token {second} was issued after {first}"));
        }
    }
}
