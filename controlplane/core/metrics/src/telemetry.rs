//! Which metrics are shown, under which names, and where they are sent.

use crate::push::Sink;

/// Consul's `telemetry` block of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Telemetry {
    /// The prefix of all metric names; may be empty.
    pub prefix: String,
    /// The host name that gauges for statsd and statsite contain, so that agents do not overwrite each other's values.
    pub host: Option<String>,
    /// Whether the gauges of `/v1/agent/metrics` contain the host name, too.
    pub has_host_in_json: bool,
    /// Whether Prometheus' format is enabled: `prometheus_retention_time` is above zero.
    pub prometheus: bool,
    /// Prefixes of metric names to show (true) or hide (false). The longest matching prefix decides; of two equal ones,
    /// the one that hides.
    pub filters: Vec<(String, bool)>,
    /// Whether metrics whose names match no filter are shown.
    pub filter_default: bool,
    /// The systems that metrics are sent to.
    pub sinks: Vec<Sink>,
    /// `HOST:PORT` of the collector of the agent's own spans; `None`: the agent makes no spans.
    pub otlp_endpoint: Option<String>,
    /// The share of the requests without a trace for which the agent begins one.
    pub trace_millionths: u32,
}

impl Default for Telemetry {
    fn default() -> Self {
        Self {
            prefix: "consul".to_owned(),
            host: None,
            has_host_in_json: false,
            prometheus: false,
            filters: Vec::new(),
            filter_default: true,
            sinks: Vec::new(),
            otlp_endpoint: None,
            trace_millionths: 10_000,
        }
    }
}

impl Telemetry {
    /// A metric's name with the configured prefix.
    pub(crate) fn full(&self, name: &str) -> String {
        if self.prefix.is_empty() { name.to_owned() } else { format!("{}.{name}", self.prefix) }
    }

    /// Whether the filters show a metric with this full name.
    pub(crate) fn shows(&self, name: &str) -> bool {
        let fitting = self.filters.iter().filter(|(beginning, _)| name.starts_with(beginning));
        fitting
            .max_by_key(|(beginning, shown)| (beginning.len(), !shown))
            .map_or(self.filter_default, |(_, shown)| *shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_beginning_decides_what_is_shown() {
        let filters = vec![("consul.raft".to_owned(), false), ("consul.raft.apply".to_owned(), true)];
        let telemetry = Telemetry { filters, ..Telemetry::default() };
        let shown =
            ["consul.kvs.apply", "consul.raft.commitTime", "consul.raft.apply"].map(|name| telemetry.shows(name));
        assert_eq!(shown, [true, false, true]);
        assert!(!Telemetry { filter_default: false, ..telemetry }.shows("consul.kvs.apply"));
    }

    #[test]
    fn a_block_wins_over_an_allowance_of_the_same_beginning() {
        let allowed = ("consul.raft".to_owned(), true);
        let blocked = ("consul.raft".to_owned(), false);
        for filters in [vec![allowed.clone(), blocked.clone()], vec![blocked, allowed]] {
            assert!(!Telemetry { filters, ..Telemetry::default() }.shows("consul.raft.apply"));
        }
    }

    #[test]
    fn without_a_prefix_names_are_their_own_words() {
        assert_eq!(Telemetry { prefix: String::new(), ..Telemetry::default() }.full("raft.apply"), "raft.apply");
    }
}
