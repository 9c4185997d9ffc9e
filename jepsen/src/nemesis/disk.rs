//! Faults F8, F9 and F10: syncs that fail, hang or are slow, and full disks.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::BoxFuture;
use rand::RngExt;
use serde_json::json;

use super::fault_run::{Fault, FaultRun};
use super::table::START_TIMEOUT;
use crate::disk::Ballast;
use crate::history::MarkerKind;
use crate::shim::Syncs;

/// A kind of disk fault.
#[derive(Clone, Copy, Debug)]
pub(super) enum DiskFault {
    /// Syncs fail with EIO. The server must exit.
    SyncError,
    /// Syncs do not return for some time.
    SyncHang,
    /// Syncs are slow.
    Slow,
    /// The disk is full for some time. The server must keep running and recover by itself, and no acknowledged write
    /// may be lost.
    Full,
}

impl Fault for DiskFault {
    fn inject<'a>(&'a self, run: &'a mut FaultRun) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Some(name) = run.target().await else { return Ok(()) };
            match self {
                Self::SyncError => sync_error(run, &name).await,
                Self::SyncHang => with_sync_fault(run, &name, "syncs hang", Syncs::Hang).await,
                Self::Slow => {
                    let ms = run.rng.random_range(20..250);
                    with_sync_fault(run, &name, &format!("syncs take {ms} ms longer"), Syncs::Slow(ms * 1000)).await
                }
                Self::Full => full(run, &name).await,
            }
        })
    }
}

async fn sync_error(run: &mut FaultRun, name: &str) -> Result<()> {
    let cluster = run.context.cluster.clone();
    let shim = cluster.shim(name).context("the server has no shim")?;
    let before = shim.seen()?.failed;
    cluster.expect_exit(name, "its syncs fail");
    run.begin("syncs fail", &[name.to_owned()]);
    shim.syncs(Syncs::Fail)?;
    let ended = run.await_end(name, run.hold.max(Duration::from_secs(5))).await;
    let failed = shim.seen()?.failed - before;
    shim.syncs(Syncs::Work)?;
    if ended {
        cluster.start(name)?;
        run.await_up(name, START_TIMEOUT).await;
    } else if failed > 0 {
        run.context.recorder.mark(MarkerKind::Unexpected, format!("{name} did not exit after {failed} failed syncs"));
    }
    cluster.forbid_exit(name);
    run.record_effect_if(failed > 0, json!({"failed_syncs": failed, "ended": ended}));
    Ok(())
}

async fn with_sync_fault(run: &mut FaultRun, name: &str, what: &str, syncs: Syncs) -> Result<()> {
    let shim = run.context.cluster.shim(name).context("the server has no shim")?;
    let before = shim.seen()?;
    run.begin(what, &[name.to_owned()]);
    shim.syncs(syncs)?;
    run.hold().await;
    shim.syncs(Syncs::Work)?;
    let after = shim.seen()?;
    let touched = after.hung + after.slowed - before.hung - before.slowed;
    run.record_effect_if(touched > 0, json!({"syncs": touched}));
    Ok(())
}

async fn full(run: &mut FaultRun, name: &str) -> Result<()> {
    let cluster = run.context.cluster.clone();
    let disk = cluster.disk(name)?;
    run.begin("disk full", &[name.to_owned()]);
    let seen = if disk.has_power() {
        let path = disk.path().to_owned();
        let ballast = tokio::task::spawn_blocking(move || Ballast::fill(&path)).await??;
        run.hold().await;
        json!({"bytes_taken": ballast.bytes})
    } else {
        let shim = cluster.shim(name).context("the server has no shim")?;
        let before = shim.seen()?.refused;
        shim.full(true)?;
        run.hold().await;
        shim.full(false)?;
        json!({"writes_refused": shim.seen()?.refused - before})
    };
    let record_effect = seen.as_object().is_some_and(|seen| seen.values().any(|count| count.as_u64() > Some(0)));
    run.record_effect_if(record_effect, json!({"seen": seen}));
    Ok(())
}
