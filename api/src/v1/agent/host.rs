//! `/v1/agent/host`: the host of the agent, as far as `/proc` describes it.

use serde_json::{Map, Value, json};

use super::processor::processors;
use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;

/// The mount point of the file system whose usage is reported, as in Consul.
const ROOT: &str = "/";

/// Returns memory, CPUs, operating system and disk usage.
pub(crate) async fn host(_: ApiCall) -> ApiResult {
    let now = weft_host::now();
    let uptime = read("/proc/uptime").await;
    Ok(Answer::json(json!({
        "Memory": memory(&read("/proc/meminfo").await),
        "CPU": processors(&read("/proc/cpuinfo").await),
        "Host": {
            "hostname": read("/proc/sys/kernel/hostname").await.trim(),
            "os": std::env::consts::OS,
            "kernelArch": std::env::consts::ARCH,
            "kernelVersion": read("/proc/sys/kernel/osrelease").await.trim(),
            "uptime": uptime.split('.').next().and_then(|seconds| seconds.parse::<u64>().ok()).unwrap_or(0),
        },
        "Disk": disk(ROOT),
        "CollectionTime": u64::try_from(now.0).unwrap_or(0),
        "Errors": Value::Null,
    })))
}

/// The usage of the file system at `path`; null if `statvfs` fails.
// Not in a blocking task: `statvfs` on a local disk reads from memory.
fn disk(path: &str) -> Value {
    let Ok(found) = rustix::fs::statvfs(path) else { return Value::Null };
    let total = found.f_blocks.saturating_mul(found.f_frsize);
    let free = found.f_bavail.saturating_mul(found.f_frsize);
    let used = found.f_blocks.saturating_sub(found.f_bfree).saturating_mul(found.f_frsize);
    let inodes_used = found.f_files.saturating_sub(found.f_ffree);
    json!({
        "path": path,
        "total": total,
        "free": free,
        "used": used,
        "usedPercent": percent(used, used.saturating_add(free)),
        "inodesTotal": found.f_files,
        "inodesUsed": inodes_used,
        "inodesFree": found.f_ffree,
        "inodesUsedPercent": percent(inodes_used, found.f_files),
    })
}

// Real disk sizes are small enough for an exact conversion.
#[allow(clippy::cast_precision_loss)]
fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 * 100.0 / whole as f64 }
}

/// Reads a file below `/proc`; empty if that fails, so that the response still has the other values.
async fn read(path: &str) -> String {
    tokio::fs::read_to_string(path).await.unwrap_or_default()
}

fn memory(meminfo: &str) -> Map<String, Value> {
    let kibibytes = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    [("total", "MemTotal"), ("available", "MemAvailable"), ("free", "MemFree")]
        .into_iter()
        .filter_map(|(shown, name)| Some((shown.to_owned(), (kibibytes(name)? * 1024).into())))
        .collect()
}
