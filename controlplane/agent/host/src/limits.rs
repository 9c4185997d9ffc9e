//! The usage of limits as agents report it, and the maximums that federation enforces and the API measures.

use std::time::Instant;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weft_calls::Call;
use weft_metrics::limits::{Effect, Usage};

/// The largest number of services whose instances one datacenter copies from another one.
pub const COPIED_SERVICES_MAX: usize = 10_000;
/// The size limit of one update of a replication stream, which waits in memory. The first update has all rows.
pub const UPDATE_BYTES_MAX: usize = 256 << 20;

/// The size limit of all rows of one peer.
pub const PEER_BYTES_MAX: usize = 64 << 20;
/// The size limit of the routes of all services that a peer exports, which travel in one frame with its roots.
pub const PEER_ROUTES_BYTES_MAX: usize = 2 << 20;
/// The largest number of root certificates of a peer.
pub const PEER_ROOTS_MAX: usize = 64;

/// Asks a server for its own limits, which have no node, and for those that were reported to it.
pub const LIMITS: Call<(), Vec<LimitRow>> = Call::new("limits");

/// The usage of a limit with its description, so that a reader of another version needs no table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "LimitUsage"))]
#[serde(rename_all = "PascalCase", default)]
pub struct LimitRow {
    /// The name of the limit.
    pub name: String,
    /// Empty for a limit of the replicated state.
    pub node: String,
    /// The object whose usage is shown, if the limit applies to each.
    pub object: String,
    /// The amount in use.
    pub used: usize,
    /// The limit.
    pub max: usize,
    /// The usage in percent.
    pub percent: u64,
    /// Whether the usage is high enough for a warning.
    pub near: bool,
    /// Whether the limit is reached, and makes writes, connections or calls fail.
    pub refusing: bool,
    /// What the limit counts.
    pub counts: String,
    /// What happens when it is reached.
    pub when_full: String,
}

impl From<Usage> for LimitRow {
    fn from(usage: Usage) -> Self {
        let row = usage.limit.row();
        Self {
            name: row.name.to_owned(),
            node: String::new(),
            used: usage.used,
            max: usage.max,
            percent: usage.percent(),
            near: usage.is_near(),
            refusing: row.effect == Effect::Refusal && usage.used >= usage.max,
            counts: row.counts.to_owned(),
            when_full: row.when_full.to_owned(),
            object: usage.object,
        }
    }
}

/// The last measurement, and when the next one is due. Measuring reads the whole state, so it gets a hundredth of a core.
#[derive(Default)]
pub struct UsageCache(Mutex<Option<(Vec<Usage>, Instant)>>);

impl UsageCache {
    /// Blocks while it measures.
    pub fn get_or_measure(&self, measure: impl FnOnce() -> Vec<Usage>) -> Vec<Usage> {
        let mut last = self.0.lock();
        let begun = Instant::now();
        if let Some((usage, due)) = &*last
            && begun < *due
        {
            return usage.clone();
        }

        let usage = measure();
        *last = Some((usage.clone(), begun + begun.elapsed() * 100));
        usage
    }
}
