//! Passes the advice for an Envoy from the receiver of reports to that Envoy's xDS streams on this server.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use weft_mesh::ProxyId;

/// How long advice applies. An advisor repeats it every three seconds.
pub const ADVICE_TTL: Duration = Duration::from_secs(10);

/// The endpoints that get calls only as a last resort, by the name of their cluster. `None` stands for all endpoints.
pub type DegradedEndpoints = BTreeMap<String, BTreeSet<Option<SocketAddr>>>;

/// The advice for each Envoy that has a stream on this server. Cheap to clone.
#[derive(Clone, Default)]
pub struct AdviceTable(Arc<Mutex<HashMap<ProxyId, Subscribers>>>);

struct Subscribers {
    sender: watch::Sender<Advice>,
    streams: usize,
}

struct Advice {
    degraded: DegradedEndpoints,
    expires_at: Instant,
}

/// The advice for one stream. The proxy's row of the table ends with its last subscription.
pub struct AdviceSubscription {
    table: AdviceTable,
    proxy: ProxyId,
    receiver: watch::Receiver<Advice>,
}

impl AdviceTable {
    /// Replaces the advice for a proxy, if it has a stream here.
    pub fn set(&self, proxy: &ProxyId, degraded: DegradedEndpoints) {
        if let Some(subscribers) = self.0.lock().get(proxy) {
            subscribers.sender.send_replace(Advice { degraded, expires_at: Instant::now() + ADVICE_TTL });
        }
    }

    #[must_use]
    pub fn subscribe(&self, proxy: &ProxyId) -> AdviceSubscription {
        let mut table = self.0.lock();
        let subscribers = table.entry(proxy.clone()).or_insert_with(|| {
            let advice = Advice { degraded: DegradedEndpoints::new(), expires_at: Instant::now() };
            Subscribers { sender: watch::Sender::new(advice), streams: 0 }
        });

        subscribers.streams += 1;
        AdviceSubscription { table: self.clone(), proxy: proxy.clone(), receiver: subscribers.sender.subscribe() }
    }
}

impl AdviceSubscription {
    /// Empty if the advice has expired.
    #[must_use]
    pub fn current(&self) -> DegradedEndpoints {
        let advice = self.receiver.borrow();
        if Instant::now() < advice.expires_at { advice.degraded.clone() } else { DegradedEndpoints::new() }
    }

    /// Waits until the current advice differs from `applied`. Cancel safe.
    pub async fn differs_from(&mut self, applied: &DegradedEndpoints) {
        while self.current() == *applied {
            let expires_at = self.receiver.borrow().expires_at;
            tokio::select! {
                // The sender lives as long as this subscription.
                _ = self.receiver.changed() => {}
                () = sleep_until(expires_at), if !applied.is_empty() => {}
            }
        }
    }
}

impl Drop for AdviceSubscription {
    fn drop(&mut self) {
        let mut table = self.table.0.lock();
        let Some(subscribers) = table.get_mut(&self.proxy) else { return };

        subscribers.streams -= 1;
        if subscribers.streams == 0 {
            table.remove(&self.proxy);
        }
    }
}
