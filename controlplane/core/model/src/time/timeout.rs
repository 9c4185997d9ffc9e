//! Timeouts of requests, which a negative duration turns off, as in Consul.

use std::fmt;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::go_duration::{DurationVisitor, GoDuration};

/// A timeout as it was written. Zero means "not set". A negative one is ordered after all others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timeout {
    is_negative: bool,
    length: GoDuration,
}

impl Timeout {
    fn new(is_negative: bool, length: GoDuration) -> Self {
        Self { is_negative: is_negative && !length.is_zero(), length }
    }

    #[must_use]
    pub fn is_zero(&self) -> bool {
        self.length.is_zero()
    }

    #[must_use]
    pub const fn is_off(&self) -> bool {
        self.is_negative
    }

    /// The time limit; `None`: the timeout is not set, or turned off.
    #[must_use]
    pub fn limit(self) -> Option<GoDuration> {
        (!self.is_negative && !self.is_zero()).then_some(self.length)
    }

    /// The value of Go's `time.Duration`.
    #[must_use]
    pub fn nanoseconds(self) -> i64 {
        let length = i64::try_from(self.length.0.as_nanos()).unwrap_or(i64::MAX);
        if self.is_negative { -length } else { length }
    }
}

impl Serialize for Timeout {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{}{}", if self.is_negative { "-" } else { "" }, self.length))
    }
}

impl<'de> Deserialize<'de> for Timeout {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TimeoutVisitor)
    }
}

struct TimeoutVisitor;

impl Visitor<'_> for TimeoutVisitor {
    type Value = Timeout;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        DurationVisitor.expecting(f)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Timeout, E> {
        match text.strip_prefix('-').map(GoDuration::parse) {
            Some(Ok(length)) => Ok(Timeout::new(true, length)),
            Some(Err(_)) | None => Ok(Timeout::new(false, DurationVisitor.visit_str(text)?)),
        }
    }

    fn visit_u64<E: de::Error>(self, nanos: u64) -> Result<Timeout, E> {
        Ok(Timeout::new(false, DurationVisitor.visit_u64(nanos)?))
    }

    fn visit_i64<E: de::Error>(self, nanos: i64) -> Result<Timeout, E> {
        Ok(Timeout::new(nanos < 0, DurationVisitor.visit_u64(nanos.unsigned_abs())?))
    }

    fn visit_f64<E: de::Error>(self, nanos: f64) -> Result<Timeout, E> {
        Ok(Timeout::new(nanos < 0.0, DurationVisitor.visit_f64(nanos.abs())?))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_negative_timeout_is_off_and_reads_back_as_written() {
        let read = |value| serde_json::from_value::<Timeout>(value);
        let [unset, short, off] = [json!("-0s"), json!("5s"), json!(-1_000_000_000)].map(|value| read(value).unwrap());
        assert_eq!(json!([unset, short, off]), json!(["0s", "5s", "-1s"]));
        assert_eq!([unset, short, off].map(Timeout::limit), [None, Some(GoDuration::from_secs(5)), None]);
        assert!(short < off && read(json!("-1s")).unwrap() == off && off.nanoseconds() == -1_000_000_000);
        assert!(["-", "--1s", "-1"].iter().all(|text| read(json!(text)).is_err()));
    }

    #[test]
    fn a_duration_that_could_not_be_read_again_is_refused() {
        let longest: Timeout = serde_json::from_value(json!(i64::MAX)).unwrap();
        assert!(serde_json::from_value::<Timeout>(json!(longest)).is_ok());
        for nanos in [json!(u64::MAX), json!(1e30), json!(-1e30)] {
            assert!(serde_json::from_value::<Timeout>(nanos).is_err());
        }
    }
}
