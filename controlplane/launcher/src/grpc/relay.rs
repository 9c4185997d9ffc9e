//! The ADS stream to the agent, which sees all programs as one proxy. A response is acknowledged only after the programs have
//! acknowledged it.
//!
//! A cut is a write with `--cut`, which asks proxies to end running calls. gRPC cannot do that, so the relay rejects a cut until
//! the servers that were running at that time have exited. The cut is then settled.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{interval, sleep, sleep_until};
use weft_base::backoff::Backoff;
use weft_client::failure::{Context, Failure};
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use weft_proto::google::rpc::Status;
use weft_proto::message;
use weft_proxy_lite::ControlPlane;
use weft_xds::resources::proxyless::Summary;
use weft_xds::set::ResourceType;

use super::cache::Cache;
use super::files::Files;
use super::programs::{Programs, Rejections};

const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// How often the relay looks for programs that have started or ended.
const REVIEW: Duration = Duration::from_millis(250);
/// gRPC acknowledges a resource before another thread applies it. That thread gets this time.
const APPLY: Duration = Duration::from_millis(100);

const CANNOT_CUT: &str = "a gRPC server without a sidecar cannot end running calls for a --cut: restart the program";

pub(super) struct Relay {
    node: Node,
    files: Files,
    programs: Programs,
    cache: Cache,
    backoff: Backoff,
    /// The programs' rejections when the current stream began.
    rejections: Rejections,
    /// Whether a program lacked a stream at the last review.
    lacked_stream: bool,
    /// The streams of the servers that were running at the last cut.
    uncut_streams: BTreeSet<u64>,
    /// The index of the last cut that no longer waits for a server to end.
    settled_cut: u64,
}

impl Relay {
    pub(super) fn new(node: Node, files: Files, programs: Programs) -> Self {
        Self {
            settled_cut: files.settled_cut(),
            node,
            files,
            programs,
            cache: Cache::default(),
            backoff: RECONNECT,
            rejections: Rejections::new(),
            lacked_stream: false,
            uncut_streams: BTreeSet::new(),
        }
    }

    /// Follows the agent forever. While it is unreachable, programs are served the last configuration.
    pub(super) async fn run(mut self, control_plane: &ControlPlane) {
        for address in control_plane.addresses.iter().cycle() {
            if let Err(failure) = self.follow(control_plane, address).await {
                tracing::warn!("no configuration from {address}: {failure}");
                self.save_progress();
                sleep(self.backoff.pause()).await;
            }
        }
    }

    /// Runs one delta xDS stream: passes the agent's responses on to the proxyless gRPC programs, and sends the ACK or
    /// NACK of each one once it has taken effect there.
    ///
    /// xDS cannot take an ACK or NACK back. So this returns `Ok` when one no longer holds, and the next stream corrects it.
    async fn follow(&mut self, control_plane: &ControlPlane, address: &str) -> Result<(), Failure> {
        self.rejections = self.programs.rejections();
        let opened = control_plane.open_ads(address, self.first_requests()).await;
        let (to_agent, mut from_agent) = opened.map_err(|error| Failure::new(format!("{error:#}")))?;

        let mut pending_answers = FuturesUnordered::new();
        let mut reviews = interval(REVIEW);
        loop {
            let requests = tokio::select! {
                response = from_agent.message() => {
                    let response = response.map_err(|status| Failure::new(status.message()))?;
                    let response = response.ok_or_else(|| Failure::new("the agent has ended the stream"))?;
                    let Some(resource_type) = ResourceType::from_type_url(&response.type_url) else { continue };

                    let previous_summary = Summary::of(&self.cache.set);
                    let subscription_changes = self.apply(resource_type, &response).await?;

                    // The summary is a runtime resource that lists the service's gRPC servers. It may ask for a cut,
                    // the closing of established connections, which gRPC cannot do. Summaries get a NACK while the cut
                    // is pending.
                    let is_summary = resource_type == ResourceType::Runtime;
                    let is_cut_pending = is_summary && self.track_cut(previous_summary).await;
                    pending_answers.push(self.answer(resource_type, response.nonce, is_cut_pending));
                    subscription_changes
                }
                Some(answer) = pending_answers.next() => vec![answer],
                _ = reviews.tick() => {
                    self.save_progress();
                    if self.are_answers_outdated().await {
                        return Ok(());
                    }
                    continue;
                }
            };

            for request in requests {
                // If the stream has ended, the next read has the reason.
                let _ = to_agent.send(request).await;
            }
        }
    }

    /// The requests that open a stream. The first one identifies the proxy.
    fn first_requests(&mut self) -> Vec<DeltaDiscoveryRequest> {
        let mut requests = self.cache.first_requests();
        if let Some(first) = requests.first_mut() {
            first.node = Some(self.node.clone());
            // Running programs must not get older rules than they have. A server that may be behind sends nothing to a
            // client that claims to have resources.
            if self.programs.streams() > 0 {
                first.initial_resource_versions.insert(Summary::NAME.to_owned(), String::new());
            }
        }
        requests
    }

    /// Passes a response on to the programs, and returns the changes of subscriptions.
    async fn apply(
        &mut self,
        resource_type: ResourceType,
        response: &DeltaDiscoveryResponse,
    ) -> Result<Vec<DeltaDiscoveryRequest>, Failure> {
        let requests = self.cache.receive(resource_type, response)?;
        if resource_type == ResourceType::Secret {
            self.files.write_certificates(&self.cache.set).context("cannot write the certificates")?;
            self.backoff.reset();
        }

        // The first offer, and the bootstrap file with which programs can start, wait until all resources have arrived.
        if !self.programs.has_offer() {
            if !self.cache.is_complete() {
                return Ok(requests);
            }
            let path = self.files.write_bootstrap(&self.node).context("cannot write the bootstrap file")?;
            tracing::info!("start the program with GRPC_XDS_BOOTSTRAP={}", path.display());
        }

        self.programs.offer(self.cache.set.clone()).await;
        Ok(requests)
    }

    /// Notes the cut of a new summary, and returns whether it is still pending. Later summaries repeat the cut and have to be
    /// rejected too, because their ACK would also count for it.
    async fn track_cut(&mut self, previous: Option<Summary>) -> bool {
        let Some(summary) = Summary::of(&self.cache.set) else { return false };
        if previous.is_some_and(|previous| previous.cut != summary.cut) {
            self.uncut_streams.clear();
        }

        summary.cut != self.settled_cut && !self.try_settle_cut(&summary).await
    }

    /// Settles the summary's cut if all servers that were running at that time have exited. Returns whether it is settled.
    async fn try_settle_cut(&mut self, summary: &Summary) -> bool {
        // A server that has lost its stream may have calls from before the cut, too.
        if self.programs.missing_stream(summary).await.is_some() {
            return false;
        }
        if self.uncut_streams.is_empty() {
            self.uncut_streams = self.programs.server_streams(summary.servers.keys()).await;
        }

        // Only the end of its stream shows that a server has exited: its calls continue after it has lost its listener.
        if !self.programs.is_any_open(&self.uncut_streams) {
            self.settled_cut = summary.cut;
        }
        self.settled_cut == summary.cut
    }

    /// Returns a future that waits until a response has taken effect in the programs, and then yields its ACK or NACK.
    ///
    /// It yields a NACK if a program has rejected this resource type, or if `is_cut_pending`: connections that the
    /// control plane wants closed may still be open.
    fn answer(
        &self,
        resource_type: ResourceType,
        response_nonce: String,
        is_cut_pending: bool,
    ) -> impl Future<Output = DeltaDiscoveryRequest> + use<> {
        let programs = self.programs.clone();
        let roots_read_at = self.files.roots_read_at;
        let summary = Summary::of(&self.cache.set).unwrap_or_default();

        async move {
            // The ACK of the summary says that the rules are enforced, which needs a stream to every program.
            if resource_type == ResourceType::Runtime {
                programs.wait_for_all_streams(&summary).await;
            }

            // Programs read secrets from files, and never acknowledge them.
            if resource_type == ResourceType::Secret {
                sleep_until(roots_read_at).await;
            } else {
                programs.wait_for_answers().await;
            }

            // gRPC acknowledges these types shortly before it applies them.
            if matches!(resource_type, ResourceType::Listener | ResourceType::RouteConfiguration) {
                sleep(APPLY).await;
            }

            message!(DeltaDiscoveryRequest {
                type_url: resource_type.kind().type_url.to_owned(),
                response_nonce,
                error_detail: reason_for_nack(&programs, resource_type, is_cut_pending),
            })
        }
    }

    /// Whether an ACK or NACK of the current stream no longer holds.
    async fn are_answers_outdated(&mut self) -> bool {
        // A rejected cut can be acknowledged once its servers have exited.
        if let Some(summary) = Summary::of(&self.cache.set)
            && summary.cut != self.settled_cut
            && self.try_settle_cut(&summary).await
        {
            return true;
        }

        // If a program has started without a stream, the summary must not count as acknowledged until it has one.
        let lacks_stream = self.programs.faults().lacks_stream;
        let newly_lacks_stream = lacks_stream && !self.lacked_stream;
        self.lacked_stream = lacks_stream;
        if newly_lacks_stream {
            return true;
        }

        // A program may reject a resource long after the ACK, when it first dials a target. A rejection also ends when its
        // program exits.
        self.programs.rejections() != self.rejections
    }

    fn save_progress(&self) {
        if let Err(error) = self.files.write_progress(self.programs.streams(), self.settled_cut) {
            tracing::warn!("cannot write to the state directory: {error}");
        }
    }
}

/// Why a response is rejected: a program has rejected its type, or else a cut is pending. `None` means an ACK.
fn reason_for_nack(programs: &Programs, resource_type: ResourceType, is_cut_pending: bool) -> Option<Status> {
    let rejection = programs.rejections().into_iter().find(|(rejected_type, _)| *rejected_type == resource_type);
    let message = match rejection {
        Some((_, message)) => message,
        None if is_cut_pending => CANNOT_CUT.to_owned(),
        None => return None,
    };
    Some(message!(Status { code: tonic::Code::InvalidArgument.into(), message }))
}
