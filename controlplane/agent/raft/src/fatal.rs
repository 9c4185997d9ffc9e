//! Aborts the process when continuing could lose acknowledged data.
//!
//! After a failed write or sync the contents of the disk are unknown: the kernel may have dropped
//! the pages and will report success next time. Only a restart, which reads back what is on the
//! disk, is safe. The process aborts instead of exiting, because exit would run destructors that
//! wait for the same broken disk. A lack of space is no such failure: see [`crate::space`].

use std::fmt::Display;

use crate::simulation::{self, SimulatedAbort};

/// Logs "cannot `doing`: `error`" and aborts the process.
pub(crate) fn abort_process(doing: &str, error: &dyn Display) -> ! {
    if simulation::active() {
        // The panic ends only this simulated server, not the whole process.
        std::panic::panic_any(SimulatedAbort(format!("cannot {doing}: {error}")));
    }
    tracing::error!(%error, "fatal: cannot {doing}; this server stops");
    // The error is printed as well as logged, because the log subscriber may be missing, filtered or buffered.
    eprintln!("weft: fatal: cannot {doing}: {error}; this server stops");
    std::process::abort()
}
