//! Failpoints: named places in the code where a test can abort the process.
//!
//! With the feature `mutants`, `WEFT_FAILPOINT=log.append.synced:3` aborts the process when it reaches the failpoint
//! `log.append.synced` for the third time. Without the feature, [`hit`] does nothing.

/// Marks a failpoint.
#[cfg(not(feature = "mutants"))]
#[inline]
pub const fn hit(_: &'static str) {}

/// Marks a failpoint. Aborts the process if `WEFT_FAILPOINT` names this failpoint and the number of this hit.
#[cfg(feature = "mutants")]
#[allow(clippy::disallowed_methods)]
pub fn hit(name: &'static str) {
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicU64, Ordering};

    static WANTED: OnceLock<Option<(String, u64)>> = OnceLock::new();
    static HITS: AtomicU64 = AtomicU64::new(0);

    let wanted = WANTED.get_or_init(|| std::env::var("WEFT_FAILPOINT").ok().map(|text| parse(&text)));
    let Some((place, nth)) = wanted else { return };
    if place == name && HITS.fetch_add(1, Ordering::Relaxed) + 1 == *nth {
        eprintln!("weft: failpoint {name} hit {nth} times: abort");
        std::process::abort();
    }
}

/// Parses the value of `WEFT_FAILPOINT`: `name:nth`, or `name` to abort the process at the first hit.
#[cfg(feature = "mutants")]
fn parse(text: &str) -> (String, u64) {
    match text.rsplit_once(':').and_then(|(name, nth)| Some((name, nth.parse().ok()?))) {
        Some((name, nth)) => (name.to_owned(), nth),
        None => (text.to_owned(), 1),
    }
}
