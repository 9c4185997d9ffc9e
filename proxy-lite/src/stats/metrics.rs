//! A snapshot of the proxy's statistics under Envoy's names, and its output formats. Without IO.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt::Write as _;

use regex::Regex;
use serde_json::{Value as Json, json};

use super::histogram::{Counts, QUANTILES, millis};
use super::labels::{self, Labels};

/// The name of a statistic in its parts: `cluster`, `api` and `upstream_rq_total` are `cluster.api.upstream_rq_total`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    scope: &'static str,
    of: String,
    rest: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Counter(u64),
    Gauge(u64),
    /// Histograms of response times, by the class of the HTTP status: 1xx to 5xx.
    Histogram(Box<[Counts; 5]>),
}

/// Statistics by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics(BTreeMap<Name, Value>);

/// The statistics of one cluster, listener or filter.
pub(super) struct Scope<'a> {
    metrics: &'a mut Metrics,
    scope: &'static str,
    of: String,
}

impl Scope<'_> {
    /// Adds the value of a statistic. Values of the same name are summed.
    pub(super) fn add(&mut self, rest: &str, value: Value) {
        let name = Name { scope: self.scope, of: self.of.clone(), rest: rest.to_owned() };
        match self.metrics.0.entry(name) {
            Entry::Vacant(entry) => drop(entry.insert(value)),
            Entry::Occupied(mut known) => match (known.get_mut(), value) {
                (Value::Counter(sum) | Value::Gauge(sum), Value::Counter(more) | Value::Gauge(more)) => *sum += more,
                (Value::Histogram(sums), Value::Histogram(more)) => {
                    sums.iter_mut().zip(more.iter()).for_each(|(sum, more)| *sum += more);
                }
                (known, value) => *known = value,
            },
        }
    }
}

impl Name {
    fn whole(&self) -> String {
        let Self { scope, of, rest } = self;
        if of.is_empty() { format!("{scope}.{rest}") } else { format!("{scope}.{of}.{rest}") }
    }

    /// The name of the Prometheus metric for a statistic, and the class of the HTTP responses (`2` for 2xx), if the
    /// metric has it as a label.
    fn family(&self) -> (String, Option<&str>) {
        let class = self.rest.strip_suffix("xx").and_then(|rest| rest.split_at_checked(rest.len().checked_sub(1)?));
        let (rest, class) = match class {
            Some((rest, class)) if rest.ends_with("_rq_") => (format!("{rest}xx"), Some(class)),
            Some(_) | None => (self.rest.clone(), None),
        };
        (format!("envoy_{}_{}", self.scope, rest.replace('.', "_")), class)
    }
}

impl Metrics {
    pub(super) fn scope(&mut self, scope: &'static str, of: &str) -> Scope<'_> {
        Scope { metrics: self, scope, of: of.to_owned() }
    }

    /// The statistics whose names match a regular expression.
    pub(crate) fn filtered(mut self, filter: &Regex) -> Self {
        self.0.retain(|name, _| filter.is_match(&name.whole()));
        self
    }

    /// The statistics that are not zero.
    pub(crate) fn used(mut self) -> Self {
        self.0.retain(|_, value| match value {
            Value::Counter(value) | Value::Gauge(value) => *value > 0,
            Value::Histogram(times) => times.iter().any(|counts| counts.total() > 0),
        });
        self
    }

    /// The statistics as text: a line for each value, histograms last.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        let mut histograms = String::new();
        for (name, value) in &self.0 {
            // Writing to a string cannot fail.
            let _ = match value {
                Value::Counter(value) | Value::Gauge(value) => writeln!(text, "{}: {value}", name.whole()),
                Value::Histogram(times) => writeln!(histograms, "{}: {}", name.whole(), summary(&sum(times))),
            };
        }
        text + &histograms
    }

    pub(crate) fn json(&self) -> String {
        let mut stats = Vec::new();
        let mut histograms = Vec::new();
        for (name, value) in &self.0 {
            match value {
                Value::Counter(value) | Value::Gauge(value) => {
                    stats.push(json!({ "name": name.whole(), "value": value }));
                }
                Value::Histogram(times) => {
                    let counts = sum(times);
                    let value = |percent| json!({ "interval": Json::Null, "cumulative": counts.quantile(percent) });
                    histograms.push(json!({ "name": name.whole(), "values": QUANTILES.map(value) }));
                }
            }
        }
        if !histograms.is_empty() {
            let histograms = json!({ "supported_quantiles": QUANTILES, "computed_quantiles": histograms });
            stats.push(json!({ "histograms": histograms }));
        }
        json!({ "stats": stats }).to_string()
    }

    /// The statistics in Prometheus's text format. Every time series has the labels of the proxy.
    pub(crate) fn prometheus(&self, proxy: &Labels) -> String {
        // The format requires the lines of a metric family to stand together, under one line with their type.
        let mut families: BTreeMap<String, (&str, String)> = BTreeMap::new();
        for (name, value) in &self.0 {
            let (family, class) = name.family();
            let labels = |class: Option<&str>| {
                let class = class.map(|class| ("envoy_response_code_class", class.to_owned()));
                let pairs = proxy.iter().cloned().chain(class).chain(labels::of_scope(name.scope, &name.of));
                let pairs = pairs.map(|(name, value)| format!("{name}=\"{}\"", escaped(&value)));
                pairs.collect::<Vec<_>>().join(",")
            };

            let kind = match value {
                Value::Counter(_) => "counter",
                Value::Gauge(_) => "gauge",
                Value::Histogram(_) => "histogram",
            };
            let (_, lines) = families.entry(family.clone()).or_insert((kind, String::new()));
            match value {
                // Writing to a string cannot fail.
                Value::Counter(value) | Value::Gauge(value) => {
                    let _ = writeln!(lines, "{family}{{{}}} {value}", labels(class));
                }
                Value::Histogram(times) => {
                    // There is one histogram for each class of status, beginning with 1xx.
                    let seen = times.iter().enumerate().filter(|(_, counts)| counts.total() > 0);
                    for (class, counts) in seen {
                        buckets(lines, &family, &labels(Some(&(class + 1).to_string())), counts);
                    }
                }
            }
        }

        let mut text = String::new();
        for (family, (kind, lines)) in &families {
            if !lines.is_empty() {
                let _ = write!(text, "# TYPE {family} {kind}\n{lines}");
            }
        }
        text
    }
}

fn sum(times: &[Counts; 5]) -> Counts {
    times.iter().fold(Counts::default(), |mut sum, counts| {
        sum += counts;
        sum
    })
}

/// The quantiles of a histogram in Envoy's text format: of the last interval, which this proxy does not keep, and of
/// all time.
fn summary(counts: &Counts) -> String {
    if counts.total() == 0 {
        return "No recorded values".to_owned();
    }
    let quantile = |percent| {
        let value = counts.quantile(percent).unwrap_or_default();
        format!("P{percent}(nan,{})", (value * 1000.0).round() / 1000.0)
    };
    QUANTILES.map(quantile).join(" ")
}

fn buckets(lines: &mut String, family: &str, labels: &str, counts: &Counts) {
    // Writing to a string cannot fail.
    for (bound, count) in counts.cumulative() {
        let _ = writeln!(lines, "{family}_bucket{{{labels},le=\"{bound}\"}} {count}");
    }
    let total = counts.total();
    let _ = writeln!(lines, "{family}_bucket{{{labels},le=\"+Inf\"}} {total}");
    let _ = writeln!(lines, "{family}_sum{{{labels}}} {}", millis(counts.sum_us));
    let _ = writeln!(lines, "{family}_count{{{labels}}} {total}");
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
