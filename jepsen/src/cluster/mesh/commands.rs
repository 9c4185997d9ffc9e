//! Runs `weft` commands and reads against the first server of one of the mesh's clusters.

use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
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
    ensure!(
        output.status.success() || is_staged,
        "weft {} in {}: {stdout}{}",
        args.join(" "),
        site.name(),
        stderr.trim()
    );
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

/// Creates the token that the servers of `secondary` present after their next start.
pub(super) async fn write_join_token(cluster: &Cluster, primary: Site, secondary: Site) -> Result<()> {
    let args = ["datacenter", "token", "--for", secondary.name()];
    let token = retry(|| weft(cluster, primary, &args)).await?;
    let file = super::join_token_file(&cluster.setup.dir, secondary as u8);
    std::fs::write(&file, token)?;
    Ok(std::fs::set_permissions(&file, Permissions::from_mode(0o600))?)
}

/// Establishes a peering, which `one` accepts if the seed is odd.
pub(super) async fn peer(cluster: &Cluster, one: Site, other: Site, seed: u64) -> Result<String> {
    let (acceptor, dialer) = if seed.is_multiple_of(2) { (other, one) } else { (one, other) };
    // A failed attempt may use the token up.
    retry(|| async {
        let token = weft(cluster, acceptor, &["peering", "generate-token", "--name", dialer.name()]).await?;
        let establish = ["peering", "establish", "--name", acceptor.name(), "--peering-token", token.trim()];
        weft(cluster, dialer, &establish).await
    })
    .await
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
