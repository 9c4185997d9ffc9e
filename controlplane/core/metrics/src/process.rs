//! Memory, threads and tasks of this process.

use crate::Gauge;

/// The gauges of this process. Values that the system does not tell are left out.
pub async fn gauges() -> Vec<Gauge> {
    let status = tokio::fs::read_to_string("/proc/self/status").await.unwrap_or_default();
    let status_field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };

    let mut gauges = Vec::new();
    for (name, field) in [("runtime.alloc_bytes", "RssAnon"), ("runtime.sys_bytes", "VmRSS")] {
        if let Some(kibibytes) = status_field(field) {
            gauges.push(Gauge::new(name, vec![], kibibytes * 1024));
        }
    }
    if let Some(threads) = status_field("Threads") {
        gauges.push(Gauge::new("runtime.num_threads", vec![], threads));
    }

    // The number of tasks stands for Consul's number of goroutines.
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    gauges.push(Gauge::count("runtime.num_goroutines", vec![], tasks));
    gauges
}
