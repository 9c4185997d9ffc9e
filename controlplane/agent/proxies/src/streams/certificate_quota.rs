//! Limits how many certificates each proxy may request, because each one is a write to the Raft log.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use weft_mesh::ProxyId;

/// The burst of certificates per proxy. A proxy without a state directory requests one at every start.
const BURST: u32 = 20;
/// After this time, a proxy may request one more certificate.
const REFILL: Duration = Duration::from_secs(10);

/// For each proxy that recently requested certificates: when its full burst is available again.
#[derive(Default)]
pub(super) struct Quota {
    full_at: HashMap<ProxyId, Instant>,
    /// When to remove from this table the proxies whose full burst is available again.
    tidy_at: Option<Instant>,
}

impl Quota {
    /// Whether the proxy may get a certificate now. If so, the certificate is counted.
    pub(super) fn take(&mut self, proxy: &ProxyId, now: Instant) -> bool {
        if self.tidy_at.is_none_or(|at| at <= now) {
            self.full_at.retain(|_, full_at| *full_at > now);
            self.tidy_at = Some(now + REFILL);
        }
        let full_at = self.full_at.get(proxy).map_or(now, |full_at| (*full_at).max(now)) + REFILL;
        let is_allowed = full_at <= now + REFILL * BURST;
        if is_allowed {
            self.full_at.insert(proxy.clone(), full_at);
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_proxy_has_a_burst_and_then_a_steady_rate() {
        let mut quota = Quota::default();
        let start = Instant::now();
        let proxy = |id: &str| ProxyId { node: "n1".into(), id: id.into() };
        let mut allowed = |id: &str, now| quota.take(&proxy(id), now);
        assert!((0..BURST).all(|_| allowed("a", start)));
        assert!(!allowed("a", start));
        assert!(allowed("b", start));
        assert!(allowed("a", start + REFILL) && !allowed("a", start + REFILL));
        let later = start + REFILL * 100;
        assert!((0..BURST).all(|_| allowed("a", later)) && !allowed("a", later));
        assert_eq!(quota.full_at.len(), 1);
    }
}
