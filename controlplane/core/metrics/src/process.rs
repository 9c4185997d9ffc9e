//! Memory, threads and tasks of this process.

use crate::Gauge;

/// The gauges of this process. Values that the system does not tell are left out.
pub async fn gauges() -> Vec<Gauge> {
    let status = tokio::fs::read_to_string("/proc/self/status").await.unwrap_or_default();
    let kibibytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    let bytes = |name, of| kibibytes(of).map(|size| Gauge::new(name, vec![], size * 1024));
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    [
        bytes("runtime.alloc_bytes", "RssAnon"),
        bytes("runtime.sys_bytes", "VmRSS"),
        kibibytes("Threads").map(|threads| Gauge::new("runtime.num_threads", vec![], threads)),
        // The number of tasks stands for Consul's number of goroutines.
        Some(Gauge::count("runtime.num_goroutines", vec![], tasks)),
    ]
    .into_iter()
    .flatten()
    .collect()
}
