//! The budget for what peers may send before the proxy reads it: the receive buffers of sockets, and the windows of HTTP/2
//! streams. Both grow to megabytes for a fast transfer, and fill up once its receiver pauses.
//!
//! Received bytes cannot be taken back, so a buffer or window counts with all its growth, even while it is empty.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use weft_metrics::limits::{Limit, Measure, Usage, watched};

/// Once half of the budget is in use, a claim gets this fraction of the rest, so that many more find room.
const SHARES: usize = 32;

/// The memory limit is that of the process, and so is the budget.
static BUDGET: OnceLock<Arc<Budget>> = OnceLock::new();

struct Budget {
    max: usize,
    used: AtomicUsize,
}

/// The bytes by which one buffer or window has grown. They count until this value is dropped.
#[derive(Default)]
pub(crate) struct Claim(usize);

/// Sets the budget of this process, in bytes. Without a call, there is no limit.
pub(crate) fn set(max: usize) {
    BUDGET.get_or_init(|| watched(Budget { max, used: AtomicUsize::new(0) }));
}

impl Claim {
    pub(crate) const fn new() -> Self {
        Self(0)
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.0
    }

    /// The size that this claim may have now; `None` without a budget.
    pub(crate) fn allowance(&self) -> Option<usize> {
        let budget = BUDGET.get()?;
        let of_others = budget.used.load(Ordering::Relaxed).saturating_sub(self.0);
        let of_first_half = (budget.max / 2).saturating_sub(of_others);
        Some(of_first_half.max(budget.max.saturating_sub(of_others) / SHARES))
    }

    pub(crate) fn resize(&mut self, bytes: usize) {
        if bytes != self.0
            && let Some(budget) = BUDGET.get()
        {
            budget.used.fetch_add(bytes, Ordering::Relaxed);
            budget.used.fetch_sub(self.0, Ordering::Relaxed);
            self.0 = bytes;
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl Measure for Budget {
    fn measure(&self) -> Vec<Usage> {
        vec![Limit::SocketMemory.usage(self.used.load(Ordering::Relaxed), self.max)]
    }
}
