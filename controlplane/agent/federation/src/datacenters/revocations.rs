//! Revocations between datacenters. Every datacenter writes its own, and the primary passes them on.
//!
//! ```text
//! secondary: undelivered rows ─DELIVER─> primary: merges them ─its feed─> all secondaries, which confirms the delivery
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use uuid::Uuid;
use weft_base::backoff::Backoff;
use weft_calls::Call;
use weft_host::{DatacenterError, now};
use weft_model::ErrorCode::{self, Unsupported};
use weft_model::revocation::{Holder, Issued, RevocationOp, RevokedHolder};
use weft_model::secret::Secret;
use weft_model::{Author, Datacenter, Topic};
use weft_state::State;
use weft_state::revoked::OWN_REVOCATIONS;

use super::feeds::check_secondary;
use super::{Datacenters, RETRY_MIN};

type Rows = Vec<(Holder, Arc<RevokedHolder>)>;

/// Hands revocations to the primary.
pub(super) const DELIVER: Call<Rows, ()> = Call::new("/weft/datacenter/revocations");

/// Asks which certificates a datacenter has issued to the tokens with these accessor IDs.
pub(super) const ISSUED: Call<Vec<Uuid>, Issued> = Call::new("/weft/datacenter/issued");

/// The number of rows in one delivery. With the most services each, they still fit into a message.
const BATCH: usize = 200;

/// The time for a delivery, and for an answer that a deletion waits for.
const DELIVERY_MAX: Duration = Duration::from_secs(5);
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The longest pause between two attempts to deliver.
const RETRY_MAX: Duration = Duration::from_secs(1);

impl Datacenters {
    /// On the leader of a secondary: sends the primary the revocations that it lacks. Runs forever.
    pub(super) async fn keep_delivering(&self) {
        let store = &self.registry().store;
        let mut changes = store.subscribe(BTreeSet::from([OWN_REVOCATIONS, Topic::Replication, Topic::Datacenters]));
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);

        loop {
            let rows = next_batch(&store.current());
            let is_done = rows.is_empty();
            let leads = self.registry().raft.leads();
            let outcome = if leads && !is_done { self.deliver(rows).await } else { Ok(()) };
            let is_sent = leads && outcome.is_ok();
            self.report("delivery of revocations to the primary", outcome);

            if is_done {
                backoff.reset();
                changes.changed().await;
            } else if is_sent {
                // The copy from the primary confirms the rows.
                drop(timeout(RETRY_MAX, changes.changed()).await);
            } else {
                sleep(backoff.pause()).await;
            }
        }
    }

    async fn deliver(&self, rows: Rows) -> Result<(), String> {
        let primary = self.registry().store.current().place().map(|place| place.primary.clone());
        let link = primary.and_then(|primary| self.link(&primary)).ok_or("the primary is not known")?;
        let no_token = Secret::default();
        link.ask(DELIVER, &rows, &no_token, DELIVERY_MAX).await
    }

    /// Answers [`DELIVER`].
    pub(super) async fn accept_revocations(&self, secondary: &Datacenter, rows: Rows) -> Result<(), String> {
        let store = &self.registry().store;
        check_secondary(&store.current(), secondary)?;
        if rows.len() > BATCH {
            return Err(format!("expected at most {BATCH} revocations, found {}", rows.len()));
        }

        let author = Author { accessor: String::new(), name: format!("datacenter {secondary}") };
        let proposed = store.propose_as(author, String::new(), RevocationOp::Merge(rows).into()).await;
        proposed.map(drop).map_err(|error| error.to_string())
    }

    /// Asks all other members of the federation which certificates they have issued to these tokens.
    pub(super) async fn ask_issued(
        &self,
        accessors: Vec<Uuid>,
    ) -> BTreeMap<Datacenter, Result<Issued, DatacenterError>> {
        let members = self.registry().store.current().other_members();
        let answers = join_all(members.iter().map(|name| self.issued_in(name, accessors.clone()))).await;
        members.into_iter().zip(answers).collect()
    }

    async fn issued_in(&self, name: &Datacenter, accessors: Vec<Uuid>) -> Result<Issued, DatacenterError> {
        let link = self.link(name).ok_or(DatacenterError::Unknown)?;
        let no_token = Secret::default();
        match link.ask(ISSUED, &accessors, &no_token, ANSWER_MAX).await {
            Ok(issued) => Ok(issued),
            Err(why) if ErrorCode::of(&why) == Some(Unsupported) => Err(DatacenterError::Older),
            Err(why) => Err(DatacenterError::Request(why)),
        }
    }

    /// Answers [`ISSUED`].
    pub(super) async fn answer_issued(&self, caller: &Datacenter, accessors: Vec<Uuid>) -> Result<Issued, String> {
        let registry = self.registry();
        if !registry.is_member(caller) {
            return Err(format!("datacenter {caller} does not belong to a federation with this one"));
        }

        registry.raft.read_index().await.map_err(|error| error.to_string())?;
        let state = registry.store.current();
        if !state.has_revocation_rows() {
            return Err(format!("datacenter {} {Unsupported} {}: upgrade its servers", registry.name(), ISSUED.name));
        }
        Ok(state.issued_to(&accessors))
    }
}

fn next_batch(state: &State) -> Rows {
    let now = now();
    let live = state.undelivered_revocations().filter(|(_, row, _)| row.until > now);
    live.take(BATCH).map(|(holder, row, _)| (holder, Arc::new(row.clone()))).collect()
}
