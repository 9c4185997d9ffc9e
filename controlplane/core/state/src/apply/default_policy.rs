//! Sets the default intention policy of the cluster.

use weft_model::catalog::Indexed;
use weft_model::intention::DefaultPolicy;
use weft_model::{Reply, Topic};

use super::Txn;

impl Txn {
    pub(super) fn default_policy_set(&mut self, policy: DefaultPolicy, cas: Option<u64>) -> Reply {
        let former = self.state.default_policy.as_ref();
        if cas.is_some_and(|expected| expected != former.map_or(0, |former| former.modify_index)) {
            return Reply::Swapped(false);
        }
        if former.is_none_or(|former| *former.value != policy) {
            self.state.default_policy = Some(Indexed::written(policy, former, self.index));
            self.touch(Topic::DefaultPolicy);
        }
        Reply::Swapped(true)
    }
}
