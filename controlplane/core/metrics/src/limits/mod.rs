//! How much of each limit is in use.
//!
//! ```text
//! tables and semaphores of the process ─watch─┬─> Usage ─> gauges, alerts, `weft status`
//! the replicated state ───────────────────────┘
//! ```
//!
//! Usage is measured when somebody asks, so the code that enforces a limit does no further work. Like its open files, the
//! watched values belong to the whole process.

pub mod reports;
mod table;

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

pub use table::{Effect, Limit, Row};

use crate::Gauge;

/// The percentage from which a limit is nearly reached.
const NEAR_PERCENT: u64 = 80;

static WATCHED: Mutex<Vec<Weak<dyn Measure>>> = Mutex::new(Vec::new());

/// One measurement of a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Usage {
    pub limit: Limit,
    pub used: usize,
    /// 0 or `usize::MAX` if the limit is turned off.
    pub max: usize,
    /// The name of the measured object, if each of many has the limit.
    pub object: String,
}

/// A value that enforces limits.
pub trait Measure: Send + Sync {
    fn measure(&self) -> Vec<Usage>;
}

/// The same for a table behind a lock, which first drops its expired rows.
pub trait MeasureTable: Send {
    fn measure(&mut self) -> Vec<Usage>;
}

impl<T: MeasureTable> Measure for Mutex<T> {
    fn measure(&self) -> Vec<Usage> {
        self.lock().measure()
    }
}

/// A semaphore whose permits are the usage of a limit.
struct Permits {
    limit: Limit,
    max: usize,
    semaphore: Weak<Semaphore>,
}

static SEMAPHORES: Mutex<Vec<Permits>> = Mutex::new(Vec::new());

impl Limit {
    #[must_use]
    pub const fn usage(self, used: usize, max: usize) -> Usage {
        Usage { limit: self, used, max, object: String::new() }
    }

    /// Creates a semaphore that is measured until it is dropped.
    #[must_use]
    pub fn semaphore(self, max: usize) -> Arc<Semaphore> {
        let semaphore = Arc::new(Semaphore::new(max));
        let mut all = SEMAPHORES.lock();
        all.retain(|permits| permits.semaphore.strong_count() > 0);
        all.push(Permits { limit: self, max, semaphore: Arc::downgrade(&semaphore) });
        semaphore
    }
}

impl Usage {
    #[must_use]
    pub fn of(self, object: impl ToString) -> Self {
        Self { object: object.to_string(), ..self }
    }

    #[must_use]
    pub fn percent(&self) -> u64 {
        (self.used as u64).saturating_mul(100) / self.max.max(1) as u64
    }

    #[must_use]
    pub fn is_near(&self) -> bool {
        self.percent() >= NEAR_PERCENT
    }

    /// The object is no label, so that the number of series is fixed.
    #[must_use]
    pub fn gauges(&self) -> [Gauge; 2] {
        let row = self.limit.row();
        let labels = vec![("limit", row.name.to_owned()), ("effect", row.effect.name().to_owned())];
        [Gauge::count("limit.used", labels.clone(), self.used), Gauge::count("limit.max", labels, self.max)]
    }
}

/// Shares a value, which is measured until it is dropped.
pub fn watched<T: Measure + 'static>(value: T) -> Arc<T> {
    let value = Arc::new(value);
    let weak: Weak<T> = Arc::downgrade(&value);
    let mut all = WATCHED.lock();
    // Thousands of connections are watched, so the list is not searched for each new one.
    if all.len() == all.capacity() {
        all.retain(|known| known.strong_count() > 0);
        let alive = all.len();
        all.reserve(alive);
    }
    all.push(weak);
    value
}

/// The usage of the limits of this process.
#[must_use]
pub fn of_process() -> Vec<Usage> {
    let values: Vec<_> = WATCHED.lock().iter().filter_map(Weak::upgrade).collect();
    let mut all: Vec<_> = values.iter().flat_map(|value| value.measure()).collect();

    for Permits { limit, max, semaphore } in SEMAPHORES.lock().iter() {
        if let Some(semaphore) = semaphore.upgrade() {
            all.push(limit.usage(max.saturating_sub(semaphore.available_permits()), *max));
        }
    }
    all.extend(open_files());
    fullest(all)
}

/// Keeps the fullest measurement of each limit that is turned on.
#[must_use]
pub fn fullest(mut all: Vec<Usage>) -> Vec<Usage> {
    all.retain(|usage| (1..usize::MAX).contains(&usage.max));
    all.sort_by_key(|usage| (usage.limit, std::cmp::Reverse((usage.percent(), usage.used))));
    all.dedup_by_key(|usage| usage.limit);
    all
}

fn open_files() -> Option<Usage> {
    const FILES: &str = "/proc/self/fd";
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    let max = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?.split_whitespace().next()?;

    // From Linux 6.2 on, the size of the directory is the number of its entries.
    let open = match std::fs::metadata(FILES).ok()?.len() {
        0 => std::fs::read_dir(FILES).ok()?.count(),
        size => usize::try_from(size).ok()?,
    };
    Some(Limit::OpenFiles.usage(open, max.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_owner_counts_while_it_exists() {
        let usage = || of_process().into_iter().find(|usage| usage.limit == Limit::Taps).unwrap();
        let large = Limit::Taps.semaphore(100);
        let small = Limit::Taps.semaphore(5);
        large.forget_permits(79);
        small.forget_permits(4);
        assert_eq!((usage().used, usage().is_near()), (4, true));

        drop(small);
        assert_eq!((usage().used, usage().is_near()), (79, false));
    }

    #[test]
    fn the_alerts_have_the_same_threshold() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../deploy/grafana/queries.toml");
        let queries = std::fs::read_to_string(path).unwrap();
        assert!(queries.contains(&format!("when = \"<limit_percent> >= {NEAR_PERCENT}\"")));
    }
}
