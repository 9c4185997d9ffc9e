//! Makes a secondary the primary. Only an operator starts this.
//!
//! ```text
//! planned: the primary refuses writes ─> the copy here is complete ─> higher epoch ─introductions─> all follow
//! forced:                                                             higher epoch ─introductions─> all follow
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;
use weft_calls::Call;
use weft_host::ClusterError;
use weft_model::datacenter::Federation;
use weft_model::replication::Feed;
use weft_model::secret::Secret;
use weft_model::{Datacenter, Topic};

use super::Datacenters;
use super::feeds::check_secondary;

/// Asks the primary to stop its writes for the caller, or to resume them if the question is `false`. The answer
/// is the index of its last change.
pub(super) const HANDOVER: Call<bool, u64> = Call::new("/weft/datacenter/handover");

/// The time limit for each step of a planned promotion.
const STEP_MAX: Duration = Duration::from_secs(5);

impl Datacenters {
    /// Makes this datacenter the primary. In the primary, cancels a promotion that has not finished.
    pub(super) async fn promote_this(&self, is_forced: bool) -> Result<(), ClusterError> {
        let registry = self.registry();
        registry.raft.read_index().await.map_err(|error| ClusterError::Unavailable(error.to_string()))?;
        let state = registry.store.current();
        let place = state.check_promotion().map_err(|error| ClusterError::Refused(error.to_string()))?;

        let store = async |next| registry.set_place(&state, next).await.map_err(ClusterError::Unavailable);
        let promoted =
            Federation { primary: place.own.clone(), epoch: place.epoch + 1, successor: None, ..place.clone() };

        if !place.is_secondary() {
            if is_forced {
                return store(promoted).await;
            }
            let cancelled = Federation { successor: None, ..place.clone() };
            return if cancelled == *place { Ok(()) } else { store(cancelled).await };
        }

        if !is_forced && let Err(why) = self.take_over(&place.primary).await {
            // Cancels the handover, so that the primary resumes its writes.
            drop(self.ask_for_handover(&place.primary, false).await);
            return Err(ClusterError::Unavailable(format!(
                "datacenter {} cannot hand over: {why}. If it is lost, promote with --force: its changes that were not \
                 copied yet are then missing",
                place.primary
            )));
        }
        store(promoted).await
    }

    async fn take_over(&self, primary: &Datacenter) -> Result<(), String> {
        let index = self.ask_for_handover(primary, true).await?;
        if self.is_copied(primary, index, STEP_MAX).await {
            Ok(())
        } else {
            Err(format!("its last changes were not copied within {STEP_MAX:?}"))
        }
    }

    async fn ask_for_handover(&self, primary: &Datacenter, begins: bool) -> Result<u64, String> {
        let link = self.link(primary).ok_or("it is not known")?;
        link.ask(HANDOVER, &begins, &Secret::default(), STEP_MAX).await
    }

    /// Stops or resumes the writes of this primary for the promotion of a secondary. Returns the index of its last change.
    pub(super) async fn hand_over(&self, secondary: &Datacenter, begins: bool) -> Result<u64, String> {
        let registry = self.registry();
        registry.raft.read_index().await.map_err(|error| error.to_string())?;
        let state = registry.store.current();
        check_secondary(&state, secondary)?;
        let place = state.place().ok_or("this datacenter belongs to no federation")?;
        if let Some(other) = place.successor.as_ref().filter(|other| *other != secondary) {
            return Err(format!("datacenter {other} is being promoted"));
        }
        registry
            .set_place(&state, Federation { successor: begins.then(|| secondary.clone()), ..place.clone() })
            .await?;
        Ok(registry.store.current().primary_index())
    }

    /// Waits until the copy of the primary's rows has reached an index of the primary. Returns whether it has.
    pub(super) async fn is_copied(&self, primary: &Datacenter, index: u64, within: Duration) -> bool {
        let store = &self.registry().store;
        let feed = Feed::Primary(primary.clone());
        let mut changes = store.subscribe(BTreeSet::from([Topic::Replication]));
        let copied = async {
            while store.current().cursor(&feed).source_index < index {
                changes.changed().await;
            }
        };
        timeout(within, copied).await.is_ok()
    }
}
