//! Ends all injected faults, and waits until the cluster has recovered.

use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::Instant;

use crate::cluster::Cluster;

/// Ends every injected fault and starts all members that are not running.
///
/// # Errors
/// When a server cannot be started, or a shim's file cannot be written.
pub(super) fn heal(cluster: &Cluster) -> Result<()> {
    cluster.setup.network.heal();
    for name in cluster.members() {
        if let Some(shim) = cluster.shim(&name) {
            shim.heal()?;
        }
        cluster.pause(&name, false);
        let ballast = cluster.disk(&name)?.path().join("jepsen-ballast");
        if ballast.exists() {
            std::fs::remove_file(ballast)?;
        }
    }
    cluster.start_all()
}

/// Waits until every member of the cluster responds.
///
/// # Errors
/// When a member does not respond within the timeout.
pub(super) async fn all_answer(cluster: &Cluster, timeout: Duration) -> Result<()> {
    let deadline = Instant::now() + timeout;
    loop {
        let views = cluster.views().await;
        let silent: Vec<String> = cluster.members().into_iter().filter(|name| !views.contains_key(name)).collect();
        if silent.is_empty() {
            return Ok(());
        }
        if Instant::now() > deadline {
            bail!("these servers did not respond within {timeout:?}: {}", silent.join(", "));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until the cluster has a leader, or until the timeout.
pub(super) async fn await_writes(cluster: &Cluster, timeout: Duration) {
    // If no leader is elected in time, the checkers report it.
    let _ = cluster.await_leader(timeout).await;
}

/// Waits until all members of each datacenter have applied the same index, or until the timeout: then the checkers
/// report who is behind. Returns whether each has a leader, because without one all final reads would time out.
pub(super) async fn converge(cluster: &Cluster, timeout: Duration) -> bool {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        let views = cluster.views().await;
        let applied = |name: &String| views.get(name).map(|view| view.applied);
        let equal = |names: &Vec<String>| {
            names.first().and_then(applied).is_some_and(|first| names.iter().all(|name| applied(name) == Some(first)))
        };
        if cluster.datacenters().iter().all(equal) {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    cluster.await_leader(Duration::ZERO).await.is_ok()
}
