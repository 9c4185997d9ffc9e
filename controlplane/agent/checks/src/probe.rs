//! The task of one probe: waits for its interval, runs the probe, and reports the result.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use weft_model::CheckId;
use weft_model::health::CheckStatus;
use weft_net::http_client::go_request_name;

use super::check_result::CheckResult;
use super::exposed::Exposure;
use super::method::{Probe, ProbeTarget};
use super::tls::Tls;
use super::{Message, grpc, h2ping, http, script, tcp, udp};

/// The maximum number of concurrent probes, over all checks.
pub(super) const CONCURRENT_MAX: usize = 512;

/// The number of probes after which a failing check waits for its whole interval. Applications and proxies often need a
/// moment after their registration until they listen.
const FIRST_PROBES: u32 = 5;

/// The pause after each of the first probes that fails.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The task that runs one probe at its interval.
pub(super) struct Prober {
    pub(super) check: CheckId,
    pub(super) run: u64,
    pub(super) probe: Box<Probe>,
    pub(super) exposure: Exposure,
    /// Whether the first probes follow each other quickly until one succeeds.
    pub(super) starts_quickly: bool,
    /// Notified to run the probe at once, before its interval has passed.
    pub(super) probe_now: Arc<Notify>,
    pub(super) probe_permits: Arc<Semaphore>,
    pub(super) tls: Arc<Tls>,
    pub(super) results: mpsc::WeakSender<Message>,
}

impl Prober {
    /// Repeats a health check's probe and sends each result to the runner, until the runner ends. With
    /// `starts_quickly`, the first few probes follow each other quickly for as long as they are critical.
    pub(super) async fn run(mut self, first_delay: Duration) {
        let mut pause = first_delay;
        let mut quick_probes_left = if self.starts_quickly { FIRST_PROBES } else { 0 };
        loop {
            tokio::select! {
                () = sleep(pause) => {}
                () = self.probe_now.notified() => {}
            }

            let Ok(_permit) = self.probe_permits.acquire().await else { return };
            // With `Expose.Checks`, an HTTP or gRPC probe goes through the service's sidecar.
            let result = self.exposure.run(&self.probe, &self.tls).await;
            quick_probes_left =
                if result.status == CheckStatus::Critical { quick_probes_left.saturating_sub(1) } else { 0 };
            let Some(results) = self.results.upgrade() else { return };
            if results.send(Message::Probed { check: self.check.clone(), run: self.run, result }).await.is_err() {
                return;
            }

            // Random variation keeps checks with equal intervals from running at the same time.
            pause = self.probe.interval.mul_f64(rand::random_range(0.95..1.05));
            if quick_probes_left > 0 {
                pause = pause.min(FIRST_PAUSE);
            }
        }
    }
}

pub(super) async fn run_in_time(probe: &Probe, tls: &Tls) -> CheckResult {
    timeout(probe.timeout, run(probe, tls)).await.unwrap_or_else(|_| timed_out(probe))
}

/// Runs a health check's probe once, without a timeout.
pub(super) async fn run(probe: &Probe, tls: &Tls) -> CheckResult {
    let max = probe.output_max;
    match &probe.target {
        ProbeTarget::Tcp(address, tls_options) => tcp::run(address, tls_options.as_ref(), tls).await.cut(max),
        ProbeTarget::Udp(address) => udp::run(address, probe.timeout).await.cut(max),
        ProbeTarget::Http(request) => http::run(request, max, tls).await.cut(max),
        ProbeTarget::Grpc(target, tls_options) => grpc::run(target, tls_options.as_ref(), tls).await.cut(max),
        ProbeTarget::H2Ping(address, tls_options) => h2ping::run(address, tls_options.as_ref(), tls).await.cut(max),
        // `script::run` keeps the end of the script's output instead of its start.
        ProbeTarget::Script(command) => script::run(command, max).await,
    }
}

fn timed_out(probe: &Probe) -> CheckResult {
    let after = weft_model::GoDuration(probe.timeout);
    CheckResult::critical(match &probe.target {
        ProbeTarget::Tcp(address, _) => format!("dial tcp {address}: i/o timeout"),
        ProbeTarget::Udp(address) => format!("dial udp {address}: i/o timeout"),
        ProbeTarget::Http(request) => {
            format!("{}: timed out after {after}", go_request_name(&request.method, &request.url))
        }
        ProbeTarget::Grpc(target, _) => format!("gRPC check {target}: timed out after {after}"),
        ProbeTarget::H2Ping(address, _) => format!("HTTP2 ping of {address}: timed out after {after}"),
        ProbeTarget::Script(_) => format!("Timed out ({after}) running check"),
    })
}
