//! The sick instances that each proxy currently reports. Without IO.

use std::time::{Duration, Instant};

use serde_json::Value;
use weft_mesh::ProxyId;
use weft_model::ServiceName;
use weft_policy::observed::{CalledTarget, SickEndpoint, SymptomReport};
use weft_resilience::report::{ENTRIES_MAX, Remedy, SickInstance};

use super::outcomes::NAME_BYTES_MAX;
use super::proxy_table::{ProxyTable, Row};
use super::report::Callee;

/// The size limit of the JSON of a list.
const LIST_BYTES_MAX: usize = ENTRIES_MAX * 1024;

/// An Envoy and its advisor report independently, so neither replaces the other's report.
#[derive(Default)]
pub(super) struct SymptomTable {
    of_proxies: ProxyTable<SymptomReport>,
    of_advisors: ProxyTable<SymptomReport>,
}

/// Decodes the list in an attribute. Invalid entries are skipped, because a newer proxy may know more symptoms.
pub(super) fn decode(list: &str) -> Vec<SickInstance> {
    if list.is_empty() || list.len() > LIST_BYTES_MAX {
        return Vec::new();
    }

    let values: Vec<Value> = weft_codec::json::from_slice(list.as_bytes()).unwrap_or_default();
    let entries = values.iter().take(ENTRIES_MAX).filter_map(|value| weft_codec::json::from_value(value).ok());
    entries.filter(|entry: &SickInstance| entry.cluster.len() <= NAME_BYTES_MAX).collect()
}

/// Replaces the name of each entry's cluster with its service.
pub(super) fn endpoints(entries: &[SickInstance], callee_of: impl Fn(&str) -> Option<Callee>) -> Vec<SickEndpoint> {
    let mut endpoints = Vec::new();
    for entry in entries {
        let Some(callee) = callee_of(&entry.cluster) else { continue };
        let subset = callee.subset_in(&entry.cluster).unwrap_or_default();
        let target = CalledTarget { service: callee.service, subset, datacenter: callee.datacenter, peer: callee.peer };

        let SickInstance { address, symptom, remedy, seconds, lost, .. } = *entry;
        endpoints.push(SickEndpoint { target, address, symptom, remedy, seconds, lost, quiet: Duration::ZERO });
    }
    endpoints
}

impl SymptomTable {
    /// Replaces the previous report of the same sender, which belongs to `service`.
    pub(super) fn record(&mut self, service: &ServiceName, mut report: SymptomReport, ttl: Duration, now: Instant) {
        self.of_advisors.sweep(now);
        let table = if report.is_from_advisor { &mut self.of_advisors } else { &mut self.of_proxies };
        let proxy = ProxyId { node: report.node.clone(), id: report.id.clone() };

        if let Some(previous) = table.take(&proxy, now) {
            for endpoint in &mut report.endpoints {
                if let Some(before) = previous.value.endpoints.iter().find(|before| stays_quiet(before, endpoint)) {
                    endpoint.quiet = before.quiet + now.duration_since(previous.written_at);
                }
            }
        }

        let size = report.endpoints.len() + usize::from(report.shed > 0);
        table.insert(&proxy, Row { service: service.clone(), value: report, size, written_at: now, ttl });
    }

    pub(super) fn current(&self, now: Instant) -> Vec<SymptomReport> {
        let rows = self.of_proxies.current(now).chain(self.of_advisors.current(now));
        rows.map(|row| SymptomReport { age: now.duration_since(row.written_at), ..row.value.clone() }).collect()
    }
}

fn stays_quiet(before: &SickEndpoint, after: &SickEndpoint) -> bool {
    let is_same = before.address == after.address && before.target == after.target;
    is_same && before.lost == after.lost && before.remedy == Remedy::Probing && after.remedy == Remedy::Probing
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = r#"[
        {"cluster": "api", "address": null, "symptom": "not-invented-yet", "remedy": "ejected", "seconds": 1, "lost": 1},
        {"cluster": "api", "address": "10.0.0.1:80", "symptom": "failing", "remedy": "probing", "seconds": 1, "lost": 5}
    ]"#;

    #[test]
    fn a_list_of_symptoms_replaces_only_that_of_its_sender() {
        let start = Instant::now();
        let mut table = SymptomTable::default();
        let mut quiet_after = |list: &str, is_from_advisor, second| {
            let now = start + Duration::from_secs(second);
            let endpoints = endpoints(&decode(list), |name| Some(Callee::local(&name.into())));
            let report = SymptomReport { endpoints, is_from_advisor, ..SymptomReport::default() };
            table.record(&"web".into(), report, Duration::from_secs(10), now);

            let endpoints = table.current(now).into_iter().flat_map(|report| report.endpoints);
            Vec::from_iter(endpoints.map(|endpoint| endpoint.quiet.as_secs()))
        };

        assert_eq!(quiet_after(LIST, true, 0), [0]);
        assert_eq!(quiet_after("", false, 1), [0]);
        assert_eq!(quiet_after(LIST, true, 3), [3]);
        assert_eq!(quiet_after(&LIST.replace('5', "6"), true, 6), [0]);
        assert!(quiet_after("[]", true, 7).is_empty());
        assert!(quiet_after("{", true, 8).is_empty());
    }

    #[test]
    fn the_call_for_symptoms_keeps_its_wire_format() {
        weft_host::SYMPTOMS.assert_wire_format();
    }
}
