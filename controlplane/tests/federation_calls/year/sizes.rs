//! The daily sizes of each process, and their comparison between the middle and the end of the run.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use weft_testkit::Api;

use super::mesh::{Mesh, send};

const COLUMNS: [&str; 4] = ["memory KiB", "disk KiB", "snapshot KiB", "series"];
const GROWTH_MAX: f64 = 0.1;
/// The number of highest samples that a peak leaves out, because one can fall into the writing of a snapshot.
const OUTLIERS: usize = 2;
/// RocksDB deletes its write-ahead logs when they have 16 MiB, once it has written a table of up to 4 MiB.
const WRITE_AHEAD_MAX: u64 = 20 << 20;

/// One value for each of the `COLUMNS`.
type Sample = [f64; 4];

/// The samples of each process, one for each day.
#[derive(Default)]
pub(super) struct Sizes(BTreeMap<String, Vec<Sample>>);

/// The peak of each quarter of the run; the second one is its middle. Sizes rise and fall in cycles of about 25 days, as logs are
/// compacted and roots are replaced, so single days and means would depend on the phase.
struct Trend {
    first_quarter: f64,
    middle: f64,
    third_quarter: f64,
    end: f64,
}

impl Sizes {
    pub(super) async fn measure(&mut self, mesh: &Mesh) {
        for datacenter in &mesh.datacenters {
            for agent in datacenter.cluster.servers.iter().chain([&datacenter.agent]) {
                let metrics = send(agent, "GET", "/v1/agent/metrics?format=prometheus", "").await.text();
                let name = format!("{} agent {}", datacenter.name, agent.setup.name);
                self.add(name, agent.process.memory(), &agent.setup.data_dir, &metrics);
            }
            for proxy in &datacenter.proxies {
                let metrics = Api::at(&proxy.sidecar.admin_address()).ok("GET", "/stats/prometheus", "").await.unwrap();
                self.add(proxy.name.clone(), proxy.sidecar.memory(), &proxy.state_dir, &metrics);
            }
        }
    }

    fn add(&mut self, process: String, memory: u64, dir: &Path, metrics: &str) {
        // The cycle of the write-ahead logs can outlast a quarter, so they are held to their limit instead of their peaks.
        let (logs, others): (Vec<_>, Vec<_>) = files(dir).into_iter().partition(File::is_write_ahead_log);
        let write_ahead: u64 = logs.iter().map(|file| file.bytes).sum();
        assert!(write_ahead <= WRITE_AHEAD_MAX, "the write-ahead logs of {process} have {write_ahead} bytes");

        let disk: u64 = others.iter().map(|file| file.bytes).sum();
        let snapshot = files(&dir.join("snapshots")).iter().map(|file| file.bytes).max().unwrap_or(0);
        let series = metrics.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).count();
        let sample = [memory as f64, disk as f64 / 1024.0, snapshot as f64 / 1024.0, series as f64];
        self.0.entry(process).or_default().push(sample);
    }

    /// The sizes that have grown by more than `GROWTH_MAX`, each with its process.
    pub(super) fn grown(&self) -> Vec<String> {
        let mut grown = Vec::new();
        for (process, samples) in &self.0 {
            for (column, title) in COLUMNS.iter().enumerate() {
                let Trend { middle, end, .. } = Trend::of(samples, column);
                if end > middle * (1.0 + GROWTH_MAX) {
                    grown.push(format!("{title} of {process}"));
                }
            }
        }
        grown
    }
}

impl fmt::Display for Sizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| quarters (middle to end) | {} |\n|---|---|---|---|---|", COLUMNS.join(" | "))?;
        for (process, samples) in &self.0 {
            let cells: Vec<_> = (0..COLUMNS.len()).map(|column| Trend::of(samples, column).to_string()).collect();
            writeln!(f, "| {process} | {} |", cells.join(" | "))?;
        }
        Ok(())
    }
}

impl Trend {
    fn of(samples: &[Sample], column: usize) -> Self {
        let quarter = samples.len().div_ceil(4);
        let peak = |end: usize| {
            let mut values: Vec<f64> = samples[end - quarter..end].iter().map(|sample| sample[column]).collect();
            values.sort_by(f64::total_cmp);
            values[quarter.saturating_sub(1 + OUTLIERS)]
        };
        Self {
            first_quarter: peak(quarter),
            middle: peak(samples.len().div_ceil(2)),
            third_quarter: peak((3 * samples.len()).div_ceil(4)),
            end: peak(samples.len()),
        }
    }
}

impl fmt::Display for Trend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first_quarter, middle, third_quarter, end } = self;
        if middle + end == 0.0 {
            return Ok(());
        }
        write!(
            f,
            "{first_quarter:.0}, {middle:.0}, {third_quarter:.0}, {end:.0} ({:+.1} %)",
            (end / middle - 1.0) * 100.0
        )
    }
}

struct File {
    path: PathBuf,
    bytes: u64,
}

impl File {
    /// RocksDB names them like `000012.log`.
    fn is_write_ahead_log(&self) -> bool {
        let stem = self.path.file_name().and_then(|name| name.to_str()?.strip_suffix(".log"));
        stem.is_some_and(|stem| stem.parse::<u64>().is_ok())
    }
}

/// All files below a directory. Its process may delete some meanwhile.
fn files(dir: &Path) -> Vec<File> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            found.extend(files(&entry.path()));
        } else {
            found.push(File { path: entry.path(), bytes: metadata.len() });
        }
    }
    found
}
