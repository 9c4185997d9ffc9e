//! One metric in statsd's protocol, with Consul's name.

use std::time::Duration;

use crate::{Labels, Telemetry};

/// A metric with its name and value, to be sent to statsd or a similar system.
pub(super) struct Line {
    name: String,
    /// The metric's name for statsd and statsite. For gauges it contains the host name, if one is configured.
    name_with_host: String,
    labels: Labels,
    kind: Kind,
}

pub(super) enum Kind {
    Gauge(f64),
    Count,
    Time(Duration),
}

impl Line {
    /// Converts a metric to a line of statsd's protocol; `None` if the configured filters hide the metric.
    pub(super) fn new(telemetry: &Telemetry, name: &str, labels: Labels, kind: Kind) -> Option<Self> {
        // Counts and times of several agents add up, but a gauge would overwrite that of another agent, so its name
        // contains the host name.
        let name_with_host = match (&kind, &telemetry.host) {
            (Kind::Gauge(_), Some(host)) => telemetry.full(&format!("{host}.{name}")),
            (Kind::Gauge(_) | Kind::Count | Kind::Time(_), _) => telemetry.full(name),
        };
        let name = telemetry.full(name);
        telemetry.shows(&name).then_some(Self { name, name_with_host, labels, kind })
    }

    /// The line for statsd and statsite, which have no labels: the label values become parts of the metric's name.
    pub(super) fn flat(&self) -> String {
        let labels = self.labels.iter().map(|(_, value)| value.as_str());
        let parts = std::iter::once(self.name_with_host.as_str()).chain(labels);
        let name = parts.collect::<Vec<_>>().join(".").replace([':', ' ', '|', '\n'], "_");
        // A gauge with a sign changes the previous value, so it is set to 0 first:
        // <https://github.com/statsd/statsd/blob/master/docs/metric_types.md>.
        let first = if matches!(self.kind, Kind::Gauge(value) if value < 0.0) {
            format!("{name}:0|g\n")
        } else {
            String::new()
        };
        format!("{first}{name}:{}\n", self.value())
    }

    /// The line for DogStatsD, with the labels and `more` as tags. Datadog's agent adds the host name and accepts
    /// negative gauges.
    pub(super) fn tagged(&self, more: &[String]) -> String {
        let own = self.labels.iter().map(|(label, value)| format!("{label}:{}", value.replace([',', '|', '\n'], "_")));
        let tags: Vec<_> = own.chain(more.iter().cloned()).collect();
        let tags = if tags.is_empty() { String::new() } else { format!("|#{}", tags.join(",")) };
        format!("{}:{}{tags}\n", self.name, self.value())
    }

    fn value(&self) -> String {
        match self.kind {
            Kind::Gauge(value) => format!("{value:.6}|g"),
            Kind::Count => "1|c".to_owned(),
            Kind::Time(took) => format!("{:.6}|ms", took.as_secs_f64() * 1000.0),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_written_as_each_of_them_reads_it() {
        let labels = || vec![("method", "GET".to_owned()), ("path", "v1/kv/".to_owned())];
        let usual = Telemetry::default();
        let line = |kind| Line::new(&usual, "api.http", labels(), kind).unwrap();
        let took = Kind::Time(Duration::from_micros(1500));
        assert_eq!(line(took).flat(), "consul.api.http.GET.v1/kv/:1.500000|ms\n");
        let tags = ["a:b".to_owned(), "c".to_owned()];
        assert_eq!(line(Kind::Count).tagged(&tags), "consul.api.http:1|c|#method:GET,path:v1/kv/,a:b,c\n");
        let plain = Line::new(&usual, "raft.peers", vec![], Kind::Gauge(3.0)).unwrap();
        assert_eq!(
            (plain.flat(), plain.tagged(&[])),
            ("consul.raft.peers:3.000000|g\n".to_owned(), "consul.raft.peers:3.000000|g\n".to_owned())
        );
        let named = Telemetry { host: Some("web-1".to_owned()), ..usual.clone() };
        let below_zero = Line::new(&named, "mesh.active-root-ca.expiry", vec![], Kind::Gauge(-2.5)).unwrap();
        let name = "consul.web-1.mesh.active-root-ca.expiry";
        assert_eq!(below_zero.flat(), format!("{name}:0|g\n{name}:-2.500000|g\n"));
        assert_eq!(below_zero.tagged(&[]), "consul.mesh.active-root-ca.expiry:-2.500000|g\n");
        let count = Line::new(&named, "raft.apply", vec![], Kind::Count).unwrap();
        assert_eq!(count.flat(), "consul.raft.apply:1|c\n", "counts of agents add up");
        let hidden = Telemetry { filter_default: false, ..usual };
        assert!(Line::new(&hidden, "raft.peers", vec![], Kind::Count).is_none());
    }
}
