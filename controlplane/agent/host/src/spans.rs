//! The agent's own spans: one for each sampled REST request, and one for each command that such a request proposes.
//!
//! ```text
//! traceparent ─> Spans::of_request ─> ActiveSpan ─drop─> bounded queue ─> the exporter of the server crate
//! ```
//!
//! Spans contain only names from the program and numbers, so no token, key or name of a user reaches a collector.

use std::num::{NonZeroU64, NonZeroU128};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use http::header::{HeaderMap, HeaderValue};
use tokio::sync::mpsc;
use weft_metrics::{Counter, TraceParent};
use weft_model::Timestamp;

/// The number of spans that wait for the exporter. Further spans are dropped.
const QUEUE_MAX: usize = 4096;

/// The source of an agent's spans. It makes none before [`Spans::start`].
#[derive(Default)]
pub struct Spans(OnceLock<Arc<Recorder>>);

struct Recorder {
    millionths: u32,
    queue: mpsc::Sender<Span>,
    dropped: Counter,
}

/// A span that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    pub trace_id: u128,
    pub id: u64,
    pub parent_id: Option<u64>,
    pub start: Timestamp,
    pub duration: Duration,
    pub work: Work,
}

/// The work that a span measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A REST request. It has no status if the client has left before the answer.
    Request { method: &'static str, route: &'static str, is_blocking: bool, status: Option<u16> },
    /// A command, from its proposal until this agent has applied it. It has no index if it has failed.
    Command { kind: &'static str, index: Option<u64> },
}

/// A span that ends when it is dropped.
pub struct ActiveSpan {
    span: Span,
    begun: Instant,
    recorder: Arc<Recorder>,
}

impl Spans {
    /// Starts to make spans for this share of the requests without a trace, and returns their queue. `dropped` counts
    /// the spans for which the queue is full. Only the first call has an effect.
    pub fn start(&self, millionths: u32, dropped: Counter) -> mpsc::Receiver<Span> {
        let (queue, spans) = mpsc::channel(QUEUE_MAX);
        drop(self.0.set(Arc::new(Recorder { millionths, queue, dropped })));
        spans
    }

    /// Begins the span of a request if it is sampled. The decision in a caller's `traceparent` holds. The header then
    /// names the new span, for the case that the request is forwarded.
    pub fn of_request(&self, headers: &mut HeaderMap, work: impl FnOnce() -> Work) -> Option<ActiveSpan> {
        let recorder = self.0.get()?;
        let (trace_id, parent_id) =
            match headers.get(TraceParent::HEADER).and_then(|value| TraceParent::parse(value.as_bytes())) {
                Some(parent) => parent.is_sampled.then_some((parent.trace_id, Some(parent.id)))?,
                None if rand::random_range(0..1_000_000) < recorder.millionths => {
                    (rand::random::<NonZeroU128>().get(), None)
                }
                None => return None,
            };
        let active = ActiveSpan::begin(recorder, trace_id, parent_id, work());
        headers.insert(TraceParent::HEADER, HeaderValue::try_from(active.as_parent().to_string()).ok()?);
        Some(active)
    }

    /// Begins the span of a command that a request with a span proposes.
    pub fn of_command(&self, parent: TraceParent, kind: &'static str) -> Option<ActiveSpan> {
        Some(ActiveSpan::begin(self.0.get()?, parent.trace_id, Some(parent.id), Work::Command { kind, index: None }))
    }
}

impl ActiveSpan {
    fn begin(recorder: &Arc<Recorder>, trace_id: u128, parent_id: Option<u64>, work: Work) -> Self {
        let id = rand::random::<NonZeroU64>().get();
        let span = Span { trace_id, id, parent_id, start: crate::now(), duration: Duration::ZERO, work };
        Self { span, begun: Instant::now(), recorder: Arc::clone(recorder) }
    }

    pub fn as_parent(&self) -> TraceParent {
        TraceParent { trace_id: self.span.trace_id, id: self.span.id, is_sampled: true }
    }

    /// Ends the span of a request with the status of its answer.
    pub fn answered(mut self, code: u16) {
        if let Work::Request { status, .. } = &mut self.span.work {
            *status = Some(code);
        }
    }

    /// Ends the span of a command with its Raft index.
    pub fn applied(mut self, at: u64) {
        if let Work::Command { index, .. } = &mut self.span.work {
            *index = Some(at);
        }
    }
}

impl Drop for ActiveSpan {
    fn drop(&mut self) {
        if self.recorder.queue.try_send(Span { duration: self.begun.elapsed(), ..self.span }).is_err() {
            self.recorder.dropped.increment();
        }
    }
}

#[cfg(test)]
mod tests {
    use weft_metrics::{Metrics, Telemetry};

    use super::*;

    fn work() -> Work {
        Work::Request { method: "GET", route: "/v1/kv/{key}", is_blocking: false, status: None }
    }

    #[test]
    fn a_full_queue_drops_spans_and_counts_them() {
        let spans = Spans::default();
        let metrics = Metrics::default();
        assert!(spans.of_request(&mut HeaderMap::new(), work).is_none());
        let queue = spans.start(1_000_000, metrics.counter("dropped", vec![]));
        for _ in 0..QUEUE_MAX + 3 {
            drop(spans.of_request(&mut HeaderMap::new(), work));
        }
        assert_eq!(queue.len(), QUEUE_MAX);
        assert!(metrics.prometheus(&Telemetry::default(), vec![]).contains("\nconsul_dropped 3\n"));
    }
}
