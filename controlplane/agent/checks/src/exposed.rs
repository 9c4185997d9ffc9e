//! Sends the requests of HTTP and gRPC checks through the sidecar of their service, if it has `Expose.Checks`.

use std::sync::Arc;

use weft_mesh::exposed_checks;
use weft_model::Topic;
use weft_model::health::{Check, CheckStatus};
use weft_state::{StateView, Store};

use super::check_result::CheckResult;
use super::method::{Probe, ProbeTarget};
use super::probe::run_in_time;
use super::remote_alias::RemoteHealth;
use super::tls::Tls;

const LOOKUP_EVERY: u64 = 4;

/// The way of one check's requests.
pub(super) struct Exposure {
    check: Arc<Check>,
    store: Arc<Store>,
    /// On a client agent, whose state lacks the config entries.
    servers: Option<Arc<dyn RemoteHealth>>,
    /// The `host:port` of the sidecar's listener for the check.
    address: Option<String>,
    /// Whether the check has passed at that address. Until then, the sidecar may be too old to have the listener.
    has_passed: bool,
    probes: u64,
    /// The log index of the node's last change before the last probe.
    index: u64,
}

impl Exposure {
    pub(super) fn new(check: &Check, store: Arc<Store>, servers: Option<Arc<dyn RemoteHealth>>) -> Self {
        Self {
            check: Arc::new(check.status_only()),
            store,
            servers,
            address: None,
            has_passed: false,
            probes: 0,
            index: 0,
        }
    }

    /// Runs a probe. While the check fails or is exposed, the address is looked up after each change of the node, which can move
    /// its port, and after some probes. Otherwise that happens ever more rarely.
    pub(super) async fn run(&mut self, probe: &Probe, tls: &Tls) -> CheckResult {
        self.probes += 1;
        let result = self.attempt(probe, tls).await;
        let index = self.store.current().touched_at(&Topic::Node(self.check.node.clone()));
        let is_stale = std::mem::replace(&mut self.index, index) != index || self.probes.is_multiple_of(LOOKUP_EVERY);
        let matters = result.status == CheckStatus::Critical || self.address.is_some();
        let is_due = (matters && is_stale) || self.probes.is_power_of_two();
        if is_due && self.has_moved().await { self.attempt(probe, tls).await } else { result }
    }

    async fn attempt(&mut self, probe: &Probe, tls: &Tls) -> CheckResult {
        let Some(address) = &self.address else { return run_in_time(probe, tls).await };
        let result = run_in_time(&redirected(probe, address), tls).await;
        self.has_passed |= result.status != CheckStatus::Critical;
        if self.has_passed {
            return result;
        }
        Some(run_in_time(probe, tls).await).filter(|direct| direct.status != CheckStatus::Critical).unwrap_or(result)
    }

    /// Looks the address up. Without an answer of the servers, the last address stays.
    async fn has_moved(&mut self) -> bool {
        let has_sidecar = || exposed_checks::sidecar(&StateView::new(&self.store.current()), &self.check).is_some();
        let address = match &self.servers {
            Some(servers) if has_sidecar() => {
                servers.exposed_at(Arc::clone(&self.check)).await.unwrap_or_else(|_| self.address.clone())
            }
            Some(_) | None => exposed_checks::address(&StateView::new(&self.store.current()), &self.check),
        };

        let has_moved = address != self.address;
        if has_moved {
            self.address = address;
            self.has_passed = false;
        }
        has_moved
    }
}

fn redirected(probe: &Probe, address: &str) -> Probe {
    let mut probe = probe.clone();
    if let ProbeTarget::Http(request) = &mut probe.target
        && let Some((host, path)) = exposed_checks::split_url(&request.url)
    {
        let start = &request.url[..request.url.len() - path.len() - host.len()];
        if !request.header.keys().any(|name| name.eq_ignore_ascii_case("host")) {
            request.header.insert("Host".to_owned(), vec![host.to_owned()]);
        }
        request.url = format!("{start}{address}{path}");
    } else if let ProbeTarget::Grpc(target, None) = &mut probe.target {
        target.replace_range(..target.find('/').unwrap_or(target.len()), address);
    }
    probe
}
