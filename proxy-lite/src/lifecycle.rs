//! The drain and shutdown state of the proxy. The admin interface sets it, `proxy.rs` applies it to the listeners, and
//! `run.rs` ends the process.

use std::time::Duration;

use tokio::sync::watch;

/// How long a graceful drain of listeners lasts; the default of Envoy's `--drain-time-s`.
pub(crate) const DRAIN_TIME: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lifecycle {
    /// The admin interface answers 503 to `/ready`, so that new clients use another instance of the service.
    pub(crate) is_unhealthy: bool,
    /// Listeners whose clients are asked to disconnect, with `connection: close` or GOAWAY.
    pub(crate) draining: Listeners,
    /// Listeners that accept no more connections.
    pub(crate) closed: Listeners,
    /// The proxy's process shuts down.
    pub(crate) is_ending: bool,
}

/// The listeners that are drained or closed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Listeners {
    #[default]
    None,
    /// Public listeners, which other proxies connect to.
    Inbound,
    All,
}

impl Lifecycle {
    /// Whether new clients should use another instance of the service.
    pub(crate) fn is_leaving(self) -> bool {
        self.is_unhealthy || self.draining != Listeners::None || self.closed != Listeners::None
    }
}

/// Asks the clients of these listeners to disconnect. The listeners stop accepting connections after `time`; `None`: at
/// once.
pub(crate) fn drain(lifecycle: &watch::Sender<Lifecycle>, listeners: Listeners, time: Option<Duration>) {
    lifecycle.send_modify(|now| now.draining = now.draining.max(listeners));
    let Some(time) = time else {
        return lifecycle.send_modify(|now| now.closed = now.closed.max(listeners));
    };
    let lifecycle = lifecycle.clone();
    weft_tasks::spawn(async move {
        tokio::time::sleep(time).await;
        lifecycle.send_modify(|now| now.closed = now.closed.max(listeners));
    });
}

/// Waits until the admin interface has requested the end of the proxy.
pub(crate) async fn ending(mut lifecycle: watch::Receiver<Lifecycle>) {
    if lifecycle.wait_for(|now| now.is_ending).await.is_err() {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clients_have_time_to_leave_before_a_listener_closes() {
        let (lifecycle, mut seen) = watch::channel(Lifecycle::default());
        drain(&lifecycle, Listeners::Inbound, Some(Duration::from_millis(1)));
        let now = *lifecycle.borrow();
        assert_eq!((now.draining, now.closed, now.is_leaving()), (Listeners::Inbound, Listeners::None, true));
        seen.wait_for(|now| now.closed == Listeners::Inbound).await.unwrap();
        drain(&lifecycle, Listeners::All, None);
        assert_eq!(lifecycle.borrow().closed, Listeners::All);
    }
}
