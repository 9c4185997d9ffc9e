//! Serves an authorized ADS stream. Passes requests, resource sets and free send capacity to the session, which decides
//! when to send which resources, and enforces the deadlines.

use std::collections::HashSet;
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use super::asked::AskedAddresses;
use super::deadlines::Deadlines;
use super::framing::{self, Requests, Sender};
use super::substitutes::Substitutes;
use super::variant::{Incoming, Variant};
use super::{Config, Shared, node};
use crate::ledger::{Entry, Identity};
use crate::session::{Acknowledgement, Nack, Offer, Request, Session};
use crate::set::{PerType, ResourceType};
use crate::source::{StreamRefused, Subscription};

/// The maximum number of xDS requests that are read before the next response is composed. A reconnecting client sends
/// one request per resource type, and the push order applies only to the types that have been requested.
const REQUESTS_AT_ONCE: usize = 64;

/// The maximum pause between the first xDS requests of a reconnecting client. Until it has subscribed to its listeners,
/// a cluster that only these listeners use would look unused.
const RESUME_PAUSE: Duration = Duration::from_millis(30);

/// The maximum number of unsupported type URLs that are logged per ADS stream.
const UNKNOWN_TYPES_LOGGED: usize = 16;

/// The status with which an ADS stream ends; `None` if the status is OK or the client has closed the stream.
pub(super) type End = Option<Status>;

pub(super) fn refused(node: &str, refusal: StreamRefused) -> Status {
    tracing::info!(node, %refusal, "xDS stream refused");
    refusal.into()
}

/// An authorized ADS stream.
pub(super) struct Stream<'a> {
    config: &'a Config,
    node: String,
    is_built_in_proxy: bool,
    session: Session,
    asked: AskedAddresses,
    substitutes: Substitutes,
    entry: Entry,
    settled: PerType<Option<u64>>,
    unknown: HashSet<String>,
    deadlines: Deadlines,
}

impl<'a> Stream<'a> {
    /// Creates the session for the client's kind of proxy, and registers the stream in the ledger, which tracks what
    /// each proxy has acknowledged. `asked` holds the addresses that a transparent proxy has requested on demand.
    pub(super) fn new<S>(
        shared: &'a Shared<S>,
        identity: Identity,
        asked: AskedAddresses,
        subscription: &impl Subscription,
    ) -> Self {
        let config = &shared.config;
        let number = shared.ledger.next_stream();
        // The jitter keeps streams that were opened together from ending together.
        let age = config.age_max.map(|age| age.mul_f64(rand::random_range(0.9..1.1)));

        let is_built_in_proxy = identity.agent.split(' ').next() == Some("weft");
        let session = Session::new(identity.protocol, number, config.limits.clone());
        let session = if is_built_in_proxy {
            // The built-in proxy loses the previous version of a resource that it rejects. Releases with on-demand
            // discovery let a connection wait for its filter chain; otherwise new chains are sent before their
            // addresses.
            session.without_former_versions().with_warmed_chains(!asked.can_ask()).with_secrets_first()
        } else if config.serves_grpc_libraries {
            session.of_grpc_library()
        } else {
            // An Envoy with on-demand discovery gets no listener before its cluster request, which names its
            // destinations. Envoy's NACK names no secret, so incremental xDS sends each user certificate alone.
            session.with_clusters_first(asked.can_ask()).with_isolated_certificates()
        };

        let node = identity.node.clone();
        let entry = shared.ledger.enter(number, identity, subscription.freshness(), subscription.notices());
        Self {
            config,
            node,
            is_built_in_proxy,
            session,
            entry: entry.with_certificate_fault(subscription.certificate_fault()),
            asked,
            substitutes: Substitutes::default(),
            settled: PerType::default(),
            unknown: HashSet::new(),
            deadlines: Deadlines { age: age.map(|age| Instant::now() + age), send: None, ack: None },
        }
    }

    /// Serves the stream until it ends. Each round reads the requests that have arrived, sends the responses that are
    /// due, and then waits for the next event.
    pub(super) async fn run<V: Variant>(
        &mut self,
        requests: &mut Requests<V::Request>,
        subscription: &mut impl Subscription,
        sender: &Sender,
    ) -> End {
        loop {
            if let Break(end) = self.read_ready_requests::<V>(requests) {
                return end;
            }

            // If the proxy has requested other destinations on demand, wait for a resource set that has them. The
            // previous set would remove the destinations that a reconnecting Envoy has just named. Envoy's requests are
            // batched until it has acknowledged all clusters, or the batch times out.
            if let Some((asked, resumes_asking)) =
                self.asked.take_changed(|| self.is_built_in_proxy || self.session.is_settled(ResourceType::Cluster))
            {
                subscription.ask(asked, resumes_asking);
                match subscription.changed().await {
                    Ok(offer) => self.offer(offer, subscription),
                    Err(refusal) => return Some(refused(&self.node, refusal)),
                }
            }

            // Offer rejected certificates again when their retry is due.
            if let Some(retry) = self.substitutes.poll_retry(&self.session)
                && let Break(end) = self.receive(retry)
            {
                return end;
            }

            // If this server's state may be stale, a response that would change the proxy's rules ends the stream
            // instead.
            let is_send_queue_full = match self.send_ready::<V>(sender, subscription.may_be_stale()) {
                Ok(is_send_queue_full) => is_send_queue_full,
                Err(refusal) => return Some(refused(&self.node, refusal)),
            };
            // Report to the ledger what the proxy has acknowledged, and clear the ACK deadline if nothing is pending.
            self.record_settled();

            // Wait for a request, a new resource set, room to send, a query of the ledger, or a deadline.
            tokio::select! {
                request = requests.message() => match self.receive_message::<V>(request) {
                    Continue(()) => {}
                    Break(end) => return end,
                },
                offer = subscription.changed() => match offer {
                    Ok(offer) => self.offer(offer, subscription),
                    Err(refusal) => return Some(refused(&self.node, refusal)),
                },
                _ = sender.reserve(), if is_send_queue_full => {}
                inspections = self.entry.inspections() => for inspection in inspections {
                    drop(inspection.send(self.session.holdings()));
                },
                () = sleep_until(self.asked.due().or(self.substitutes.due()).unwrap_or_else(|| self.deadlines.next())) => {
                    if let Some(end) = self.deadlines.expired(Instant::now()) {
                        tracing::info!(node = self.node, reason = end.reason(), "xDS stream ended");
                        return end.status();
                    }
                }
            }
        }
    }

    /// Reads the xDS requests that follow the first request of a reconnecting client.
    pub(super) async fn read_resuming_requests<V: Variant>(
        &mut self,
        requests: &mut Requests<V::Request>,
    ) -> ControlFlow<End> {
        for _ in 0..REQUESTS_AT_ONCE {
            match timeout(RESUME_PAUSE, requests.message()).await {
                Ok(request) => self.receive_message::<V>(request)?,
                Err(_) => break,
            }
        }
        Continue(())
    }

    /// Reads the xDS requests that have already arrived.
    fn read_ready_requests<V: Variant>(&mut self, requests: &mut Requests<V::Request>) -> ControlFlow<End> {
        for _ in 0..REQUESTS_AT_ONCE {
            match requests.message().now_or_never() {
                Some(request) => self.receive_message::<V>(request)?,
                None => break,
            }
        }
        Continue(())
    }

    fn receive_message<V: Variant>(&mut self, request: Result<Option<V::Request>, Status>) -> ControlFlow<End> {
        match request {
            Ok(Some(request)) => self.handle(V::read(request)),
            Ok(None) => Break(None),
            Err(status) => Break(Some(status)),
        }
    }

    pub(super) fn handle(&mut self, incoming: Incoming) -> ControlFlow<End> {
        if let Err(status) = node::check_unchanged(incoming.node.as_ref(), &self.node) {
            return Break(Some(status));
        }
        match incoming.request {
            Some(request) => self.receive(request),
            None => {
                self.log_unsupported(incoming.type_url);
                Continue(())
            }
        }
    }

    fn receive(&mut self, mut request: Request) -> ControlFlow<End> {
        let of = request.of;
        tracing::debug!(node = self.node, ?request, "xDS request");
        self.asked.take_from(&mut request);
        let acknowledgement = match self.session.receive(request) {
            Ok(acknowledgement) => acknowledgement,
            Err(error) => return Break(Some(error.into())),
        };
        self.entry.asked(of);
        match acknowledgement {
            Some(Acknowledgement::Ack { of, nonce }) => self.entry.acked(of, &nonce),
            Some(Acknowledgement::Nack(nack)) => self.record_nack(&nack),
            None => return Continue(()),
        }
        self.deadlines.ack = Some(Instant::now() + self.config.ack_timeout);
        Continue(())
    }

    fn record_nack(&mut self, nack: &Nack) {
        let kind = nack.of.kind().short;
        let node = &self.node;
        let nonce = &nack.nonce;
        let code = nack.error_detail.code;
        let names = &nack.names;
        let reason = &nack.error_detail.message;
        tracing::warn!(node, kind, nonce, code, ?names, reason, "proxy rejected xDS resources (NACK)");
        self.entry.nacked(nack);
        self.substitutes.note(nack, &self.session);
    }

    /// Logs a request for an unsupported resource type. It gets no response; the client continues without these
    /// resources.
    fn log_unsupported(&mut self, type_url: String) {
        if self.unknown.len() < UNKNOWN_TYPES_LOGGED && !self.unknown.contains(&type_url) {
            tracing::warn!(node = self.node, type_url, "ignoring requests for an unsupported xDS resource type");
            self.unknown.insert(type_url);
        }
    }

    pub(super) fn offer(&mut self, offer: Offer, subscription: &impl Subscription) {
        self.entry.represents(subscription.sidecar_of());
        self.session.confirm_current(self.entry.fresh_until());
        self.session.offer(offer);
        self.entry.update(&self.session);
    }

    /// Sends the xDS responses that are due. Returns whether further responses may have to wait until the client reads.
    fn send_ready<V: Variant>(&mut self, sender: &Sender, may_be_stale: bool) -> Result<bool, StreamRefused> {
        while let Ok(permit) = sender.try_reserve() {
            self.deadlines.send = None;
            if let Some(response) = self.substitutes.poll_response() {
                permit.send(Box::new(framing::encode(&V::Frame::from(response))));
                continue;
            }
            let Some(response) = self.session.poll_response() else {
                self.log_oversized();
                return Ok(false);
            };
            if may_be_stale && self.session.changes_rules(&response) {
                let why = "this server has no leader, and other rules than the proxy, which keeps its own";
                return Err(StreamRefused::Unavailable(why.to_owned()));
            }
            tracing::debug!(node = self.node, ?response, "xDS response");
            self.entry.sent(&response);
            permit.send(Box::new(framing::encode(&V::Frame::from(response))));
            let now = Instant::now();
            self.deadlines.send = Some(now + self.config.send_timeout);
            self.deadlines.ack = Some(now + self.config.ack_timeout);
        }
        Ok(true)
    }

    fn log_oversized(&mut self) {
        for oversized in self.session.take_oversized() {
            let kind = oversized.of.kind().short;
            let names = oversized.names;
            tracing::error!(node = self.node, kind, ?names, "xDS resources are too large to send");
        }
    }

    fn record_settled(&mut self) {
        let index = self.session.offered_index();
        for of in ResourceType::all() {
            let asked = self.session.asks_for(of);
            if asked && self.settled[of] != index && self.session.is_settled(of) {
                self.settled[of] = index;
                self.entry.settled(of, index.unwrap_or_default());
            }
        }
        self.entry.update(&self.session);
        if !self.session.is_awaiting() {
            self.deadlines.ack = None;
        }
    }
}
