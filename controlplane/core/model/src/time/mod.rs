//! Timestamps and durations.

mod go_duration;
mod timeout;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::fmt::temporal::DateTimePrinter;
use serde::{Deserialize, Serialize};

pub use go_duration::{DurationError, GoDuration};
pub use timeout::Timeout;

/// Nanoseconds since the Unix epoch.
///
/// Apply uses only timestamps that the proposer has put into the command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Timestamp(pub i64);

/// A time before 1970 counts as 1970.
impl From<SystemTime> for Timestamp {
    fn from(time: SystemTime) -> Self {
        Self::default().plus(time.duration_since(UNIX_EPOCH).unwrap_or_default())
    }
}

impl Timestamp {
    /// The time `duration` later, saturating.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)))
    }

    /// The time `duration` earlier, saturating.
    #[must_use]
    pub fn minus(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)))
    }

    /// The time since `earlier`, zero when `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Whole seconds since the epoch.
    #[must_use]
    pub fn seconds(self) -> i64 {
        self.0.div_euclid(1_000_000_000)
    }
}

/// Go's zero time, which stands for no time.
pub const NEVER: &str = "0001-01-01T00:00:00Z";

/// Formats a time as the API does: RFC 3339, in UTC.
#[must_use]
pub fn rfc3339(time: Timestamp) -> String {
    let mut text = String::new();
    match jiff::Timestamp::from_nanosecond(i128::from(time.0)) {
        // Writing into a String does not fail.
        Ok(time) => {
            let _ = DateTimePrinter::new().print_timestamp(&time, &mut text);
        }
        Err(_) => text.push_str(NEVER),
    }
    text
}
