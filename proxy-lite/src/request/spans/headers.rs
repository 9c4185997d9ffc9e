//! Trace headers: W3C's `traceparent`, and those of [B3](https://github.com/openzipkin/b3-propagation).

use weft_metrics::{TraceParent, hex_id};

use crate::config::TraceProtocol;
use crate::http1::head::{remove, set, value};

const TRACE_ID: &str = "x-b3-traceid";
const SPAN_ID: &str = "x-b3-spanid";
const PARENT_ID: &str = "x-b3-parentspanid";
const SAMPLED: &str = "x-b3-sampled";
/// `TRACE-SPAN[-SAMPLED[-PARENT]]`, or only `SAMPLED`.
const SINGLE: &str = "b3";

/// What the headers of a request say about its trace.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct CallerTrace {
    /// The IDs of the trace and of the caller's span.
    pub(super) span: Option<(u128, u64)>,
    /// `None`: the caller leaves the decision to this proxy.
    pub(super) is_sampled: Option<bool>,
}

/// Reads the trace headers of a request. B3's come first, as in Envoy.
pub(super) fn read<V: AsRef<[u8]>>(protocol: TraceProtocol, header: impl Fn(&str) -> Option<V>) -> CallerTrace {
    let b3 = if protocol == TraceProtocol::Zipkin { read_b3(&header) } else { CallerTrace::default() };
    match header(TraceParent::HEADER).and_then(|value| TraceParent::parse(value.as_ref())) {
        Some(TraceParent { trace_id, id, is_sampled }) if b3.span.is_none() => {
            CallerTrace { span: Some((trace_id, id)), is_sampled: Some(is_sampled) }
        }
        Some(_) | None => b3,
    }
}

/// Reads the caller's trace from B3 headers. The single header, `TRACE-SPAN-SAMPLED` or only the sampling decision,
/// overrides the separate ones.
fn read_b3<V: AsRef<[u8]>>(header: &impl Fn(&str) -> Option<V>) -> CallerTrace {
    let single = header(SINGLE);
    let separate = [TRACE_ID, SPAN_ID, SAMPLED].map(header);
    let [trace, span, sampled] = match single.as_ref().map(AsRef::as_ref) {
        Some(decision @ [_]) => [None, None, Some(decision)],
        Some(single) => {
            let mut fields = single.split(|byte| *byte == b'-');
            [fields.next(), fields.next(), fields.next()]
        }
        None => separate.each_ref().map(|value| value.as_ref().map(AsRef::as_ref)),
    };

    let id = |digits: Option<&[u8]>| hex_id(digits?).filter(|id| *id != 0);
    let trace_id = id(trace);
    let span_id = id(span).and_then(|id| u64::try_from(id).ok());
    CallerTrace {
        span: trace_id.zip(span_id),
        is_sampled: match sampled {
            Some(b"1" | b"true" | b"d") => Some(true),
            Some(b"0" | b"false") => Some(false),
            Some(_) | None => None,
        },
    }
}

/// Replaces the trace headers in the head of a request by those of the span `own`.
pub(super) fn write(protocol: TraceProtocol, own: TraceParent, parent_id: Option<u64>, head: &mut Vec<u8>) {
    // The state belongs to the trace that the caller's `traceparent` names (W3C Trace Context, 3.3).
    let former = value(head, TraceParent::HEADER).and_then(TraceParent::parse);
    if former.is_none_or(|former| former.trace_id != own.trace_id) {
        remove(head, "tracestate");
    }
    set(head, TraceParent::HEADER, own.to_string().as_bytes());
    if protocol == TraceProtocol::Zipkin {
        remove(head, SINGLE);
        set(head, TRACE_ID, b3_trace_id(own.trace_id).as_bytes());
        set(head, SPAN_ID, format!("{:016x}", own.id).as_bytes());
        set(head, SAMPLED, if own.is_sampled { b"1" } else { b"0" });
        match parent_id {
            Some(id) => set(head, PARENT_ID, format!("{id:016x}").as_bytes()),
            None => remove(head, PARENT_ID),
        }
    }
}

/// The ID of a trace with 64 bits keeps its length.
pub(super) fn b3_trace_id(id: u128) -> String {
    if u64::try_from(id).is_ok() { format!("{id:016x}") } else { format!("{id:032x}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_trace_does_not_inherit_the_state_of_another_one() {
        let parent = |trace: u8| format!("traceparent: 00-{trace:032x}-0000000000000002-01\r\n");
        for (lines, stays) in [(parent(1), true), (parent(0), false), (parent(7), false), (String::new(), false)] {
            let mut head = format!("GET / HTTP/1.1\r\n{lines}TraceState: a=b\r\n\r\n").into_bytes();
            write(TraceProtocol::Otlp, TraceParent { trace_id: 1, id: 3, is_sampled: true }, None, &mut head);
            assert_eq!(value(&head, "tracestate").is_some(), stays, "{lines}");
        }
    }

    #[test]
    fn b3_headers_of_both_forms_are_read_and_invalid_ones_begin_a_new_trace() {
        let w3c = "traceparent: 00-00000000000000000000000000000001-0000000000000002-00";
        let separate = "x-b3-traceid: 00000000000000aa\r\nx-b3-spanid: 00000000000000bb";
        for (protocol, lines, span, is_sampled) in [
            (TraceProtocol::Zipkin, format!("{separate}\r\n{w3c}"), Some((0xaa, 0xbb)), None),
            (TraceProtocol::Otlp, format!("{separate}\r\n{w3c}"), Some((1, 2)), Some(false)),
            (TraceProtocol::Zipkin, w3c.to_owned(), Some((1, 2)), Some(false)),
            (
                TraceProtocol::Zipkin,
                "b3: 00000000000000aa-00000000000000bb-d".to_owned(),
                Some((0xaa, 0xbb)),
                Some(true),
            ),
            (TraceProtocol::Zipkin, "b3: 0".to_owned(), None, Some(false)),
            (TraceProtocol::Zipkin, "b3: xyz-".to_owned(), None, None),
            (TraceProtocol::Zipkin, format!("b3: {}-1", "f".repeat(33)), None, None),
        ] {
            let head = format!("GET / HTTP/1.1\r\n{lines}\r\n\r\n");
            let found = read(protocol, |name| value(head.as_bytes(), name));
            assert_eq!(found, CallerTrace { span, is_sampled }, "{lines}");
        }
    }
}
