//! Collects the panics on this thread: servers that aborted, and unexpected panics.

use std::cell::RefCell;
use std::panic::{self, PanicHookInfo};
use std::sync::Once;

use weft_raft::SimulatedAbort;

thread_local! {
    static PANICS: RefCell<Option<Vec<CollectedPanic>>> = const { RefCell::new(None) };
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum CollectedPanic {
    /// A simulated server aborted, for this reason.
    Aborted(String),
    /// An unexpected panic.
    Unexpected(String),
}

/// Starts to collect the panics on this thread instead of printing them.
pub(crate) fn collect() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let entry = describe_panic(info);
            let collected = PANICS.try_with(|panics| match panics.borrow_mut().as_mut() {
                Some(panics) => {
                    panics.push(entry);
                    true
                }
                None => false,
            });
            if !collected.unwrap_or(false) {
                usual(info);
            }
        }));
    });
    PANICS.set(Some(Vec::new()));
}

/// The aborts and panics on this thread since the last call that no injected fault explains.
pub(crate) fn take_unexpected() -> Vec<String> {
    // Injected disk faults have "simulated:" in their message. The other messages are consequences of them.
    const EXPECTED: [&str; 3] = ["simulated:", "the log is closed", "the core task has panicked"];

    let panics = PANICS.with_borrow_mut(|panics| panics.as_mut().map(std::mem::take).unwrap_or_default());
    let unexpected = panics.into_iter().filter_map(|panic| match panic {
        CollectedPanic::Aborted(why) if EXPECTED.iter().any(|text| why.contains(text)) => None,
        CollectedPanic::Aborted(why) => Some(format!("a server aborted: {why}")),
        CollectedPanic::Unexpected(what) => Some(format!("a panic: {what}")),
    });
    unexpected.collect()
}

/// Stops collecting panics, so that they are printed again.
pub(crate) fn stop() {
    PANICS.set(None);
}

fn describe_panic(info: &PanicHookInfo<'_>) -> CollectedPanic {
    if let Some(SimulatedAbort(why)) = info.payload().downcast_ref::<SimulatedAbort>() {
        return CollectedPanic::Aborted(why.clone());
    }
    let what = info.payload_as_str().unwrap_or("something unknown");
    let location = info.location().map(ToString::to_string).unwrap_or_default();
    CollectedPanic::Unexpected(format!("{what} at {location}"))
}
