//! The candidate state: the state that a transaction would leave, for dry runs and for checks before a commit.

use weft_model::{Command, Envelope, Reply, RequestId, Timestamp, TxnError, TxnOp};

use crate::apply::{Applied, apply};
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
        let applied = self.after(Command::Txn(ops.to_vec()), at);
        match applied.reply {
            Ok(Reply::Txn(Err(errors))) => Err(errors),
            Ok(_) => Ok(applied.state),
            Err(error) => Err(vec![TxnError { op: 0, what: error.to_string() }]),
        }
    }

    /// Like [`State::with`], as if the primary datacenter had made the transaction and this one had copied it.
    ///
    /// # Errors
    /// The operations that would fail.
    pub fn with_copied(&self, ops: &[TxnOp], at: Timestamp) -> Result<Self, Vec<TxnError>> {
        let mut alone = self.clone();
        let place = alone.federation.place.take();
        let mut after = alone.with(ops, at)?;
        after.federation.place = place;
        Ok(after)
    }

    /// Like [`State::with`], for any command. The candidate may break invariants: it is what their proofs read.
    #[must_use]
    pub fn after(&self, command: Command, at: Timestamp) -> Applied {
        // Without stored answers, apply cannot mistake the command for a retry.
        let base = Self { requests: Requests::default(), ..self.clone() };
        let envelope = Envelope::new(RequestId { origin: 0, sequence: 0 }, 0, at, command);
        apply(&base, self.index + 1, &Envelope { proven_on: Some(self.index), ..envelope })
    }
}
