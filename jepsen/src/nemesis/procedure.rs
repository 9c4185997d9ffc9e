//! Faults F22 to F27, F29 and F30: an operator runs the procedures of the manual, also while a cluster is away.
//!
//! ```text
//! save snapshots -> kill or cut off a cluster -> actions -> hold -> the cluster returns -> wait for convergence
//! ```

use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::{BoxFuture, join_all};
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use serde_json::json;

use super::fault_run::{Fault, FaultRun};
use crate::cluster::mesh::Action::{self, ForcePromote, Promote, Rebuild, Restore, Rotate};
use crate::cluster::mesh::Role::{self, Peer, Primary, Secondary};
use crate::cluster::mesh::{Operator, Site};
use crate::net::{Policy, since};

/// The number of actions that [`Procedure::Random`] draws.
const RANDOM_ACTIONS: usize = 3;

const ACTIONS: [Action; 10] = [
    Rotate(Primary),
    Rotate(Peer),
    Promote,
    ForcePromote,
    Rebuild(Primary),
    Rebuild(Secondary),
    Rebuild(Peer),
    Restore(Primary),
    Restore(Secondary),
    Restore(Peer),
];

/// What the operator does, and which cluster is away meanwhile.
#[derive(Clone, Copy, Debug)]
pub(super) enum Procedure {
    Fixed(&'static [Action], Option<Role>),
    /// Random actions, without waiting for convergence between them.
    Random(Option<Role>),
}

impl Fault for Procedure {
    fn inject<'a>(&'a self, run: &'a mut FaultRun) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mesh = run.context.mesh.clone().context("the scenario has no mesh")?;
            let mut operator = mesh.operator.lock().await;
            operator.save_snapshots().await?;
            let (Self::Fixed(_, away) | Self::Random(away)) = *self;
            match away.map(|role| operator.site(role)) {
                None => {
                    run.begin("operator actions", &[]);
                    let actions = self.perform(run, &mut operator, None).await?;
                    run.record_effect(json!({"actions": actions}));
                }
                Some(site) if run.chance(0.5) => self.while_killed(run, &mut operator, site).await?,
                Some(site) => self.while_cut_off(run, &mut operator, site).await?,
            }
            operator.converge().await
        })
    }
}

impl Procedure {
    async fn while_killed(self, run: &mut FaultRun, operator: &mut Operator, site: Site) -> Result<()> {
        let cluster = run.context.cluster.clone();
        let servers = operator.servers(site);
        run.begin(format!("operator actions while the servers of {} are killed", site.name()), &servers);
        join_all(servers.iter().map(|name| cluster.kill(name, "killed by the nemesis"))).await;
        let actions = self.perform(run, operator, Some(site)).await?;
        let dead = servers.iter().all(|name| !cluster.runs(name));
        cluster.start_all()?;
        run.record_effect_if(dead, json!({"actions": actions}));
        Ok(())
    }

    async fn while_cut_off(self, run: &mut FaultRun, operator: &mut Operator, site: Site) -> Result<()> {
        let context = run.context.clone();
        let servers = operator.servers(site);
        let others = Vec::from_iter(context.cluster.members().into_iter().filter(|name| !servers.contains(name)));
        let links = [context.links(&servers, &others)?, context.links(&others, &servers)?].concat();
        let network = &context.cluster.setup.network;
        let before = network.counters();
        run.begin(format!("operator actions while the servers of {} are cut off", site.name()), &servers);
        links.iter().for_each(|link| network.set(*link, Policy::cut()));
        let actions = self.perform(run, operator, Some(site)).await?;
        links.iter().for_each(|link| network.set(*link, Policy::default()));
        let dropped = since(&before, &network.counters(), &links).affected();
        run.record_effect_if(dropped > 0, json!({"actions": actions, "dropped": dropped}));
        Ok(())
    }

    /// Performs the actions, and returns their descriptions. An outage is held afterwards, so that calls show what the
    /// servers do when they have waited in vain for the cluster that is away.
    async fn perform(self, run: &mut FaultRun, operator: &mut Operator, away: Option<Site>) -> Result<Vec<String>> {
        let mut performed = Vec::new();
        while let Some(action) = match self {
            Self::Fixed(actions, _) => actions.get(performed.len()).copied(),
            Self::Random(_) if performed.len() == RANDOM_ACTIONS => None,
            Self::Random(_) => ACTIONS.into_iter().filter(|action| operator.can(*action, away)).choose(&mut run.rng),
        } {
            tokio::time::sleep(Duration::from_millis(run.rng.random_range(0..2000))).await;
            operator.perform(action, &mut run.rng).await?;
            performed.push(format!("{action:?}"));
        }
        if away.is_some() {
            run.hold().await;
        }
        Ok(performed)
    }
}
