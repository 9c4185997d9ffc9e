//! The results of a step, and their line of output.

use std::fmt;
use std::time::Duration;

use super::faults::{Counts, Fault};
use super::{median, millis};

/// What an action has cost.
#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    /// Of all servers together.
    pub(super) cpu: Duration,
    /// Of the benchmark itself, which competes with the servers for cores.
    pub(super) own_cpu: Duration,
    pub(super) wall: Duration,
    /// What all simulated sidecars together have received.
    pub(super) resources: usize,
    pub(super) bytes: usize,
}

pub(super) struct Row {
    pub(super) step: String,
    pub(super) cost: Cost,
    pub(super) slowest_write: Duration,
    /// Of the server that uses most.
    pub(super) resident_mib: f64,
    pub(super) peak_mib: f64,
    /// The growth of all servers since the sidecars began to connect, for each sidecar.
    pub(super) stream_kib: Option<f64>,
    pub(super) elections: u64,
    /// The reports of simulated sidecars that were accepted.
    pub(super) reports: usize,
    /// The calls through real proxies.
    pub(super) calls: usize,
    pub(super) faults: Counts,
}

impl Cost {
    pub(super) fn medians(costs: &[Self]) -> Self {
        Self {
            cpu: median(costs.iter().map(|cost| cost.cpu)),
            own_cpu: median(costs.iter().map(|cost| cost.own_cpu)),
            wall: median(costs.iter().map(|cost| cost.wall)),
            resources: median(costs.iter().map(|cost| cost.resources)),
            bytes: median(costs.iter().map(|cost| cost.bytes)),
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { step, cost, resident_mib, peak_mib, elections, reports, calls, .. } = self;
        let count = |fault| self.faults.get(&fault).map_or(0, |(count, _)| *count);
        let [cpu, wall, write, own] = [cost.cpu, cost.wall, self.slowest_write, cost.own_cpu].map(millis);
        write!(f, "mesh   {step:9} CPU {cpu:8.1} ms  wall {wall:8.1} ms  slowest write {write:4.0} ms")?;
        write!(f, "  RSS {resident_mib:4.0} MiB, peak {peak_mib:4.0}")?;
        if let Some(kib) = self.stream_kib {
            write!(f, ", {kib:.0} KiB per stream  sent {} resources, {} bytes", cost.resources, cost.bytes)?;
            write!(f, "  {reports} reports  {} lost streams", count(Fault::Stream))?;
        }
        write!(f, "  {elections} elections  generator {own:.0} ms")?;
        if *calls > 0 {
            write!(f, "  {} of {calls} calls failed", count(Fault::Call))?;
        }
        for (fault, (count, first)) in &self.faults {
            write!(f, "\n       {count} {}: {:.400}", fault.name(), first.trim())?;
        }
        Ok(())
    }
}
