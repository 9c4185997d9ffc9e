//! The candidate state: the state that a transaction would leave, for dry runs and for checks before a commit.

use weft_model::{Command, Envelope, Reply, RequestId, Timestamp, TxnError, TxnOp};

use crate::apply::apply;
use crate::requests::Requests;
use crate::state::State;

impl State {
    /// The state after a transaction at the next log index and at the time `at`. Nothing is proposed.
    ///
    /// The real log entry at that index will differ. So a cache that is valid by index, such as the one of the mesh,
    /// must not be shared between a candidate and real states.
    ///
    /// # Errors
    /// The operations that would fail.
    pub fn with(&self, ops: &[TxnOp], at: Timestamp) -> Result<Self, Vec<TxnError>> {
        // Without stored answers, apply cannot mistake the transaction for a retry.
        let base = Self { requests: Requests::default(), ..self.clone() };
        let envelope = Envelope::new(RequestId { origin: 0, sequence: 0 }, 0, at, Command::Txn(ops.to_vec()));
        let applied = apply(&base, self.index + 1, &envelope);
        match applied.reply {
            Ok(Reply::Txn(Err(errors))) => Err(errors),
            Ok(_) => Ok(applied.state),
            Err(error) => Err(vec![TxnError { op: 0, what: error.to_string() }]),
        }
    }
}
