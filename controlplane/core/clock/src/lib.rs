//! The system clock. Only code that proposes Raft commands, issues certificates or reports times reads it: applying a
//! command must not depend on the local time.

use std::time::{SystemTime, UNIX_EPOCH};

use weft_model::Timestamp;

/// The system clock's current time. A clock before 1970 counts as 1970.
#[must_use]
pub fn now() -> Timestamp {
    Timestamp::default().plus(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}
