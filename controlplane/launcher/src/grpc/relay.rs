//! The ADS stream to the agent, for which the command is one proxy. It acknowledges a response only after the programs have.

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
    uncut: BTreeSet<u64>,
    /// The index of the last cut that no longer waits for a server to end.
    settled_cut: u64,
}

impl Relay {
    pub(super) fn new(node: Node, files: Files, programs: Programs) -> Self {
        let (cache, rejections, lacked_stream, uncut) = Default::default();
        Self {
            settled_cut: files.settled_cut(),
            node,
            files,
            programs,
            cache,
            backoff: RECONNECT,
            rejections,
            lacked_stream,
            uncut,
        }
    }

    /// Follows the agent forever. Without it, programs keep and get the last configuration.
    pub(super) async fn run(mut self, control_plane: &ControlPlane) {
        for address in control_plane.addresses.iter().cycle() {
            if let Err(failure) = self.follow(control_plane, address).await {
                tracing::warn!("no configuration from {address}: {failure}");
                self.save_progress();
                sleep(self.backoff.pause()).await;
            }
        }
    }

    /// Runs one stream. Ends without an error if its answers no longer hold, so that the next stream corrects them.
    async fn follow(&mut self, control_plane: &ControlPlane, address: &str) -> Result<(), Failure> {
        self.rejections = self.programs.rejections();
        let mut first = self.cache.first_requests();
        if let Some(request) = first.first_mut() {
            request.node = Some(self.node.clone());
            if self.programs.streams() > 0 {
                // A server that may be behind sends nothing to a client with resources.
                request.initial_resource_versions.insert(Summary::NAME.to_owned(), String::new());
            }
        }
        let opened = control_plane.open_ads(address, first).await;
        let (sender, mut responses) = opened.map_err(|error| Failure::new(format!("{error:#}")))?;
        let mut answers = FuturesUnordered::new();
        let mut reviews = interval(REVIEW);
        loop {
            let requests = tokio::select! {
                response = responses.message() => {
                    let response = response.map_err(|status| Failure::new(status.message()))?;
                    let response = response.ok_or_else(|| Failure::new("the agent has ended the stream"))?;
                    let Some(of) = ResourceType::from_type_url(&response.type_url) else { continue };
                    let former = Summary::of(&self.cache.set);
                    let requests = self.apply(of, &response).await?;
                    let is_uncut = of == ResourceType::Runtime && self.note_cut(former).await;
                    answers.push(self.answer(of, response.nonce, is_uncut));
                    requests
                }
                Some(answer) = answers.next() => vec![answer],
                _ = reviews.tick() => {
                    self.save_progress();
                    if self.are_answers_outdated().await {
                        return Ok(());
                    }
                    continue;
                }
            };
            for request in requests {
                // If the stream has ended, the next response has the reason.
                let _ = sender.send(request).await;
            }
        }
    }

    /// Passes a response on to the programs, and returns the changes of subscriptions.
    async fn apply(
        &mut self,
        of: ResourceType,
        response: &DeltaDiscoveryResponse,
    ) -> Result<Vec<DeltaDiscoveryRequest>, Failure> {
        let requests = self.cache.receive(of, response)?;
        if of == ResourceType::Secret {
            self.files.write_certificates(&self.cache.set).context("cannot write the certificates")?;
            self.backoff.reset();
        }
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

    /// Returns whether the summary has a cut that has left the calls of a server running. That also holds for later rules,
    /// because their ACK would count for the cut too.
    async fn note_cut(&mut self, former: Option<Summary>) -> bool {
        let Some(summary) = Summary::of(&self.cache.set) else { return false };
        if former.is_some_and(|former| former.cut != summary.cut) {
            self.uncut.clear();
        }
        summary.cut != self.settled_cut && !self.settle_cut(&summary).await
    }

    /// Settles the cut of the summary if the servers have ended that were running at that time.
    async fn settle_cut(&mut self, summary: &Summary) -> bool {
        // A server that has lost its stream may have calls from before the cut, too.
        if self.programs.missing(summary).await.is_some() {
            return false;
        }
        if self.uncut.is_empty() {
            self.uncut = self.programs.servers(summary.servers.keys()).await;
        }
        // The calls of a server go on after it has lost its listener.
        if !self.programs.has_any(&self.uncut) {
            self.settled_cut = summary.cut;
        }
        self.settled_cut == summary.cut
    }

    /// The ACK or NACK of a response, once its effect on the programs is known.
    fn answer(
        &self,
        of: ResourceType,
        response_nonce: String,
        is_uncut: bool,
    ) -> impl Future<Output = DeltaDiscoveryRequest> + use<> {
        let programs = self.programs.clone();
        let roots_read_at = self.files.roots_read_at;
        let summary = Summary::of(&self.cache.set).unwrap_or_default();
        async move {
            if of == ResourceType::Runtime {
                programs.all_connected(&summary).await;
            }
            if of == ResourceType::Secret {
                sleep_until(roots_read_at).await;
            } else {
                programs.answered().await;
            }
            if matches!(of, ResourceType::Listener | ResourceType::RouteConfiguration) {
                sleep(APPLY).await;
            }
            let rejection = programs.rejections().into_iter().find(|(rejected, _)| *rejected == of);
            let message = rejection.map(|(_, message)| message).or_else(|| is_uncut.then(|| CANNOT_CUT.to_owned()));
            let code = tonic::Code::InvalidArgument.into();
            DeltaDiscoveryRequest {
                type_url: of.kind().type_url.to_owned(),
                response_nonce,
                error_detail: message.map(|message| Status { code, message, ..Status::default() }),
                ..DeltaDiscoveryRequest::default()
            }
        }
    }

    /// A program may reject a resource long after its ACK, when it first dials a target, and a rejection ends with its program.
    /// A program may also start without a stream.
    async fn are_answers_outdated(&mut self) -> bool {
        if let Some(summary) = Summary::of(&self.cache.set).filter(|summary| summary.cut != self.settled_cut)
            && self.settle_cut(&summary).await
        {
            return true;
        }
        // The next stream does not acknowledge the summary until that program has a stream.
        let lacked_stream = std::mem::replace(&mut self.lacked_stream, self.programs.faults().lacks_stream);
        (self.lacked_stream && !lacked_stream) || self.programs.rejections() != self.rejections
    }

    fn save_progress(&self) {
        if let Err(error) = self.files.write_progress(self.programs.streams(), self.settled_cut) {
            tracing::warn!("cannot write to the state directory: {error}");
        }
    }
}
