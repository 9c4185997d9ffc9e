//! Runs `weft` commands and reads against the first server of one of the mesh's clusters.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use http::Method;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::Instant;

use super::topology::Site;
use crate::client::{HttpClient, Request};
use crate::cluster::Cluster;

/// How long a command or a read is repeated. Links between clusters need some time to return after a fault.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_millis(500);
/// The timeout of reads, some of which ask other clusters.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn servers(cluster: &Cluster, site: Site) -> Vec<String> {
    cluster.datacenters().swap_remove(site as usize - 1)
}

fn address(cluster: &Cluster, site: Site) -> Result<SocketAddr> {
    cluster.address(&servers(cluster, site)[0])
}

/// Runs a command, and returns its standard output.
pub(super) async fn weft(cluster: &Cluster, site: Site, args: &[&str]) -> Result<String> {
    let mut command = Command::new(cluster.setup.system.program());
    command.args(args).env("WEFT_HTTP_ADDR", address(cluster, site)?.to_string()).kill_on_drop(true);
    let output = command.output().await?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    // A rotation exits with 2 if its root is still staged.
    let is_staged = args.ends_with(&["rotate"]) && output.status.code() == Some(2);
    ensure!(output.status.success() || is_staged, "weft {} in {}: {}", args.join(" "), site.name(), stderr.trim());
    Ok(stdout.into_owned())
}

pub(super) async fn read(cluster: &Cluster, site: Site, path: &str) -> Result<Value> {
    let (headers, body) = Default::default();
    let request = Request { method: Method::GET, path: path.to_owned(), headers, body, timeout: READ_TIMEOUT };
    let reply = HttpClient::once(None, address(cluster, site)?, request).await;
    let reply = reply.map_err(|failure| anyhow!("{path} in {}: {failure:?}", site.name()))?;
    let json = if reply.status == 200 { serde_json::from_slice(&reply.body).ok() } else { None };
    json.with_context(|| format!("{path} in {}: {} {}", site.name(), reply.status, reply.body.escape_ascii()))
}

/// Repeats an attempt until it succeeds, or returns its last error.
pub(super) async fn retry<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    let deadline = Instant::now() + RETRY_FOR;
    loop {
        let result = attempt().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        tokio::time::sleep(RETRY_EVERY).await;
    }
}
