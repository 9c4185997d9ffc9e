//! Faults F11 and F12: files of a stopped server are corrupted, or end in a torn write.

use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::fault_run::{Fault, FaultRun};
use super::member::{await_voters, may_lose_one, voters};
use super::table::START_TIMEOUT;
use crate::disk::rot::{DAMAGES, Damage, KINDS, Kind, damage, files, tear};
use crate::history::MarkerKind;

/// A kind of file damage.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rot {
    /// Damage to any file of one server. The server must notice it, or repair the data from the other servers.
    Damaged,
    /// Damage in the middle of the write-ahead log. The server must refuse to start.
    Wal,
    /// Damage to the write-ahead log of one of the two servers that hold writes which the third has missed, while the
    /// other one is down. The damaged server and the third must not form a quorum and go on without these writes.
    Behind,
    /// A write that a power failure interrupted. The server must start.
    Torn,
}

impl Fault for Rot {
    fn inject<'a>(&'a self, run: &'a mut FaultRun) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            // Only the files of a minority of the voters may be damaged, so no other fault may remove voters meanwhile.
            if !run.claim("membership") || !run.claim("clocks") {
                return Ok(());
            }
            if matches!(self, Self::Behind) {
                return behind(run).await;
            }
            let Some(name) = run.target().await else { return Ok(()) };
            if !matches!(self, Self::Torn) && !may_lose_one(&run.context).await {
                run.skip("the cluster would lose its quorum if another voter lost its data".to_owned());
                return Ok(());
            }
            let before = voters(&run.context).await.unwrap_or(0);
            run.begin(format!("rot: {self:?}").to_lowercase(), std::slice::from_ref(&name));
            run.context.cluster.kill(&name, "killed to damage its files").await;
            let done = self.damage_files(run, &name)?;
            run.context.cluster.start(&name)?;
            if !matches!(self, Self::Torn) {
                run.context.cluster.expect_exit(&name, "its files are damaged");
            }
            let up = run.await_up(&name, START_TIMEOUT).await;
            let refused = !run.context.cluster.runs(&name);
            if matches!(self, Self::Torn) && !up {
                let what = format!("{name} did not start after a torn write");
                run.context.recorder.mark(MarkerKind::Unexpected, what);
            }
            if refused || !up {
                replace(run, &name).await?;
            }
            let hold = run.hold;
            tokio::time::sleep(hold).await;
            // The server may notice the damage only when it reads the damaged file, and exit then.
            if !run.context.cluster.runs(&name) {
                replace(run, &name).await?;
            }
            let whole = await_voters(&run.context, before, Duration::from_secs(40)).await;
            run.context.cluster.forbid_exit(&name);
            run.record_effect_if(done.is_some(), json!({"damage": done, "refused": refused, "voters_again": whole}));
            Ok(())
        })
    }
}

impl Rot {
    fn damage_files(self, run: &mut FaultRun, name: &str) -> Result<Option<String>> {
        let data = run.context.cluster.info(name)?.data;
        match self {
            Self::Torn => tear(&data, &mut run.rng),
            Self::Wal | Self::Behind => {
                let Some(path) = files(&data, Kind::Wal).pop() else { return Ok(None) };
                damage(&path, Damage::Flip, &mut run.rng)
            }
            Self::Damaged => {
                let kinds: Vec<Kind> = KINDS.into_iter().filter(|kind| !files(&data, *kind).is_empty()).collect();
                let kind = kinds.choose(&mut run.rng);
                let how = DAMAGES.choose(&mut run.rng);
                let Some(kind) = kind else { return Ok(None) };
                let Some(how) = how else { return Ok(None) };
                let found = files(&data, *kind);
                let Some(path) = found.choose(&mut run.rng) else { return Ok(None) };
                damage(path, *how, &mut run.rng)
            }
        }
    }
}

/// One of three servers misses some writes. Then the other two are stopped, and the files of one of them are damaged.
/// Until the intact server is back, the other two must not form a quorum.
async fn behind(run: &mut FaultRun) -> Result<()> {
    let cluster = run.context.cluster.clone();
    let Some(all) = run.targets(3).await else { return Ok(()) };
    let [whole, late, damaged] = all.as_slice() else {
        run.skip("this fault needs three running servers".to_owned());
        return Ok(());
    };
    if cluster.members().len() != 3 || !may_lose_one(&run.context).await {
        run.skip("the cluster would lose its quorum if another voter lost its data".to_owned());
        return Ok(());
    }
    let before = voters(&run.context).await.unwrap_or(0);
    run.begin("rot: behind", &all);
    cluster.kill(late, "killed to miss writes").await;
    tokio::time::sleep(MISSED).await;
    futures::future::join_all(
        [whole, damaged].map(|name| cluster.kill(name, "killed to damage the files of one server")),
    )
    .await;
    let done = Rot::Behind.damage_files(run, damaged)?;
    [late, damaged].into_iter().try_for_each(|name| cluster.start(name))?;
    cluster.expect_exit(damaged, "its files are damaged");
    let up = run.await_up(damaged, START_TIMEOUT).await;
    run.await_up(late, START_TIMEOUT).await;
    // Long enough for the damaged server and the one that missed writes to elect a leader and accept writes, if they
    // wrongly can.
    tokio::time::sleep(run.hold + MISSED).await;
    cluster.start(whole)?;
    run.await_up(whole, START_TIMEOUT).await;
    let refused = !cluster.runs(damaged);
    if refused || !up {
        cluster.await_leader(START_TIMEOUT).await?;
        replace(run, damaged).await?;
    }
    let again = await_voters(&run.context, before, Duration::from_secs(40)).await;
    cluster.forbid_exit(damaged);
    run.record_effect_if(done.is_some(), json!({"damage": done, "refused": refused, "voters_again": again}));
    Ok(())
}

/// How long one server misses writes, and how long the other two run without the intact server.
const MISSED: Duration = Duration::from_millis(2500);

/// Does what an operator does with a server that refuses to start on damaged files: deletes its data and lets it join
/// as a new server.
async fn replace(run: &FaultRun, name: &str) -> Result<()> {
    let cluster = &run.context.cluster;
    cluster.kill(name, "its files are damaged").await;
    cluster.wipe(name, &["--rejoin-as-new"])?;
    cluster.start(name)?;
    run.await_up(name, START_TIMEOUT).await;
    cluster.forbid_exit(name);
    Ok(())
}
