//! The default intention policy of the cluster: the first leader takes it from its configuration. Every server logs if
//! its own configuration differs.

use std::collections::BTreeSet;
use std::sync::Arc;

use weft_model::intention::DefaultPolicy;
use weft_model::{Command, Topic, feature};
use weft_state::{State, StateView, Store};

use super::PlanContext;

pub(super) fn write(state: &State, context: PlanContext<'_>) -> anyhow::Result<Option<Command>> {
    Ok(initial(state, context.default_policy))
}

/// The command that writes the first default intention policy. `None` if the state has one, if it comes from a
/// primary datacenter, or if older servers could not read it.
pub(crate) fn initial(state: &State, configured: DefaultPolicy) -> Option<Command> {
    let command = Command::DefaultPolicySet { policy: configured, cas: Some(0) };
    let is_needed = StateView::new(state).default_policy().is_none() && !state.is_secondary();
    (is_needed && feature::missing(&command, state.level()).is_none()).then_some(command)
}

/// Logs when the cluster's default intention policy differs from the configured one: at the start, and after each
/// change. Runs forever.
pub(crate) async fn log_difference(store: Arc<Store>, configured: DefaultPolicy) {
    let mut subscription = store.subscribe(BTreeSet::from([Topic::DefaultPolicy]));
    let mut last = None;
    loop {
        let policy = StateView::new(&store.current()).default_policy();
        if let Some(policy) = policy.filter(|policy| *policy != configured && last != Some(*policy)) {
            let ours = configured.as_str();
            let theirs = policy.as_str();
            tracing::warn!(
                "the cluster's default intention policy, {theirs:?}, replaces {ours:?} of this server's configuration: \
                 set default_intention_policy = {theirs:?} in the configuration, or change the cluster's policy with \
                 `weft operator policy set-default {ours}`"
            );
        }
        last = policy;
        drop(subscription.changed().await);
    }
}
