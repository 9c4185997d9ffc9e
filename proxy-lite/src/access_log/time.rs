//! Times as the access log operator `START_TIME` writes them: `strftime` with Envoy's additions for fractions of a
//! second.

use std::time::SystemTime;

use jiff::Timestamp;
use jiff::fmt::strtime;
use jiff::tz::TimeZone;

/// The format and the time zone of a time in an access log.
#[derive(Clone, Debug)]
pub(super) struct TimeFormat {
    /// The `strftime` format; `None`: Envoy's own form, `2026-01-02T03:04:05.678Z`.
    format: Option<String>,
    zone: TimeZone,
}

impl TimeFormat {
    /// Parses the format of a time in an access log; `None`: the format is invalid.
    pub(super) fn parse(format: Option<&str>, zone: TimeZone) -> Option<Self> {
        let format = match format {
            None | Some("") if zone == TimeZone::UTC => None,
            None | Some("") => Some("%Y-%m-%dT%H:%M:%S.%3f%z".to_owned()),
            Some(format) => Some(translate(format)),
        };
        let parsed = Self { format, zone };
        parsed.write(SystemTime::UNIX_EPOCH).map(|_| parsed)
    }

    pub(super) fn write(&self, time: SystemTime) -> Option<String> {
        let time = Timestamp::try_from(time).ok()?;
        match &self.format {
            None => Some(format!("{time:.3}")),
            Some(format) => strtime::format(format, &time.to_zoned_datetime(self.zone.clone())).ok(),
        }
    }
}

/// Translates Envoy's specifiers for fractions of a second to those of the crate `jiff`.
fn translate(format: &str) -> String {
    // `%%` is an escaped percent sign, which begins no specifier.
    let parts = format.split("%%").map(|part| {
        let mut part = part.replace("%f", "%9f").replace("%Ez", "%:z").replace("%E*S", "%S%.f").replace("%E*f", "%f");
        for digits in 1..=9 {
            part = part.replace(&format!("%E{digits}S"), &format!("%S%.{digits}f"));
            part = part.replace(&format!("%E{digits}f"), &format!("%{digits}f"));
        }
        part
    });
    parts.collect::<Vec<_>>().join("%%")
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn times_are_written_as_envoy_writes_them() {
        // The example time of Envoy's documentation.
        let time = SystemTime::UNIX_EPOCH + Duration::new(1_527_590_590, 528_999_123);
        for (format, written) in [
            (None, "2018-05-29T10:43:10.528Z"),
            (Some("%Y/%m/%dT%H:%M:%S%z"), "2018/05/29T10:43:10+0000"),
            (Some("%s"), "1527590590"),
            (Some("%s.%3f"), "1527590590.528"),
            (Some("%s.%6f"), "1527590590.528999"),
            (Some("%s.%f"), "1527590590.528999123"),
            (Some("%E3S %E6S 100%%"), "10.528 10.528999 100%"),
            (Some("%d/%b/%Y:%T %Ez"), "29/May/2018:10:43:10 +00:00"),
        ] {
            let format = TimeFormat::parse(format, TimeZone::UTC).unwrap();
            assert_eq!(format.write(time).unwrap(), written, "{format:?}");
        }
        assert!(TimeFormat::parse(Some("%!"), TimeZone::UTC).is_none());
    }
}
