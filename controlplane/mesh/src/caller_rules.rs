//! The intentions by their source. A transparent proxy has a filter chain for each service that it may call, so its plan
//! depends on the intentions of all destinations, but only on those that name its service or `*` as the source.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::intention::{Action, Rule};
use weft_model::names::WILDCARD;
use weft_state::StateView;

/// For each destination with an intention of one source, whether that allows any call.
type Allowed = Arc<BTreeMap<ServiceName, bool>>;

/// All that intentions say about which services one service may call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerRules([Option<Allowed>; 2]);

#[derive(Debug)]
pub(crate) struct BySource(BTreeMap<ServiceName, Allowed>);

impl BySource {
    pub(crate) fn of(view: &StateView<'_>) -> Self {
        let mut all = BTreeMap::<ServiceName, Allowed>::new();
        for intention in view.intentions().into_iter().filter(|one| one.source_peer.is_empty() && one.is_enforced()) {
            let allows = intention.rule != Rule::Action(Action::Deny);
            Arc::make_mut(all.entry(intention.source).or_default()).entry(intention.destination).or_insert(allows);
        }
        Self(all)
    }

    pub(crate) fn caller(&self, service: &ServiceName) -> CallerRules {
        CallerRules([service, &WILDCARD.into()].map(|source| self.0.get(source).cloned()))
    }
}
