//! Waiting for a condition, with a deadline.

use std::time::{Duration, Instant};

/// The promised time for a change to take effect on traffic.
pub const SECOND: Duration = Duration::from_secs(1);

/// The pause between two probes is a twentieth of the time waited so far, within these bounds. Tests that wait for
/// seconds would otherwise take the processor from the processes that they wait for.
const PAUSE_MIN: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A test fails only after this time, or after the promised time if that is longer. Shorter delays can have their cause
/// in other load of the machine; they are printed. With `WEFT_DEADLINES`, on an idle machine, each delay fails.
const FAIL_AFTER: Duration = Duration::from_secs(60);

/// Repeats `probe` until it returns `Ok`, and returns the value and the time that this took. Prints a message if that
/// was longer than `within`. After a timeout, panics with the last error.
pub async fn until_ok<T>(what: &str, within: Duration, probe: impl AsyncFnMut() -> Result<T, String>) -> (T, Duration) {
    let start = Instant::now();
    let result = try_until(within.max(FAIL_AFTER), probe).await;
    let value = result.unwrap_or_else(|error| panic!("not within {within:?}: {what}; last error: {error}"));

    let took = start.elapsed();
    if took > within {
        let late = format!("took {took:?}, expected at most {within:?}: {what}");
        assert!(std::env::var_os("WEFT_DEADLINES").is_none(), "{late}");
        eprintln!("{late}");
    }
    (value, took)
}

/// Repeats `probe` until it returns `Ok`, for programs that report a timeout instead of panicking.
///
/// # Errors
/// The first error of `probe` after `limit`.
pub async fn try_until<T, E>(limit: Duration, mut probe: impl AsyncFnMut() -> Result<T, E>) -> Result<T, E> {
    let start = Instant::now();
    loop {
        match probe().await {
            Err(_) if start.elapsed() < limit => {}
            result => return result,
        }
        tokio::time::sleep((start.elapsed() / 20).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Repeats `probe` until it returns true, and returns the time that this took.
pub async fn until(what: &str, within: Duration, mut probe: impl AsyncFnMut() -> bool) -> Duration {
    let probe = async || if probe().await { Ok(()) } else { Err("no".to_owned()) };
    until_ok(what, within, probe).await.1
}

/// Prints the times from writes until they took effect on traffic.
pub fn print_times(what: &str, mut times: Vec<Duration>) {
    times.sort();
    let median = times[times.len() / 2];
    let longest = times[times.len() - 1];
    eprintln!("time from a write to its effect, {what}: median {median:?}, max {longest:?}");
}
