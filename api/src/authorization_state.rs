//! Records what ACL checks a request has gone through.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Whether a request's permissions were checked, and whether ACLs removed elements from its response.
#[derive(Debug, Default)]
pub(crate) struct AuthorizationState {
    checked: AtomicBool,
    filtered: AtomicBool,
}

impl AuthorizationState {
    /// Forgets that ACLs removed elements in the previous evaluation of a blocking query.
    pub(crate) fn reset(&self) {
        self.filtered.store(false, Relaxed);
    }

    /// Records that the handler has checked an ACL permission.
    pub(crate) fn mark_checked(&self) {
        self.checked.store(true, Relaxed);
    }

    /// Records that ACLs removed an element from the response.
    pub(crate) fn mark_filtered(&self) {
        self.filtered.store(true, Relaxed);
    }

    /// Marks the request as checked when its response comes from the response cache, which stored it for the same
    /// permissions. `filtered` tells whether ACLs removed elements from this response.
    pub(crate) fn restore(&self, filtered: bool) {
        self.checked.store(true, Relaxed);
        self.filtered.store(filtered, Relaxed);
    }

    pub(crate) fn is_checked(&self) -> bool {
        self.checked.load(Relaxed)
    }

    pub(crate) fn is_filtered(&self) -> bool {
        self.filtered.load(Relaxed)
    }
}
