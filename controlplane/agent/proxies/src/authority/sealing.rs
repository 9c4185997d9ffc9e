//! Logs problems with the storage of the CA's private keys: they are unencrypted, or this server cannot decrypt them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use weft_ca::seal::Keyring;
use weft_ca::seal::state::{Condition, condition};
use weft_model::Topic;
use weft_raft::Raft;
use weft_state::{StateView, Store};

/// How often to check whether this server is the leader.
const EVERY: Duration = Duration::from_secs(10);
/// How often a persistent problem with the storage of the CA's private keys is logged again.
const REPEAT: Duration = Duration::from_secs(600);

/// Runs forever.
pub async fn log_key_encryption(store: Arc<Store>, raft: Arc<Raft>, keys: Keyring) {
    let mut subscription = store.subscribe(BTreeSet::from([Topic::Ca]));
    let mut last = (Condition::Encrypted, false, Instant::now());
    loop {
        let ca = StateView::new(&store.current()).ca();
        let seen = ca.map_or(Condition::Encrypted, |ca| condition(&keys, &ca.value));
        let leads = raft.leads();
        let lasts = matches!(seen, Condition::Locked(_)) && last.2.elapsed() >= REPEAT;
        if (&seen, leads) != (&last.0, last.1) || lasts {
            log_condition(&seen, leads, last.0 != seen || lasts);
            last = (seen, leads, Instant::now());
        }
        // Check the storage of the private keys again after a change of the CA as well as after the timeout.
        drop(timeout(EVERY, subscription.changed()).await);
    }
}

fn log_condition(seen: &Condition, leads: bool, is_news: bool) {
    match seen {
        Condition::Locked(fault) if is_news => {
            tracing::error!("this server cannot issue certificates: {fault}");
        }
        Condition::Unencrypted if leads => tracing::info!(
            "the CA's private keys are stored unencrypted, protected only by file permissions: set \
             connect.ca_seal_key_file on every server to encrypt them"
        ),
        Condition::Encrypted | Condition::Unencrypted | Condition::Locked(_) => {}
    }
}
