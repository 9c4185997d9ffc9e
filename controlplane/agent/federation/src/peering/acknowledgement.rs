//! Finds out which of a peer's roots the proxies of this cluster trust, so that the peer's rotation can wait for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use weft_base::backoff::Backoff;
use weft_ca::cert::CertificateInfo;
use weft_host::Change;
use weft_model::Topic;
use weft_state::revoked::PEER_REVOCATIONS;
use weft_state::{StateView, Store};

use crate::datacenters::{LocalRollouts, RETRY_MIN};

/// How long one attempt waits for the proxies, and the longest pause between two attempts.
const ATTEMPT: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// The IDs of those roots of a peer that all proxies have acknowledged.
pub(super) struct TrustedRoots {
    pub(super) ids: watch::Receiver<BTreeSet<String>>,
    _task: AbortOnDropHandle<()>,
}

impl TrustedRoots {
    pub(super) fn watch(store: Arc<Store>, rollouts: Arc<dyn LocalRollouts>, peer: String) -> Self {
        let (sender, ids) = watch::channel(BTreeSet::new());
        Self { ids, _task: AbortOnDropHandle::new(weft_tasks::spawn(run(store, rollouts, peer, sender))) }
    }
}

async fn run(store: Arc<Store>, rollouts: Arc<dyn LocalRollouts>, peer: String, ids: watch::Sender<BTreeSet<String>>) {
    let mut changes = store.subscribe(BTreeSet::from([Topic::Peerings, PEER_REVOCATIONS]));
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        let state = store.current();
        let Some(row) = StateView::new(&state).peering(&peer) else { return };
        let roots = row.value.peer().into_iter().flat_map(|cluster| &cluster.roots);
        let revoked = super::revocations::confirmations(&state, &peer);
        let mut stored: BTreeSet<_> = roots.filter_map(|root| Some(CertificateInfo::from_pem(root).ok()?.id)).collect();
        let change = Change::at(row.modify_index.max(state.touched_at(&PEER_REVOCATIONS)));
        drop(state);

        let known = ids.borrow().clone();
        if stored.iter().chain(&revoked).cloned().collect::<BTreeSet<_>>() == known {
            backoff.reset();
            changes.changed().await;
            continue;
        }

        if rollouts.of_change(change, ATTEMPT).await.open.is_empty() {
            let enforces_revocations = revoked.is_empty()
                || (!rollouts.ignores_revocations(&peer).await
                    && rollouts.of_policy(change, ATTEMPT).await.open.is_empty());
            if enforces_revocations {
                stored.extend(revoked);
            }
            ids.send_if_modified(|ids| std::mem::replace(ids, stored) != *ids);
            if enforces_revocations {
                continue;
            }
        }
        sleep(backoff.pause()).await;
    }
}
