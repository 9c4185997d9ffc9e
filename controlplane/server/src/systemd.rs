//! Notifies systemd of the agent's status, for units with `Type=notify`. Without `NOTIFY_SOCKET` this has no effect.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use sd_notify::NotifyState;
use tokio::time::{MissedTickBehavior, interval};

/// Whether `READY=1` was sent. Until then reloads are not reported, because `READY=1` after a reload would end the
/// start.
static STARTED: AtomicBool = AtomicBool::new(false);

/// Reports the agent as ready once it has `joined`, and then sends watchdog pings at half the interval of
/// `WatchdogSec`. Runs forever.
pub(crate) async fn run(joined: impl Future<Output = ()>) {
    joined.await;
    STARTED.store(true, Ordering::SeqCst);
    notify(&[NotifyState::Ready]);
    let Some(every) = sd_notify::watchdog_enabled().filter(|every| !every.is_zero()) else {
        return std::future::pending().await;
    };
    let mut ticks = interval(every / 2);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        notify(&[NotifyState::Watchdog]);
    }
}

/// Reports the start of a reload; [`reloaded`] reports its end.
pub(crate) fn reloading() {
    if STARTED.load(Ordering::SeqCst) {
        // With the start time of the reload, systemd can tell which `READY=1` ends this reload.
        let now = NotifyState::monotonic_usec_now().ok();
        notify(&[NotifyState::Reloading].into_iter().chain(now).collect::<Vec<_>>());
    }
}

pub(crate) fn reloaded() {
    if STARTED.load(Ordering::SeqCst) {
        notify(&[NotifyState::Ready]);
    }
}

/// Reports that the agent is shutting down.
pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping]);
}

/// Whether the agent stops because its machine is powered off, rather than for a restart or a reboot. `weft.service`
/// then creates this file.
pub(crate) fn is_powering_off() -> bool {
    Path::new("/run/weft-powering-off").exists()
}

fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "cannot notify systemd (NOTIFY_SOCKET)");
    }
}
