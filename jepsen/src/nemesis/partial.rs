//! Fault F28: the leader is half cut off, or its disk hangs, while a majority of the other servers could work. The fault
//! measures how long that majority takes to acknowledge a write, and the checker C11 judges the time.

use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::BoxFuture;
use http::Method;
use rand::seq::SliceRandom;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use super::fault_run::{Fault, FaultRun};
use crate::client::{HttpClient, Request};
use crate::cluster::Cluster;
use crate::history::{FaultRecord, LeaderCase};
use crate::net::{Policy, since};
use crate::shim::Syncs;

/// How long the majority gets, far beyond the limit, so that a report shows by how much it was missed.
const WRITE_MAX: Duration = Duration::from_secs(20);

/// A shape for five servers: the leader, a majority of three, and one that reaches nobody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Partial {
    /// The leader still reaches one server of the majority.
    OneFollower,
    /// The majority hears the leader, but the leader hears only one of them.
    OneWay,
    /// Only one server of the majority reaches the two others, and the leader reaches only one of those.
    Star,
    /// The leader reaches two servers of the majority, but its own disk hangs.
    HangingDisk,
}

impl Partial {
    /// The directed links that work. The leader is 0, and the majority 1 to 3.
    fn open_links(self) -> Vec<(usize, usize)> {
        let both_ways: &[(usize, usize)] = match self {
            Self::OneFollower | Self::OneWay => &[(1, 2), (1, 3), (2, 3), (0, 2)],
            Self::Star => &[(1, 2), (1, 3), (0, 2)],
            Self::HangingDisk => &[(1, 2), (1, 3), (2, 3), (0, 1), (0, 2)],
        };

        let mut links = Vec::from_iter(both_ways.iter().flat_map(|&(one, other)| [(one, other), (other, one)]));
        if self == Self::OneWay {
            links.extend([(0, 1), (0, 3)]);
        }
        links
    }

    async fn run(self, run: &mut FaultRun) -> Result<()> {
        let context = run.context.clone();
        let cluster = &context.cluster;
        let mut names = cluster.members();
        if names.len() != 5 {
            run.skip("a partial partition needs five servers".to_owned());
            return Ok(());
        }
        let Some(leader) = cluster.leader().await else {
            run.skip("a partial partition needs a leader".to_owned());
            return Ok(());
        };
        if !run.claim("network") || !run.claim(&leader) {
            return Ok(());
        }
        names.shuffle(&mut run.rng);
        names.sort_by_key(|name| *name != leader);

        run.begin(format!("partial partition: {self:?}"), &names);
        run.leader_case(LeaderCase::Hit);
        let mut links = Vec::new();
        for (from, to) in (0..5).flat_map(|from| (0..5).map(move |to| (from, to))) {
            if from != to && !self.open_links().contains(&(from, to)) {
                links.extend(context.links(&names[from..=from], &names[to..=to])?);
                run.record_cuts(&names[from..=from], &names[to..=to]);
            }
        }

        let network = &cluster.setup.network;
        let set = |policy: Policy, syncs: Syncs| {
            links.iter().for_each(|link| network.set(*link, policy.clone()));
            if self == Self::HangingDisk {
                cluster.shim(&leader).context("the server has no shim")?.syncs(syncs)?;
            }
            anyhow::Ok(())
        };

        let before = network.counters();
        let began = Instant::now();
        set(Policy::cut(), Syncs::Hang)?;
        await_write(cluster, &names[1]).await?;
        let first_write = began.elapsed();
        sleep_until(began + run.hold).await;
        set(Policy::default(), Syncs::Work)?;

        let dropped = since(&before, &network.counters(), &links).affected();
        let observed = json!({"dropped": dropped, FaultRecord::FIRST_WRITE_MS: first_write.as_millis()});
        run.record_effect_if(dropped > 0, observed);
        Ok(())
    }
}

impl Fault for Partial {
    fn inject<'a>(&'a self, run: &'a mut FaultRun) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.run(run))
    }
}

/// Waits until this server acknowledges a write, or for [`WRITE_MAX`].
async fn await_write(cluster: &Cluster, server: &str) -> Result<()> {
    let address = cluster.address(server)?;
    let deadline = Instant::now() + WRITE_MAX;
    while Instant::now() < deadline {
        let path = "/v1/kv/partial-partition".to_owned();
        let request = Request { method: Method::PUT, path, headers: Vec::new(), body: "1".into(), timeout: WRITE_MAX };
        if HttpClient::once(None, address, request).await.is_ok_and(|reply| reply.status == 200) {
            break;
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}
