//! Keeps the receive buffer of a TCP socket within the budget. The kernel charges it to the proxy's control group.
//!
//! Setting a size turns the kernel's tuning off for good, so that is only done to a buffer that outgrows its allowance.

use socket2::SockRef;

use crate::receive_budget::Claim;

/// The size with which the kernel begins. Each socket may have it, and only the growth beyond it counts.
pub(super) const INITIAL_SIZE: usize = 128 << 10;

/// A buffer only grows while it is read, so its size is checked after this number of bytes.
const CHECK_EVERY: usize = 128 << 10;

#[derive(Default)]
pub(super) struct ReceiveBuffer {
    /// The number of bytes that were read since the last check.
    unchecked: usize,
    claim: Claim,
    /// The growth that was asked for, if the size is fixed. `net.core.rmem_max` may have allowed less.
    fixed: Option<usize>,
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
        let Some(allowance) = self.claim.allowance() else { return };

        let wanted = match self.fixed {
            Some(fixed) => {
                // Once others have ended, the buffer doubles again, unless the kernel has refused its last size.
                let doubled = 2 * fixed + INITIAL_SIZE;
                if doubled > allowance || self.claim.bytes() < fixed / 2 {
                    return;
                }
                doubled
            }
            None => {
                // The peer may already be sending what the former size has allowed.
                let most = allowance.max(self.claim.bytes());
                let growth = growth_of(socket);
                if growth <= most {
                    return self.claim.resize(growth);
                }
                most
            }
        };

        // The kernel doubles the value. If a sandbox refuses it, the real size still counts.
        let _ = socket.set_recv_buffer_size((INITIAL_SIZE + wanted) / 2);
        self.fixed = Some(wanted);
        self.claim.resize(growth_of(socket));
    }
}

fn growth_of(socket: &SockRef<'_>) -> usize {
    socket.recv_buffer_size().unwrap_or_default().saturating_sub(INITIAL_SIZE)
}
