//! Reads the fields of OTLP's metrics that edges need, in place. Decoding the generated messages would allocate hundreds of
//! times for each report, and a server gets thousands of reports in a second.

use prost::encoding::{WireType, decode_key, decode_varint};

/// `AGGREGATION_TEMPORALITY_DELTA` as a varint.
const DELTA: &[u8] = &[1];

/// An encoded `ResourceMetrics`.
#[derive(Clone, Copy)]
pub(super) struct ResourceMetrics<'a>(pub(super) &'a [u8]);

/// The first point of a metric. Sums and histograms are deltas.
pub(super) enum Point<'a> {
    Gauge(Number),
    Sum(Number),
    Histogram(Histogram<'a>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Number {
    pub(super) start_nanos: u64,
    pub(super) end_nanos: u64,
    /// `None` unless the value is a whole number of at least 0.
    pub(super) value: Option<u64>,
}

/// An encoded `HistogramDataPoint`.
#[derive(Clone, Copy)]
pub(super) struct Histogram<'a>(&'a [u8]);

impl<'a> ResourceMetrics<'a> {
    /// The text of an attribute of the resource.
    pub(super) fn attribute(self, key: &str) -> Option<&'a str> {
        let pair = field(field(self.0, 1).next()?, 1).find(|pair| field(pair, 1).next() == Some(key.as_bytes()))?;
        str::from_utf8(field(field(pair, 2).next()?, 1).next()?).ok()
    }

    /// Whether the message and its scopes have only valid fields, so that no metric is missed.
    pub(super) fn is_complete(self) -> bool {
        let ends_with_field = |message: &[u8]| {
            fields(message)
                .last()
                .map_or(message.is_empty(), |(_, last)| last.as_ptr_range().end == message.as_ptr_range().end)
        };
        ends_with_field(self.0) && field(self.0, 2).all(ends_with_field)
    }

    /// The metrics of all scopes with their names; `None` for those of another type.
    pub(super) fn metrics(self) -> impl Iterator<Item = Option<(&'a str, Point<'a>)>> {
        field(self.0, 2).flat_map(|scope| field(scope, 2)).map(metric)
    }
}

impl Point<'_> {
    /// A sum that tells no interval.
    pub(super) fn increase(value: u64) -> Self {
        Self::Sum(Number { value: Some(value), ..Number::default() })
    }
}

impl Histogram<'_> {
    /// The sum of all values, if the proxy reports it.
    pub(super) fn sum(self) -> Option<f64> {
        field(self.0, 5).find_map(fixed).map(f64::from_bits).filter(|sum| sum.is_finite() && *sum >= 0.0)
    }

    /// The upper bound and the count of each bucket.
    pub(super) fn buckets(self) -> impl Iterator<Item = (f64, u64)> {
        let numbers = move |tag| field(self.0, tag).flat_map(|packed| packed.chunks(8)).filter_map(fixed);
        numbers(7).map(f64::from_bits).chain([f64::INFINITY]).zip(numbers(6))
    }
}

fn metric(message: &[u8]) -> Option<(&str, Point<'_>)> {
    let mut name = None;
    let mut point = None;
    for (tag, value) in fields(message) {
        let first = || field(value, 1).next();
        let of_delta = || if field(value, 2).next() == Some(DELTA) { first() } else { None };
        match tag {
            1 => name = str::from_utf8(value).ok(),
            5 => point = Some(Point::Gauge(number(first()?)?)),
            7 => point = Some(Point::Sum(number(of_delta()?)?)),
            9 => point = Some(Point::Histogram(Histogram(of_delta()?))),
            _ => {}
        }
    }
    name.zip(point)
}

fn number(message: &[u8]) -> Option<Number> {
    let mut point = Number::default();
    for (tag, value) in fields(message) {
        match tag {
            2 => point.start_nanos = fixed(value)?,
            3 => point.end_nanos = fixed(value)?,
            6 => point.value = fixed(value).filter(|bits| bits.cast_signed() >= 0),
            _ => {}
        }
    }
    Some(point)
}

fn fixed(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_le_bytes)
}

fn field(message: &[u8], wanted: u32) -> impl Iterator<Item = &[u8]> {
    fields(message).filter(move |(tag, _)| *tag == wanted).map(|(_, value)| value)
}

/// The tag and the bytes of each field, up to the first invalid one.
fn fields(mut rest: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    let next = move || {
        if rest.is_empty() {
            return None;
        }
        let (tag, wire_type) = decode_key(&mut rest).ok()?;
        let length = match wire_type {
            WireType::Varint => rest.iter().position(|byte| byte & 0x80 == 0)? + 1,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        Some((tag, rest.split_off(..length)?))
    };
    std::iter::from_fn(next).fuse()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use weft_proto::otlp::metrics::v1::metric::Data;
    use weft_proto::otlp::metrics::v1::number_data_point::Value;
    use weft_proto::otlp::metrics::v1::{self as wire, HistogramDataPoint, NumberDataPoint, ScopeMetrics, Sum};

    use super::*;

    #[test]
    fn the_generated_messages_are_read_and_a_truncated_one_has_no_metric() {
        let sum = |value, aggregation_temporality| {
            let point = NumberDataPoint { time_unix_nano: 9, value: Some(Value::AsInt(value)), ..Default::default() };
            Data::Sum(Sum { data_points: vec![point], aggregation_temporality, is_monotonic: true })
        };
        let times = HistogramDataPoint { bucket_counts: vec![3, 4], explicit_bounds: vec![0.5], ..Default::default() };
        let times = Data::Histogram(wire::Histogram { data_points: vec![times], aggregation_temporality: 1 });
        let metric = |data| wire::Metric { name: "m".to_owned(), data: Some(data), ..Default::default() };
        let metrics = [sum(7, 1), sum(-1, 1), sum(7, 2), times].map(metric).into();
        let scope_metrics = vec![ScopeMetrics { metrics, ..Default::default() }];
        let bytes = wire::ResourceMetrics { scope_metrics, ..Default::default() }.encode_to_vec();

        let read: Vec<_> = ResourceMetrics(&bytes).metrics().collect();
        let [Some(("m", Point::Sum(seven))), Some((_, Point::Sum(negative))), None, Some((_, Point::Histogram(times)))] =
            read[..]
        else {
            panic!("other metrics were read")
        };
        assert_eq!((seven, negative.value), (Number { start_nanos: 0, end_nanos: 9, value: Some(7) }, None));
        assert_eq!(Vec::from_iter(times.buckets()), [(0.5, 3), (f64::INFINITY, 4)]);
        assert!((0..bytes.len()).all(|end| ResourceMetrics(&bytes[..end]).metrics().count() == 0));
        assert!((1..=bytes.len()).all(|end| ResourceMetrics(&bytes[..end]).is_complete() == (end == bytes.len())));
    }
}
