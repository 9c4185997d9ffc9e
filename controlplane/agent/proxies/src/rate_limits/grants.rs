//! The tokens that the leader has granted to the servers in the last second.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use weft_calls::{Call, Handlers};
use weft_model::ServiceName;
use weft_state::{StateView, Store};

use super::window::Window;

/// Asks the leader for tokens. The answer is their number; `None`: the service has no shared limit.
pub(super) const LEASE: Call<Wanted, Option<u32>> = Call::new("rate-limits/lease");

/// A server's request for tokens of a service's limit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Wanted {
    pub(super) service: ServiceName,
    pub(super) tokens: u32,
}

/// The tokens that this server has granted as the leader.
struct Grants {
    store: Arc<Store>,
    by_service: Mutex<HashMap<ServiceName, Window>>,
}

/// Grants tokens to the servers while this server leads.
pub fn grant_tokens(leader: &mut Handlers, store: Arc<Store>) {
    let grants = Arc::new(Grants { store, by_service: Mutex::default() });
    leader.add(LEASE, &grants, async |grants, wanted| Ok(grants.grant(wanted)));
}

impl Grants {
    fn grant(&self, wanted: Wanted) -> Option<u32> {
        let state = self.store.current();
        let defaults = StateView::new(&state).service_defaults(wanted.service.as_str());
        let shared = defaults.and_then(|defaults| defaults.rate_limits).and_then(|limits| limits.shared);
        let mut by_service = self.by_service.lock();
        if let Some(shared) = shared {
            let now = Instant::now();
            if !by_service.contains_key(&wanted.service) {
                by_service.retain(|_, window| window.sum(now) > 0);
            }
            let window = by_service.entry(wanted.service).or_insert_with(|| Window::new(now));
            Some(window.take(now, shared.requests_per_second, wanted.tokens))
        } else {
            by_service.remove(&wanted.service);
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_keep_their_wire_format() {
        LEASE.assert_wire_format();
    }
}
