//! I5: a transaction is applied completely or not at all, at one index.

use crate::clients::pairs::NEVER;
use crate::cluster::Cluster;
use crate::history::Pair;

pub(crate) fn check(cluster: &Cluster, pairs: &[Pair]) {
    for Pair { one, other } in pairs {
        if one != other {
            cluster.violated("I5", format!("keys of one transaction differ: {one:?} and {other:?}"));
        }
        if one.as_ref().is_some_and(|(value, _)| value == NEVER) {
            cluster.violated("I5", "a failed transaction has written a value");
        }
    }
}
