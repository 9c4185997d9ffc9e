//! Keeps the receive buffers of all TCP sockets within a budget.
//!
//! The kernel grows the buffer of a fast connection to megabytes, fills it once the proxy stops reading, and charges it to
//! the proxy's control group. Queued bytes cannot be taken back, so a buffer counts with its size, even while it is empty.
//!
//! Setting a size turns the kernel's tuning off for good. That is only done once half of the budget is in use.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use socket2::SockRef;
use weft_metrics::limits::{Limit, Measure, Usage, watched};

/// The size with which the kernel begins. Each socket may have it, and only the growth beyond it counts.
pub(super) const INITIAL_SIZE: usize = 128 << 10;

/// A buffer only grows while it is read, so its size is checked after this number of bytes.
const CHECK_EVERY: usize = 128 << 10;

/// A buffer with a fixed size gets this fraction of the unused budget, so that many more find room.
const SHARES: usize = 32;

/// The memory limit is that of the process, and so is the budget.
static BUDGET: OnceLock<Arc<Budget>> = OnceLock::new();

struct Budget {
    max: usize,
    used: AtomicUsize,
}

/// One socket's part of the budget.
#[derive(Default)]
pub(super) struct ReceiveBuffer {
    /// The number of bytes that were read since the last check.
    unchecked: usize,
    growth: usize,
    /// The growth that was asked for, if the size is fixed. `net.core.rmem_max` may have allowed less.
    fixed: Option<usize>,
}

/// Sets the budget of this process, in bytes. Without a call, buffers are not limited.
pub(crate) fn limit_receive_buffers(max: usize) {
    BUDGET.get_or_init(|| watched(Budget { max, used: AtomicUsize::new(0) }));
}

impl ReceiveBuffer {
    /// Counts the bytes of a read, and returns whether a check is due.
    pub(super) const fn note_read(&mut self, bytes: usize) -> bool {
        self.unchecked = self.unchecked.saturating_add(bytes);
        self.unchecked >= CHECK_EVERY
    }

    /// Whether the budget has no room for a buffer of twice the initial size.
    pub(super) fn is_small(&self) -> bool {
        self.fixed.is_some_and(|growth| growth < INITIAL_SIZE)
    }

    /// Counts the present size of the buffer, and fixes it if the budget runs low.
    pub(super) fn check(&mut self, socket: &SockRef<'_>) {
        self.unchecked = 0;
        let Some(budget) = BUDGET.get() else { return };
        let of_others = budget.used.load(Ordering::Relaxed).saturating_sub(self.growth);
        let share = budget.max.saturating_sub(of_others) / SHARES;

        let wanted = match self.fixed {
            // Others have ended, so that this one can grow again.
            Some(fixed) if share > 2 * fixed + INITIAL_SIZE => share,
            Some(_) => return,
            None => {
                let growth = growth_of(socket);
                if growth <= self.growth || of_others + growth <= budget.max / 2 {
                    return self.count(budget, growth);
                }
                // The peer may already be sending what the former size has allowed.
                share.max(self.growth)
            }
        };

        // The kernel doubles the value. If a sandbox refuses it, the real size still counts.
        let _ = socket.set_recv_buffer_size((INITIAL_SIZE + wanted) / 2);
        self.fixed = Some(wanted);
        self.count(budget, growth_of(socket));
    }

    fn count(&mut self, budget: &Budget, growth: usize) {
        if growth != self.growth {
            budget.used.fetch_add(growth, Ordering::Relaxed);
            budget.used.fetch_sub(self.growth, Ordering::Relaxed);
            self.growth = growth;
        }
    }
}

fn growth_of(socket: &SockRef<'_>) -> usize {
    socket.recv_buffer_size().unwrap_or_default().saturating_sub(INITIAL_SIZE)
}

impl Drop for ReceiveBuffer {
    fn drop(&mut self) {
        if let Some(budget) = BUDGET.get() {
            self.count(budget, 0);
        }
    }
}

impl Measure for Budget {
    fn measure(&self) -> Vec<Usage> {
        vec![Limit::SocketMemory.usage(self.used.load(Ordering::Relaxed), self.max)]
    }
}
