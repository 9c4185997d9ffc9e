//! The time and the random values that a change of the CA needs.

use weft_model::Timestamp;

/// The time and the random values that the planning of a CA change takes as arguments, so that the plan is
/// deterministic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanInputs {
    /// The proposer's time.
    pub now: Timestamp,
    /// The serial number of the new root, if the CA change creates one.
    pub root_serial: u64,
    /// The serial number of the new root's cross-signed certificate, if the CA change creates one.
    pub cross_serial: u64,
    /// Eight random characters for the common name of a generated root.
    pub tag: String,
}

impl PlanInputs {
    /// Generates the random values for a change of the CA. Only for the proposer of the change, because applying a
    /// command must be deterministic.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        const ALPHABET: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
        let serial = || rand::random_range(1..=i64::MAX.unsigned_abs());
        let character = |_| char::from(ALPHABET[rand::random_range(0..ALPHABET.len())]);
        Self { now, root_serial: serial(), cross_serial: serial(), tag: (0..8).map(character).collect() }
    }
}
