//! Connects DNS to a server's state and to the agent's metrics.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use weft_access::Acl;
use weft_dns::{Freshness, Handler, Settings, Source};
use weft_metrics::{Metrics, Timer};
use weft_raft::Raft;
use weft_state::Store;

/// The DNS handler of a server, with the permissions of the agent's DNS token.
pub(crate) fn handler(settings: Settings, store: Arc<Store>, raft: Arc<Raft>, acl: Acl) -> Handler {
    let source = Source { store, freshness: Arc::new(RaftFreshness(raft)), access: Arc::new(acl) };
    Handler::new(source, settings)
}

/// Measures how old the state of a server is, by its last contact with the Raft leader.
struct RaftFreshness(Arc<Raft>);

impl Freshness for RaftFreshness {
    fn since_leader_contact(&self) -> Duration {
        self.0.contact().last_contact
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            let caught_up = self.0.read_index().await;
            caught_up.inspect_err(|error| tracing::debug!(%error, "DNS cannot read the latest state")).is_ok()
        })
    }
}

/// Records DNS response times in the agent's metrics.
pub(crate) struct DnsMetrics {
    names: Timer,
    addresses: Timer,
}

impl DnsMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self { names: metrics.timer("dns.domain_query", vec![]), addresses: metrics.timer("dns.ptr_query", vec![]) }
    }
}

impl weft_dns::Metrics for DnsMetrics {
    fn name(&self, took: Duration) {
        self.names.record(took);
    }

    fn address(&self, took: Duration) {
        self.addresses.record(took);
    }
}
