//! The hash of the replicated state. Servers that have applied the same log entries have equal hashes.

use digest_io::IoWrapper;
use sha2::{Digest, Sha256};
use weft_codec::msgpack;
use weft_model::mutant::{self, Mutant};

use crate::requests::Requests;
use crate::state::State;

impl State {
    /// SHA-256 over the encoded tables of the replicated state.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        let requests = match mutant::active(Mutant::SnapshotWithoutRequestIds) {
            // Mutant M11, a deliberate bug for tests, omits the answered requests from snapshots. The hash then ignores
            // them too, so that a test can detect M11 only by a request that is applied twice.
            true => Requests::default(),
            // Leave error messages out of the hash, because they may differ between versions of weft.
            false => self.requests.without_messages(),
        };
        let state = Self { requests, ..self.clone() };
        let mut hasher = IoWrapper(Sha256::new());
        // Serializing plain data into a hash cannot fail.
        msgpack::write(&mut hasher, &state).expect("a state is plain data");
        hasher.0.finalize().into()
    }
}
