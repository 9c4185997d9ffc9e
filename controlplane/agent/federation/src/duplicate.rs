//! Keeps the copy of a running cluster, such as the test of a backup, from taking that cluster's place. Other clusters refuse
//! the copy while the original answers. The copy then gives up, or it would succeed at the next restart of the original.

use std::time::Duration;

use weft_model::replication::{Feed, Origin};
use weft_state::State;

/// The refusal of a rebuilt cluster.
pub(crate) const ORIGINAL_ANSWERS: &str = "the cluster of the restored snapshot still answers: stop it and rebuild again, or \
                                           restore a copy with `weft snapshot restore --isolated`";

/// For how long the connections of a lost cluster can seem open.
const LINGER_MAX: Duration = Duration::from_secs(10);

/// Whether a refusal from another cluster shows that this one is a copy.
pub(crate) fn gives_up(state: &State, from: Origin, refusal: &str) -> bool {
    let feed = Feed::Instances(from);
    refusal == ORIGINAL_ANSWERS
        && state.awaited().any(|awaited| *awaited == feed)
        && state.rebuilt_at().is_some_and(|at| weft_host::now().since(at) > LINGER_MAX)
}
