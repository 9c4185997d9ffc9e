//! Checks that all servers have computed the same state.
//!
//! ```text
//! leader proposes Mark ─> every server hashes its state at that entry, in the background
//! leader proposes Verify with its hash ─> every server compares
//! ```
//!
//! A server whose state differs has a fault that the log cannot repair. It writes a marker file and aborts. With
//! this file it does not start again.

use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use tokio::sync::watch;
use weft_state::State;

use crate::blocking::blocking;
use crate::disk::{Files, write_file};
use crate::fatal::abort_process;

/// The name of the file that keeps a server with a different state from starting.
pub(crate) const DIVERGED: &str = "diverged";

/// The version of the state's encoding, from which its hash is computed. It must be raised whenever the encoding of a
/// table's rows changes, so that servers of different versions do not compare their hashes during an upgrade. It
/// replaces the first byte of the hash; the bytes after it identify the set of tables.
const LAYOUT: u8 = 5;

/// The length of the part of a state hash that identifies the encoding and the tables.
const HEAD: usize = 4;

pub(crate) type Hash = [u8; 32];

/// A log index, and the hash of the state at this index once it has been computed.
type Taken = (u64, watch::Receiver<Option<Hash>>);

/// The last hash that this server has computed of its state.
pub(crate) struct Hashes {
    /// The directory for the file [`DIVERGED`]; `None` after this server has ended, so that the next one can
    /// open the data directory.
    metadata: Mutex<Option<Arc<dyn Files>>>,
    taken: Mutex<Option<Taken>>,
}

impl Hashes {
    pub(crate) fn new(metadata: Arc<dyn Files>) -> Arc<Self> {
        Arc::new(Self { metadata: Mutex::new(Some(metadata)), taken: Mutex::new(None) })
    }

    /// Releases the data directory when the server ends. No state hash is saved after this.
    pub(crate) fn release(&self) {
        self.metadata.lock().take();
    }

    /// Hashes a state in the background. Does nothing while another state is being hashed, because large
    /// states must not be kept for long.
    pub(crate) fn take(&self, index: u64, state: &Arc<State>) {
        let mut taken = self.taken.lock();
        if taken.as_ref().is_some_and(|(_, hash)| hash.borrow().is_none() && hash.has_changed().is_ok()) {
            return;
        }
        let (done, hash) = watch::channel(None);
        *taken = Some((index, hash));
        let state = Arc::clone(state);
        weft_tasks::spawn(async move {
            let hash = blocking(move || Ok(laid_out(state.hash()))).await;
            if let Ok(hash) = hash {
                done.send_replace(Some(hash));
            }
        });
    }

    /// Compares the hash of this server's state with another server's hash at a log index. Does nothing if this server
    /// has no hash at this index.
    pub(crate) fn compare(self: &Arc<Self>, index: u64, theirs: Hash) {
        let hashes = Arc::clone(self);
        weft_tasks::spawn(async move {
            let Some(ours) = hashes.at(index).await else { return };
            if ours != theirs && ours[..HEAD] == theirs[..HEAD] {
                hashes.diverged(index, &ours, &theirs).await;
            }
        });
    }

    /// The state's hash at a log index; `None` if the last hash was taken at another index.
    pub(crate) async fn at(&self, index: u64) -> Option<Hash> {
        let mut taken = match &*self.taken.lock() {
            Some((at, hash)) if *at == index => hash.clone(),
            Some(_) | None => return None,
        };
        *taken.wait_for(Option::is_some).await.ok()?
    }

    async fn diverged(&self, index: u64, ours: &Hash, theirs: &Hash) {
        let ours = hex(ours);
        let theirs = hex(theirs);
        let what = format!("at log index {index} this server's state has the hash {ours}, the leader's has {theirs}");
        let Some(metadata) = self.metadata.lock().clone() else { return };
        let text = format!("{what}\n");
        if let Err(error) = blocking(move || write_file(&*metadata, DIVERGED, text.as_bytes())).await {
            tracing::error!(%error, "cannot write the note that the state differs");
        }
        abort_process("continue with a state that differs from the leader's", &what);
    }
}

fn laid_out(mut hash: Hash) -> Hash {
    // The start of an empty state's hash identifies the set of tables.
    static TABLES: LazyLock<Hash> = LazyLock::new(|| State::default().hash());
    hash[0] = LAYOUT;
    hash[1..HEAD].copy_from_slice(&TABLES[1..HEAD]);
    hash
}

fn hex(hash: &Hash) -> String {
    hash.iter().map(|byte| format!("{byte:02x}")).collect()
}
