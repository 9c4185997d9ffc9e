//! Recovers a cluster from two of its three servers, and then makes the mistake of recovering the third one too.

use anyhow::{Result, bail, ensure};
use futures::future::join_all;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::commands::{retry, servers, weft};
use super::topology::Site;
use crate::cluster::Cluster;

/// Returns the output of the dry run. Any two servers together have all acknowledged writes, so none may be lost.
pub(super) async fn recover(cluster: &Cluster, site: Site, rng: &mut StdRng) -> Result<String> {
    let mut names = servers(cluster, site);
    names.shuffle(rng);
    let [lagging, current, late] = &names[..] else { bail!("a lost majority needs three servers in each cluster") };
    let dir = |name: &str| cluster.info(name).map(|info| info.data.display().to_string());
    let command = async |name: &str, flags: &[&str]| {
        weft(cluster, site, &[&["operator", "raft", "recover", "--data-dir", &dir(name)?], flags].concat()).await
    };
    let kv = async |name: &str, verb: &str, args: &[&str]| {
        let address = format!("--http-addr={}", cluster.address(name)?);
        let args = [&["kv", verb, &address], args].concat();
        retry(|| weft(cluster, site, &args)).await
    };

    let value = rng.random::<u64>().to_string();
    cluster.kill(lagging, "it misses the last write").await;
    kv(current, "put", &["before-recovery", &value]).await?;
    join_all([current, late].map(|name| cluster.kill(name, "the majority is lost"))).await;

    let advice = command(lagging, &["--dry-run", "--compare", &dir(current)?]).await?;
    ensure!(advice.contains(&format!("Recover the server of {}:", dir(current)?)), "wrong advice: {advice}");
    command(current, &["--peer", lagging]).await?;
    if rng.random() {
        command(lagging, &["--peer", current]).await?;
    }
    cluster.start(lagging)?;
    cluster.start(current)?;
    kv(current, "put", &["after-recovery", &value]).await?;

    command(late, &[]).await?;
    cluster.start(late)?;
    cluster.expect_exit(late, "its log may be more recent than the recovered one");
    retry(|| async {
        if !cluster.runs(late) {
            cluster.start_with(late, &["--rejoin-as-new"])?;
        }
        let view = cluster.view(current).await;
        ensure!(view.is_some_and(|view| view.voters().len() == 3 && !view.is("Changing")), "not all servers vote");
        Ok(())
    })
    .await?;
    cluster.forbid_exit(late);

    for name in &names {
        for key in ["before-recovery", "after-recovery"] {
            ensure!(kv(name, "get", &[key]).await?.trim() == value, "{name} has lost the write of {key}");
        }
    }
    Ok(advice)
}
