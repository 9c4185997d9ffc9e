//! Removes the secrets that the leader has sealed from this server's old Raft log and raft snapshots, which still contain
//! them in clear text.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use weft_ca::seal::secret::is_sealed_text;
use weft_model::Topic;
use weft_model::acl::AclTable;
use weft_model::config_entry::{InlineCertificate, Kind};
use weft_model::feature::SEALED_ENTRIES;
use weft_raft::Raft;
use weft_state::{State, StateView, Store};

/// The file in the data directory that exists while no secret is known to be in the log in clear text.
const MARKER: &str = "log-is-sealed";

/// The longest pause between two looks at the state.
const EVERY: Duration = Duration::from_secs(10);

/// Erases the log whenever the last secret in clear text has been sealed. Runs forever, on servers with a sealing key.
pub(crate) async fn erase(store: Arc<Store>, raft: Arc<Raft>, data_dir: PathBuf) {
    let marker = data_dir.join(MARKER);
    let certificates = Topic::ConfigKind(Kind::InlineCertificate);
    let topics = [Topic::Ca, Topic::Acl(AclTable::Methods), Topic::Peerings, Topic::Queries, certificates];
    let mut changes = store.subscribe(BTreeSet::from_iter(topics));
    loop {
        if let Err(error) = step(&store, &raft, &marker).await {
            tracing::warn!(%error, "cannot remove secrets in clear text from the Raft log");
        }
        drop(timeout(EVERY, changes.changed()).await);
    }
}

async fn step(store: &Store, raft: &Raft, marker: &Path) -> anyhow::Result<()> {
    let state = store.current();
    let is_marked = marker.try_exists()?;
    if has_clear_text(&state) {
        if is_marked {
            tokio::fs::remove_file(marker).await?;
        }
    } else if !is_marked && state.level() >= SEALED_ENTRIES && StateView::new(&state).ca().is_some() {
        let index = state.index();
        drop(state);
        raft.erase_through(index).await?;
        tokio::fs::write(marker, "").await?;
        tracing::info!(index, "all stored secrets are sealed, and the older Raft log and raft snapshots are removed");
    }
    Ok(())
}

/// Whether the state has a secret in clear text that a leader with a sealing key seals.
fn has_clear_text(state: &State) -> bool {
    let view = StateView::new(state);
    let is_clear = |text: &str| !text.is_empty() && !is_sealed_text(text);
    let of_ca = view.ca().is_some_and(|ca| weft_ca::seal::state::has_clear_text(&ca.value));
    let certificates = view.config_entries(Kind::InlineCertificate);
    let peerings = view.peerings();
    let mut certificates = certificates.iter().filter_map(|entry| entry.value.document::<InlineCertificate>());

    of_ca
        || certificates.any(|certificate| certificate.sealed_key().is_none())
        || view.auth_methods().iter().any(|method| method.value.secrets().iter().any(|(_, text)| is_clear(text)))
        || peerings.iter().filter_map(|peering| peering.value.dialer()).any(|dialer| is_clear(dialer.secret.reveal()))
        || view.queries().iter().any(|query| is_clear(query.value.token.reveal()))
}
