//! Fault F19: a rolling upgrade from the released version to the current one. Before the last server is upgraded, the
//! others are downgraded and upgraded again.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::BoxFuture;
use rand::seq::SliceRandom;
use rustix::process::Signal;
use serde_json::json;

use super::context::NemesisContext;
use super::fault_run::{Fault, FaultRun};
use super::table::START_TIMEOUT;
use crate::history::LeaderCase;

#[derive(Clone, Copy, Debug)]
pub(super) struct Upgrade;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    Released,
    Today,
}

/// How long the leader may take to raise the feature level after all servers support the next one.
const LEVEL: Duration = Duration::from_secs(15);

impl Fault for Upgrade {
    fn inject<'a>(&'a self, run: &'a mut FaultRun) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let cluster = run.context.cluster.clone();
            let released =
                cluster.setup.released.clone().context("the released weft binary is missing: set --released")?;
            let mut members = cluster.members();
            for name in &members {
                if !run.claim(name) {
                    return Ok(());
                }
            }
            members.shuffle(&mut run.rng);
            run.begin("servers are upgraded, downgraded, and upgraded again", &members);
            run.leader_case(LeaderCase::Hit);
            let steps = steps(&members);
            let mut up = 0;
            let mut mixed = 0;
            for (at, (name, version)) in steps.iter().enumerate() {
                if at + 1 == steps.len() {
                    let_an_upgraded_server_lead(&run.context, name).await?;
                }
                mixed = level(&run.context).await;
                cluster.end(name, Signal::TERM, "stopped to change its version", Duration::from_secs(20)).await;
                let program = match version {
                    Version::Released => released.clone(),
                    Version::Today => cluster.setup.system.program(),
                };
                cluster.install(name, program);
                cluster.start(name)?;
                up += usize::from(run.await_up(name, START_TIMEOUT).await);
                let _ = cluster.await_leader(Duration::from_secs(10)).await;
                run.hold().await;
            }
            let raised = await_level(&run.context, mixed + 1).await;
            let seen = json!({"replaced": up, "feature_level": {"mixed": mixed, "upgraded": raised}});
            run.record_effect_if(up == steps.len(), seen);
            Ok(())
        })
    }
}

/// The order in which the servers change their version: all servers except the last are upgraded, downgraded and
/// upgraded again; then the last one is upgraded.
fn steps(members: &[String]) -> Vec<(&str, Version)> {
    let Some((last, others)) = members.split_last() else { return Vec::new() };
    let up = others.iter().map(|name| (name.as_str(), Version::Today));
    let back = others.iter().rev().map(|name| (name.as_str(), Version::Released));
    up.clone().chain(back).chain(up).chain([(last.as_str(), Version::Today)]).collect()
}

/// Lets an upgraded server lead for the time in which it could raise the feature level. It must not raise it, because
/// one server still runs the released version.
async fn let_an_upgraded_server_lead(context: &NemesisContext, released: &str) -> Result<()> {
    let cluster = &context.cluster;
    if cluster.leader().await.as_deref() == Some(released) {
        // If the leader refuses to transfer its leadership, the rest of the test is still useful.
        let _ = cluster.setup.system.transfer(cluster.address(released)?).await;
    }
    tokio::time::sleep(LEVEL).await;
    Ok(())
}

/// The lowest feature level that a server reports; 0 if a released server does not report one.
async fn level(context: &NemesisContext) -> u64 {
    context.cluster.views().await.values().map(|view| view.number("FeatureLevel")).min().unwrap_or(0)
}

/// Waits for a limited time until all servers have reached this feature level. Between two versions with the same level
/// this always takes the whole time. Returns the lowest level that a server reports.
async fn await_level(context: &NemesisContext, wanted: u64) -> u64 {
    let deadline = tokio::time::Instant::now() + LEVEL;
    loop {
        let reached = level(context).await;
        if reached >= wanted || tokio::time::Instant::now() > deadline {
            return reached;
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::{Version::*, steps};

    #[test]
    fn one_server_stays_released_until_the_others_were_downgraded_once() {
        let members = ["a", "b", "c"].map(str::to_owned);
        let wanted = [("a", Today), ("b", Today), ("b", Released), ("a", Released), ("a", Today), ("b", Today)];
        let steps = steps(&members);
        assert_eq!(steps[..6], wanted);
        assert_eq!(steps[6..], [("c", Today)]);
    }
}
