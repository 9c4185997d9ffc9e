//! Faults F1 and F4 for several datacenters: the leader of each is killed, or the links between them are cut.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use rand::RngExt;
use rand::seq::SliceRandom;
use serde_json::json;

use super::fault_run::{Fault, FaultRun};
use crate::history::{FaultRecord, LeaderCase};
use crate::net::{Policy, since};

/// The time after each kill of a leader. It does not depend on the scenario, whose WAN cuts may last minutes.
const AFTER_KILL: RangeInclusive<Duration> = Duration::from_millis(500)..=Duration::from_millis(3000);

/// A fault that concerns all datacenters.
#[derive(Clone, Copy, Debug)]
pub(super) enum DatacenterFault {
    /// The leaders are killed one after the other in a random order, so that their elections overlap only sometimes.
    KillLeaders,
    /// All packets between servers of different datacenters are dropped.
    WanCut,
}

impl Fault for DatacenterFault {
    fn inject<'a>(&'a self, run: &'a mut FaultRun) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match self {
                Self::KillLeaders => kill_leaders(run).await,
                Self::WanCut => cut_wan(run).await,
            }
        })
    }
}

async fn kill_leaders(run: &mut FaultRun) -> Result<()> {
    let cluster = run.context.cluster.clone();
    if !run.claim("leaders") {
        return Ok(());
    }
    let mut leaders = Vec::new();
    for names in cluster.datacenters() {
        let Some(leader) = cluster.leader_among(&names).await else {
            run.skip("a datacenter has no leader".to_owned());
            return Ok(());
        };
        if !run.claim(&leader) {
            return Ok(());
        }
        leaders.push(leader);
    }
    leaders.shuffle(&mut run.rng);
    run.begin("kill -9 the leader of each datacenter", &leaders);
    run.leader_case(LeaderCase::Hit);
    for leader in &leaders {
        cluster.kill(leader, "killed by the nemesis").await;
        tokio::time::sleep(run.rng.random_range(AFTER_KILL)).await;
    }
    let dead = leaders.iter().all(|name| !cluster.runs(name));
    leaders.iter().try_for_each(|name| cluster.start(name))?;
    let up = run.await_all(&leaders).await;
    run.record_effect_if(dead, json!({"killed": leaders.len(), "back": up}));
    Ok(())
}

async fn cut_wan(run: &mut FaultRun) -> Result<()> {
    let context = run.context.clone();
    if !run.claim("network") {
        return Ok(());
    }
    let members = context.cluster.members();
    let mut links = Vec::new();
    for local in context.cluster.datacenters() {
        let remote: Vec<String> = members.iter().filter(|name| !local.contains(name)).cloned().collect();
        links.extend(context.links(&local, &remote)?);
        run.record_cuts(&local, &remote);
    }
    let network = &context.cluster.setup.network;
    let before = network.counters();
    links.iter().for_each(|link| network.set(*link, Policy::cut()));
    run.begin(FaultRecord::WAN_CUT, &members);
    run.hold().await;
    links.iter().for_each(|link| network.set(*link, Policy::default()));
    let seen = since(&before, &network.counters(), &links);
    run.record_effect_if(seen.affected() > 0, json!(seen));
    Ok(())
}
