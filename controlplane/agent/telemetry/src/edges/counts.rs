//! What is counted about the calls of an edge. Counts of any intervals, proxies and servers can be added up.

use std::collections::BTreeMap;
use std::ops::{AddAssign, Index, SubAssign};

use prost::encoding::{decode_varint, encode_varint};
use serde::{Deserialize, Serialize};
use weft_model::config_entry::canary::BOUNDS_MS;
use weft_policy::observed::TrafficStats;

/// The position of the first latency bucket in [`Counts`].
const BUCKETS: usize = Count::Timeouts as usize + 1;

/// A counter of [`Counts`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Count {
    Requests,
    /// What can fail: requests, or for TCP the attempts to connect.
    Calls,
    Errors,
    ClientErrors,
    ConnectionsOpened,
    BytesSent,
    BytesReceived,
    Retries,
    Timeouts,
}

/// The counters, followed by the latency buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counts([u64; BUCKETS + BOUNDS_MS.len() + 1]);

impl Counts {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn count(&mut self, count: Count, more: u64) {
        self.add_at(count as usize, more);
    }

    /// Counts requests that took up to `bound_ms`.
    pub(super) fn time(&mut self, bound_ms: f64, requests: u64) {
        self.add_at(BUCKETS + BOUNDS_MS.partition_point(|bound| *bound < bound_ms), requests);
    }

    fn add_at(&mut self, position: usize, more: u64) {
        self.0[position] = self.0[position].saturating_add(more);
    }

    /// Removes and returns the share `part` of `whole`, rounded down.
    pub(super) fn take(&mut self, part: u64, whole: u64) -> Self {
        let part = part.min(whole);
        let whole = whole.max(1);
        let share = |count: u64| count / whole * part + (count % whole).saturating_mul(part) / whole;
        let taken = Self(self.0.map(|count| if count == 0 { 0 } else { share(count) }));
        *self -= &taken;
        taken
    }

    /// Appends the counts as varints, which take about 30 bytes instead of 176.
    pub(super) fn pack(&self, bytes: &mut Vec<u8>) {
        self.0.iter().for_each(|count| encode_varint(*count, bytes));
    }

    pub(super) fn unpacked(mut bytes: &[u8]) -> Self {
        Self(std::array::from_fn(|_| decode_varint(&mut bytes).unwrap_or_default()))
    }

    /// The figures of calls that were counted during so many seconds.
    pub(super) fn figures(&self, seconds: u64, connections: Option<u64>) -> TrafficStats {
        TrafficStats {
            requests: self[Count::Requests],
            requests_per_second: ratio(self[Count::Requests], seconds),
            errors: self[Count::Errors],
            // A gRPC stream counts as a request when it begins, and as an error when it ends.
            error_rate: ratio(self[Count::Errors], self[Count::Calls].max(self[Count::Errors])),
            client_errors: self[Count::ClientErrors],
            p50: self.quantile(0.5),
            p95: self.quantile(0.95),
            p99: self.quantile(0.99),
            connections,
            connections_opened: self[Count::ConnectionsOpened],
            bytes_sent: self[Count::BytesSent],
            bytes_received: self[Count::BytesReceived],
            retries: self[Count::Retries],
            timeouts: self[Count::Timeouts],
            subsets: BTreeMap::new(),
            ports: BTreeMap::new(),
        }
    }

    /// The number of requests in each latency bucket.
    pub(super) fn buckets(&self) -> [u64; BOUNDS_MS.len() + 1] {
        std::array::from_fn(|position| self.0[BUCKETS + position])
    }

    /// A quantile of the latency in milliseconds, interpolated within its bucket as Prometheus does.
    fn quantile(&self, share: f64) -> Option<f64> {
        let buckets = self.0[BUCKETS..].iter().map(|count| *count as f64);
        let mut wanted = share * buckets.clone().sum::<f64>();
        let mut lower = 0.0;
        for (position, count) in buckets.enumerate() {
            let upper = BOUNDS_MS.get(position).copied().unwrap_or(lower);
            if count > 0.0 && count >= wanted {
                return Some(((lower + (upper - lower) * wanted / count) * 100.0).round() / 100.0);
            }
            wanted -= count;
            lower = upper;
        }
        None
    }
}

/// `None` if `whole` is 0.
pub(super) fn ratio(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 / whole as f64)
}

impl Index<Count> for Counts {
    type Output = u64;

    fn index(&self, count: Count) -> &u64 {
        &self.0[count as usize]
    }
}

impl AddAssign<&Self> for Counts {
    fn add_assign(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(count, more)| *count = count.saturating_add(more));
    }
}

impl SubAssign<&Self> for Counts {
    fn sub_assign(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(count, less)| *count = count.saturating_sub(less));
    }
}
