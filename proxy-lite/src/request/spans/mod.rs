//! The spans of requests, with the names and attributes that Envoy gives them.
//!
//! ```text
//! trace headers ─> Trace::begin ─┬─> the headers for the endpoint
//!                                └─end─> Span ─> queue of the thread ─export─> collector
//! ```

mod export;
mod headers;

use std::num::{NonZeroU64, NonZeroU128};
use std::sync::Arc;
use std::time::Duration;

use weft_metrics::TraceParent;

use super::record::RequestSummary;
use crate::clock;
use crate::config::{TraceProtocol, Tracer};
use crate::http1::request::ForwardedRequest;
use crate::listener::Http;
use crate::matcher::RequestAttributes as _;
use crate::upstream::Target;

pub(crate) use export::export;

/// The longest URL in a span, as in Envoy.
const URL_MAX: usize = 256;

/// The place of a request in its trace.
pub(super) struct Trace {
    protocol: TraceProtocol,
    own: TraceParent,
    parent_id: Option<u64>,
    /// `None`: the trace is not recorded.
    span: Option<Span>,
    /// The second span of a gateway, for its call of the endpoint.
    upstream: Option<Span>,
    propagates: bool,
}

/// A span with its destination.
#[derive(Clone)]
struct Span {
    tracer: Arc<Tracer>,
    collector: Arc<Target>,
    trace_id: u128,
    id: u64,
    parent_id: Option<u64>,
    name: String,
    is_server: bool,
    /// The time since 1970.
    start: Duration,
    duration: Duration,
    has_failed: bool,
    attributes: Vec<(&'static str, String)>,
}

impl Span {
    /// Starts the span of a sampled request. `context` has its trace id and span id.
    fn begin(
        tracer: &Arc<Tracer>,
        collector: &Arc<Target>,
        request: &ForwardedRequest<'_>,
        context: TraceParent,
        parent_id: Option<u64>,
    ) -> Self {
        let header = |name| text(&request.header(name).unwrap_or_default());
        let url = format!("{}://{}{}", header(":scheme"), header(":authority"), header(":path"));
        let mut attributes = vec![
            ("http.url", url.chars().take(URL_MAX).collect()),
            ("http.method", header(":method")),
            ("guid:x-request-id", header("x-request-id")),
        ];

        // The caller's SPIFFE id is the `URI` field of `x-forwarded-client-cert`.
        if let Some(certificate) = request.caller
            && let Some((_, fields)) = certificate.rsplit_once(";URI=")
            && let Some(id) = fields.split(';').next()
        {
            attributes.push(("peer.identity", id.to_owned()));
        }

        let is_server = request.is_secured || tracer.has_upstream_span;
        Self {
            tracer: Arc::clone(tracer),
            collector: Arc::clone(collector),
            trace_id: context.trace_id,
            id: context.id,
            parent_id,
            name: if is_server { "ingress".to_owned() } else { format!("egress {}", header(":authority")) },
            is_server,
            start: clock::since_1970(),
            duration: Duration::ZERO,
            has_failed: false,
            attributes,
        }
    }
}

impl Trace {
    /// Continues or begins the trace of a request. `None`: the trace headers pass unchanged, because the listener has no
    /// tracer or the caller does not record its trace.
    pub(super) fn begin(http: &Http, request: &ForwardedRequest<'_>) -> Option<Box<Self>> {
        let (tracer, collector) = http.tracer()?;
        let caller = headers::read(tracer.protocol, |name| request.header(name));
        if caller.is_sampled == Some(false) {
            return None;
        }

        // The trace id and the sampling decision are the caller's, if it has sent them.
        let (trace_id, parent_id) = caller.span.unzip();
        let own = TraceParent {
            trace_id: trace_id.unwrap_or_else(|| rand::random::<NonZeroU128>().get()),
            id: rand::random::<NonZeroU64>().get(),
            is_sampled: caller.is_sampled.unwrap_or_else(|| tracer.share.includes(rand::random())),
        };

        let span = own.is_sampled.then(|| Span::begin(tracer, collector, request, own, parent_id));
        Some(Box::new(Self {
            protocol: tracer.protocol,
            own,
            parent_id,
            span,
            upstream: None,
            propagates: tracer.propagates,
        }))
    }

    /// Notes the cluster of the request, and names this span in the head for the endpoint.
    pub(super) fn forward(&mut self, target: &Target, head: &mut Vec<u8>) {
        if let Some(span) = &mut self.span {
            span.attributes.push(("upstream_cluster.name", target.cluster.name.clone()));
            if span.tracer.has_upstream_span {
                self.parent_id = Some(span.id);
                self.own.id = rand::random::<NonZeroU64>().get();
                let id = self.own.id;
                let name = format!("router {} egress", target.cluster.name);
                self.upstream = Some(Span { id, parent_id: self.parent_id, name, is_server: false, ..span.clone() });
            }
        }
        if self.propagates {
            headers::write(self.protocol, self.own, self.parent_id, head);
        }
    }

    pub(super) fn end(self, duration: Duration, summary: &RequestSummary) {
        // As in Envoy, a request without a response has the status 0.
        let status = summary.status.unwrap_or_default();
        for mut span in self.upstream.into_iter().chain(self.span) {
            span.attributes.push(("http.status_code", status.to_string()));
            span.attributes.push(("response_flags", summary.flags.short()));
            export::enqueue(Span { duration, has_failed: status == 0 || status >= 500, ..span });
        }
    }
}

/// The beginning of a header's value, so that waiting spans take little memory.
fn text(value: &[u8]) -> String {
    String::from_utf8_lossy(value.get(..URL_MAX).unwrap_or(value)).into_owned()
}
