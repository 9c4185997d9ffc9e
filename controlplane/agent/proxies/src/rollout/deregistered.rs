//! The proxies that still run after their deregistration. Such a proxy gets no more resources, and admits calls by the rules
//! that it has.
//!
//! ```text
//! deregistration ─> the stream ends ─> the proxy reconnects ─> its stream waits, until it is registered or disconnects
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weft_mesh::ProxyId;
use weft_model::{ServiceName, Topic};
use weft_xds::resources::Topics;

use super::concerned::is_policy;

/// How long a proxy counts as running after its stream was ended, so that it can reconnect.
const RECONNECT_MAX: Duration = Duration::from_secs(5);

/// The deregistered proxies of this server. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Deregistered(Arc<Mutex<BTreeMap<ProxyId, Running>>>);

struct Running {
    service: ServiceName,
    /// The topics from which the last resources of the proxy were built; `None` if this server has not built them.
    topics: Option<Topics>,
    /// The number of its streams that wait for a registration.
    streams: usize,
    /// Until when the proxy counts as running without a stream.
    until: Instant,
}

/// A stream of a deregistered proxy. The proxy counts as running until this value is dropped.
pub(crate) struct WaitingStream {
    proxies: Deregistered,
    proxy: ProxyId,
}

impl Deregistered {
    /// Records that the stream of a proxy ends because of its deregistration.
    pub(crate) fn ended(&self, proxy: &ProxyId, service: &ServiceName, topics: Topics) {
        let mut proxies = self.0.lock();
        forget_stopped(&mut proxies, proxy);
        let streams = proxies.get(proxy).map_or(0, |running| running.streams);
        let until = Instant::now() + RECONNECT_MAX;
        proxies.insert(proxy.clone(), Running { service: service.clone(), topics: Some(topics), streams, until });
    }

    /// The service of a proxy that counts as running.
    pub(crate) fn service_of(&self, proxy: &ProxyId) -> Option<ServiceName> {
        self.0.lock().get(proxy).filter(|running| running.counts()).map(|running| running.service.clone())
    }

    /// Records a stream that waits for the registration of its proxy.
    pub(crate) fn waiting(&self, proxy: &ProxyId, service: ServiceName) -> WaitingStream {
        let mut proxies = self.0.lock();
        forget_stopped(&mut proxies, proxy);
        let running = proxies.entry(proxy.clone()).or_insert(Running {
            service,
            topics: None,
            streams: 0,
            until: Instant::now(),
        });
        running.streams += 1;
        running.until = Instant::now();
        WaitingStream { proxies: self.clone(), proxy: proxy.clone() }
    }

    /// The running proxies whose resources may be built from a topic that a change touches, with their services.
    pub(crate) fn concerned(&self, touches: impl Fn(&Topic) -> bool) -> Vec<(ProxyId, ServiceName)> {
        let is_concerned = |topics: &Topics| topics.iter().any(|topic| is_policy(topic) && touches(topic));
        let proxies = self.0.lock();
        let concerned =
            proxies.iter().filter(|(_, running)| running.counts() && running.topics.as_ref().is_none_or(is_concerned));
        concerned.map(|(proxy, running)| (proxy.clone(), running.service.clone())).collect()
    }
}

/// Removes `proxy` if it has stopped. Looks at all others only now and then, because thousands may be deregistered at once.
fn forget_stopped(proxies: &mut BTreeMap<ProxyId, Running>, proxy: &ProxyId) {
    const CHECKED_ON_AVERAGE: usize = 16;
    if rand::random_range(0..=proxies.len()) < CHECKED_ON_AVERAGE {
        proxies.retain(|_, running| running.counts());
    } else if proxies.get(proxy).is_some_and(|running| !running.counts()) {
        proxies.remove(proxy);
    }
}

impl Running {
    fn counts(&self) -> bool {
        self.streams > 0 || Instant::now() < self.until
    }
}

impl WaitingStream {
    /// Ends the wait because the proxy is registered again. It counts as running until its stream can be in the ledger.
    pub(crate) fn registered(self) {
        if let Some(running) = self.proxies.0.lock().get_mut(&self.proxy) {
            running.until = Instant::now() + RECONNECT_MAX;
        }
    }
}

impl Drop for WaitingStream {
    fn drop(&mut self) {
        if let Some(running) = self.proxies.0.lock().get_mut(&self.proxy) {
            running.streams -= 1;
        }
    }
}
