//! The nearly reached limits that client agents and proxies report to their server, as in `open_files=900/1024,taps=7/8`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{Limit, Usage, fullest};

/// The OTLP resource attribute in which a proxy sends its report.
pub const ATTRIBUTE: &str = "weft.limits";

/// How long a report counts. The slowest proxies report once a minute.
const KEPT: Duration = Duration::from_secs(90);

/// The number of reports that a server keeps. In a full table, the oldest makes room.
const REPORTS_MAX: usize = 256;
/// The size limit of a report with the names of its sender.
const BYTES_MAX: usize = 2048;

/// The reports that this process has received.
pub static RECEIVED: Reports = Reports(Mutex::new(BTreeMap::new()));

/// The last report of each node and proxy ID.
#[derive(Default)]
pub struct Reports(Mutex<BTreeMap<(String, String), Report>>);

struct Report {
    usage: Vec<Usage>,
    received: Instant,
}

/// The text of a report, which is empty if no limit is near.
#[must_use]
pub fn write(all: &[Usage]) -> String {
    let near = all.iter().filter(|usage| usage.is_near());
    Vec::from_iter(near.map(|usage| format!("{}={}/{}", usage.limit.row().name, usage.used, usage.max))).join(",")
}

/// `None` also for a limit that only a later version knows.
fn read_item(item: &str) -> Option<Usage> {
    let (name, figures) = item.split_once('=')?;
    let (used, max) = figures.split_once('/')?;
    Some(Limit::named(name)?.usage(used.parse().ok()?, max.parse().ok()?))
}

impl Reports {
    /// Replaces the report of a proxy, or that of the node's agent if `proxy` is empty.
    pub fn record(&self, node: &str, proxy: &str, text: &str, now: Instant) {
        if node.len() + proxy.len() + text.len() > BYTES_MAX {
            return;
        }
        let usage = fullest(text.split(',').filter_map(read_item).filter(Usage::is_near).collect());
        let sender = (node.to_owned(), proxy.to_owned());

        let mut reports = self.0.lock();
        if usage.is_empty() {
            reports.remove(&sender);
            return;
        }

        reports.insert(sender, Report { usage, received: now });
        if reports.len() > REPORTS_MAX {
            let oldest = reports.iter().min_by_key(|(_, report)| report.received).map(|(sender, _)| sender.clone());
            reports.remove(&oldest.unwrap_or_default());
        }
    }

    /// Each reported usage with its node. Its object is the proxy.
    #[must_use]
    pub fn current(&self, now: Instant) -> Vec<(String, Usage)> {
        let mut reports = self.0.lock();
        reports.retain(|_, report| now < report.received + KEPT);

        let mut all = Vec::new();
        for ((node, proxy), report) in reports.iter() {
            all.extend(report.usage.iter().map(|usage| (node.clone(), usage.clone().of(proxy))));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_until_it_is_replaced_or_old() {
        let reports = Reports::default();
        let now = Instant::now();
        let text = write(&[Limit::Taps.usage(1, 8), Limit::OpenFiles.usage(9, 10)]);
        assert_eq!(text, "open_files=9/10");

        reports.record("n1", "edge", &format!("later=1/1,taps=1/0,taps=x,{text}"), now);
        assert_eq!(reports.current(now), [("n1".to_owned(), Limit::OpenFiles.usage(9, 10).of("edge"))]);
        reports.record("n1", "edge", "", now);
        assert!(reports.current(now).is_empty());

        for number in 0..2 * REPORTS_MAX {
            reports.record("n1", &number.to_string(), &text, now);
        }
        assert_eq!(reports.current(now).len(), REPORTS_MAX);
        assert!(reports.current(now + KEPT).is_empty());
    }
}
