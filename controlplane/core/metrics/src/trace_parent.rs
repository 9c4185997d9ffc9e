//! The header `traceparent`: <https://www.w3.org/TR/trace-context/#traceparent-header>.

use std::fmt;

/// The span that a request continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    pub trace_id: u128,
    pub id: u64,
    /// Whether the trace is recorded.
    pub is_sampled: bool,
}

impl TraceParent {
    pub const HEADER: &str = "traceparent";

    /// Parses the value of the header. A request with an invalid one belongs to no trace.
    #[must_use]
    pub fn parse(header: &[u8]) -> Option<Self> {
        let mut fields = header.split(|byte| *byte == b'-');
        let mut number = |digits: usize| hex_id(fields.next().filter(|field| field.len() == digits)?);
        let version = number(2)?;
        let trace_id = number(32)?;
        let id = u64::try_from(number(16)?).ok()?;
        let flags = number(2)?;
        // Later versions may have more fields.
        let is_valid = version != 0xff && (version > 0 || fields.next().is_none()) && trace_id != 0 && id != 0;
        is_valid.then_some(Self { trace_id, id, is_sampled: flags & 1 == 1 })
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-0{}", self.trace_id, self.id, u8::from(self.is_sampled))
    }
}

/// Parses the ID of a trace or of a span, which has hexadecimal digits in lower case.
#[must_use]
pub fn hex_id(digits: &[u8]) -> Option<u128> {
    let is_hex = digits.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if !is_hex {
        return None;
    }
    u128::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    #[test]
    fn only_a_valid_header_is_continued() {
        let read = |header: &str| TraceParent::parse(header.as_bytes()).map(|parent| parent.to_string());
        let start = format!("{TRACE}-00000000000000b7");
        assert_eq!(read(&format!("00-{start}-03")), Some(format!("00-{start}-01")));
        assert_eq!(read(&format!("01-{start}-00-more")), Some(format!("00-{start}-00")));
        for wrong in [
            String::new(),
            format!("00-{start}"),
            format!("00-{start}-01-more"),
            format!("ff-{start}-01"),
            format!("00-{TRACE}-00000000000000B7-01"),
            format!("00-{TRACE}-+0000000000000b7-01"),
            format!("00-{TRACE}-0000000000000000-01"),
            format!("00-{:032}-00000000000000b7-01", 0),
        ] {
            assert_eq!(read(&wrong), None, "{wrong}");
        }
    }
}
