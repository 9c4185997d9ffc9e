//! The rows of a stream of service instances. After a change, only the lists that depend on it are read again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use weft_model::Topic;
use weft_model::replication::{ImportedInstance, Listing, Row};
use weft_state::{State, StateView, reconcile};

use super::{Export, Update};

/// The instances that one receiver gets.
pub(crate) trait Selection: Send + 'static {
    /// The lists that the receiver gets.
    ///
    /// # Errors
    /// The receiver may not have any list. The text is sent to it.
    fn listings(&self, view: &StateView<'_>) -> Result<BTreeSet<Listing>, String>;

    /// The instances of one list, as the receiver stores them.
    fn instances(&self, view: &StateView<'_>, listing: &Listing) -> Vec<ImportedInstance>;
}

/// Sends the instances of a [`Selection`].
pub(crate) struct InstanceExport<S> {
    selection: S,
    sent: BTreeMap<Listing, SentList>,
    /// The log index of the state that was read last.
    read_at: u64,
    /// The log index of the last state in which a row had changed.
    changed_at: u64,
}

/// The rows of a list that the receiver has, and the topics on which they depend.
#[derive(Default)]
struct SentList {
    rows: Vec<Row>,
    topics: BTreeSet<Topic>,
}

impl<S> InstanceExport<S> {
    pub(crate) fn new(selection: S) -> Self {
        Self { selection, sent: BTreeMap::new(), read_at: 0, changed_at: 1 }
    }
}

impl<S: Selection> Export for InstanceExport<S> {
    /// The pause bounds what a flapping instance costs the receiver.
    const PAUSE: Duration = Duration::from_millis(50);

    /// Computes the changes to the selected instances since the last update. Only lists that may have changed are read.
    fn update(&mut self, state: &Arc<State>) -> Result<Update, String> {
        let view = StateView::new(state);
        let listings = self.selection.listings(&view)?;
        let mut topics = view.reads().topics;

        let mut previously_sent = std::mem::take(&mut self.sent);
        let mut changes = Vec::new();
        for listing in listings {
            let mut list = previously_sent.remove(&listing).unwrap_or_default();
            if list.topics.is_empty() || list.topics.iter().any(|topic| state.changed_at(topic) > self.read_at) {
                let view = StateView::new(state);
                let instances = self.selection.instances(&view, &listing).into_iter();
                let rows: Vec<_> = instances.map(|instance| Row::Instance(listing.clone(), instance)).collect();
                changes.extend(reconcile(list.rows, rows.clone()));
                list = SentList { rows, topics: view.reads().topics };
            }
            topics.extend(list.topics.iter().cloned());
            self.sent.insert(listing, list);
        }

        // The remaining lists are no longer selected, so their rows are removed.
        changes.extend(previously_sent.into_values().flat_map(|list| reconcile(list.rows, [])));

        self.read_at = state.index();
        if !changes.is_empty() {
            self.changed_at = self.read_at;
        }
        Ok(Update { changes, index: self.changed_at, topics })
    }
}
