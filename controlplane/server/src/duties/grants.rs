//! A duty of the leader: deletes each grant at its end. The leader of a secondary datacenter deletes its own copy.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use weft_host::now;
use weft_model::config_entry::{Grant, Kind};
use weft_model::{Author, Command, Timestamp, Topic};
use weft_raft::{Raft, Role};
use weft_state::{State, StateView, Store};

/// The longest pause while there is a grant, so that a new leader or a step of the clock delays its end by no more.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Runs for as long as the agent does; acts only while this server is the leader.
pub(crate) async fn run(store: Arc<Store>, raft: Arc<Raft>) {
    let mut changes = store.subscribe(BTreeSet::from([Topic::ConfigKind(Kind::Grant)]));
    loop {
        let Some((end, note, command)) = first_to_end(&store.current()) else {
            drop(changes.changed().await);
            continue;
        };

        let time_left = end.since(now());
        if time_left.is_zero() && raft.status().role == Role::Leader {
            let author = Author { accessor: String::new(), name: "duty: end a grant".to_owned() };
            if let Err(error) = store.propose_as(author, note, command).await {
                tracing::warn!(%error, "cannot delete an ended grant, retrying");
            }
        }

        let pause = if time_left.is_zero() { PAUSE_MAX } else { time_left.min(PAUSE_MAX) };
        drop(timeout(pause, changes.changed()).await);
    }
}

/// The earliest end of a grant, with the note and the command of its deletion. That fails if the grant is extended first.
fn first_to_end(state: &State) -> Option<(Timestamp, String, Command)> {
    let stored = StateView::untracked(state).config_entries(Kind::Grant);
    let grants = stored.iter().filter_map(|entry| Some((entry.value.document::<Grant>()?, entry.modify_index)));
    let (grant, index) = grants.min_by_key(|(grant, _)| grant.end())?;
    let note = format!("ended at {}{}{}", grant.until, if grant.reason.is_empty() { "" } else { ": " }, grant.reason);
    Some((grant.end(), note, Command::ConfigDelete { kind: Kind::Grant, name: grant.name.clone(), cas: Some(index) }))
}
