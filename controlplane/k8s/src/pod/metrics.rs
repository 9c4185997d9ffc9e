//! The annotations by which Prometheus finds the metrics of a pod and of its proxy.

use super::annotations::{self, Annotations, expected};
use super::workload::{ContainerPorts, Workload};
use crate::kubernetes::Labels;
use crate::prober::{Probe, Scheme};
use crate::settings::Settings;
use weft_model::settings::MERGE_METRICS;

/// The port of the prober with the metrics of both.
pub(super) const MERGED_PORT: u16 = 20298;

const SCRAPE: &str = "prometheus.io/scrape";
const PORT: &str = "prometheus.io/port";
const PATH: &str = "prometheus.io/path";

/// Records where a new pod has its own metrics, if the prober is to merge them.
pub(super) fn record_own(settings: &Settings, pod_annotations: &mut Labels) -> Result<(), String> {
    let given = Annotations(pod_annotations);
    let is_scraped = given.text(SCRAPE) == Some("true")
        && given.text(PORT).is_some_and(|port| port.parse::<u16>().is_ok())
        && given.text("prometheus.io/scheme").is_none_or(|scheme| scheme == "http");
    let by_default = is_scraped && settings.get(&MERGE_METRICS);
    if !given.switch(annotations::MERGE_METRICS)?.unwrap_or(by_default) {
        return Ok(());
    }

    pod_annotations.insert(annotations::MERGE_METRICS.to_owned(), "true".to_owned());
    for (key, prometheus_key) in [(annotations::OWN_METRICS_PORT, PORT), (annotations::OWN_METRICS_PATH, PATH)] {
        if let Some(value) = pod_annotations.get(prometheus_key).cloned() {
            pod_annotations.entry(key.to_owned()).or_insert(value);
        }
    }
    Ok(())
}

/// The request for the application's metrics. `None` if they are not merged.
pub(super) fn merged(given: Annotations<'_>, ports: &ContainerPorts) -> Result<Option<Probe>, String> {
    let is_merged = given.switch(annotations::MERGE_METRICS)?.unwrap_or_default();
    if !is_merged {
        return Ok(None);
    }

    let Some(port) = given.text(annotations::OWN_METRICS_PORT) else { return Ok(None) };
    let port = ports.number(port).ok_or_else(|| expected(annotations::OWN_METRICS_PORT, "a port", port))?;
    let path = format!("/{}", given.text(annotations::OWN_METRICS_PATH).unwrap_or("metrics").trim_start_matches('/'));
    Ok(Some(Probe { listener_port: MERGED_PORT, scheme: Scheme::Metrics, port, path, ..Probe::default() }))
}

/// A pod can name only one address for Prometheus. Unless the metrics are merged, that of the application stays.
pub(super) fn for_prometheus(workload: &Workload, given: Annotations<'_>) -> Vec<(&'static str, String)> {
    let (port, path) = match (&workload.merged_metrics, workload.metrics_port) {
        (Some(probe), _) => (MERGED_PORT, probe.path.as_str()),
        (None, Some(port)) if given.text(SCRAPE).is_none() => (port, "/stats/prometheus"),
        (None, _) => return Vec::new(),
    };
    vec![(SCRAPE, "true".to_owned()), (PORT, port.to_string()), (PATH, path.to_owned())]
}
