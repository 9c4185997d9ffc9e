//! Faults F3 and F4: partitions. Links between servers, or between clients and a server, drop everything or reset
//! connections.

use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use rand::seq::SliceRandom;
use serde_json::json;

use super::fault_run::{Aim, Fault, FaultRun};
use crate::history::LeaderCase;
use crate::net::{CLIENTS, Pair, Policy, since};

/// A kind of partition.
#[derive(Clone, Copy, Debug)]
pub(super) enum Partition {
    /// Two groups of servers that cannot reach each other, with the leader in the smaller or in the larger one.
    /// Sometimes the smaller group is a single server.
    Halves,
    /// Each server reaches only its two neighbours, so no two servers see the same majority.
    Ring,
    /// Two halves of the servers that are connected only through one server (Jepsen's bridge).
    Bridge,
    /// One server receives but cannot send, or sends but cannot receive.
    OneWay,
    /// The links of one server reset all connections.
    Reset,
    /// The links of one server reset all connections at short intervals, so that new connections are soon lost again.
    Flap,
    /// Clients cannot reach one server.
    Clients,
}

/// How long flapping links reset connections, and how long they work in between.
const FLAP: Duration = Duration::from_millis(150);

/// The network links that a partition cuts, as pairs of server groups: from, to.
struct Cut {
    what: &'static str,
    pairs: Vec<(Vec<String>, Vec<String>)>,
    case: LeaderCase,
    targets: Vec<String>,
}

impl Partition {
    fn draw(self, run: &mut FaultRun, leader: Option<&String>, mut names: Vec<String>) -> Cut {
        names.shuffle(&mut run.rng);
        // The first servers form the smaller group, so put the leader first if the fault must hit it, otherwise last.
        if let Some(at) = leader.and_then(|leader| names.iter().position(|name| name == leader)) {
            let end = names.len() - 1;
            names.swap(at, if run.aim == Aim::Leader { 0 } else { end });
        }
        let hit = match (leader, run.aim) {
            (None, _) => LeaderCase::Unknown,
            (Some(_), Aim::Leader) => LeaderCase::Hit,
            (Some(_), Aim::Follower) => LeaderCase::Spared,
        };
        match self {
            Self::Halves => {
                let alone = run.chance(0.3);
                let (few, many) = names.split_at(if alone { 1 } else { (names.len() - 1) / 2 });
                let what = if alone { "partition: one server alone" } else { "partition: halves" };
                Cut { what, pairs: both(few, many), case: hit, targets: few.to_vec() }
            }
            Self::Ring => {
                Cut { what: "partition: ring", pairs: ring(&names), case: LeaderCase::Unknown, targets: names }
            }
            Self::Bridge => {
                let middle = names.len() / 2;
                let what = "partition: bridge";
                Cut {
                    what,
                    pairs: both(&names[..middle], &names[middle + 1..]),
                    case: LeaderCase::Unknown,
                    targets: names,
                }
            }
            Self::OneWay => {
                let one = names[..1].to_vec();
                let rest = names[1..].to_vec();
                let deaf = run.chance(0.5);
                let what =
                    if deaf { "one-way cut: one server cannot receive" } else { "one-way cut: one server cannot send" };
                let pair = if deaf { (rest, one.clone()) } else { (one.clone(), rest) };
                Cut { what, pairs: vec![pair], case: hit, targets: one }
            }
            Self::Reset | Self::Flap => Cut {
                what: if matches!(self, Self::Flap) {
                    "links of one server flap"
                } else {
                    "links of one server reset connections"
                },
                pairs: both(&names[..1], &names[1..]),
                case: hit,
                targets: names[..1].to_vec(),
            },
            Self::Clients => Cut {
                what: "partition: clients and one server",
                pairs: Vec::new(),
                case: hit,
                targets: names[..1].to_vec(),
            },
        }
    }
}

fn both(one: &[String], other: &[String]) -> Vec<(Vec<String>, Vec<String>)> {
    vec![(one.to_vec(), other.to_vec()), (other.to_vec(), one.to_vec())]
}

/// Cuts all links except those between neighbours in a ring of all servers. With three servers all are neighbours, so
/// one link is cut and two servers see only the third.
fn ring(names: &[String]) -> Vec<(Vec<String>, Vec<String>)> {
    let count = names.len();
    if count == 3 {
        return both(&names[..1], &names[1..2]);
    }
    let near = |a: usize, b: usize| a.abs_diff(b) == 1 || a.abs_diff(b) == count - 1;
    let far = |a: usize| (0..count).filter(move |b| *b != a && !near(a, *b)).map(|b| names[b].clone()).collect();
    (0..count).map(|a| (vec![names[a].clone()], far(a))).collect()
}

impl Fault for Partition {
    fn inject<'a>(&'a self, run: &'a mut FaultRun) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let context = run.context.clone();
            if !run.claim("network") {
                return Ok(());
            }
            let names = context.cluster.members();
            let leader = context.cluster.leader().await;
            if names.len() < 3 {
                run.skip("a partition needs at least three members".to_owned());
                return Ok(());
            }
            let cut = self.draw(run, leader.as_ref(), names);
            let mut links: Vec<Pair> = Vec::new();
            for (from, to) in &cut.pairs {
                links.extend(context.links(from, to)?);
            }
            if matches!(self, Self::Clients) {
                let number = context.number(&cut.targets[0])?;
                links.extend([(CLIENTS, number), (number, CLIENTS)]);
            }
            let policy = if matches!(self, Self::Reset | Self::Flap) { Policy::reset() } else { Policy::cut() };
            let network = &context.cluster.setup.network;
            let before = network.counters();
            run.begin(cut.what, &cut.targets);
            run.leader_case(cut.case);
            let set = |policy: &Policy| links.iter().for_each(|link| network.set(*link, policy.clone()));
            cut.pairs.iter().for_each(|(from, to)| run.record_cuts(from, to));
            let end = tokio::time::Instant::now() + run.hold;
            while matches!(self, Self::Flap) && tokio::time::Instant::now() < end {
                set(&policy);
                tokio::time::sleep(FLAP).await;
                set(&Policy::default());
                tokio::time::sleep(FLAP).await;
            }
            set(&policy);
            tokio::time::sleep_until(end).await;
            set(&Policy::default());
            let seen = since(&before, &network.counters(), &links);
            run.record_effect_if(seen.affected() > 0, json!(seen));
            // Leave the servers time to reconnect before the next fault.
            tokio::time::sleep(Duration::from_millis(200)).await;
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(count: usize) -> Vec<String> {
        (1..=count).map(|at| format!("s{at}")).collect()
    }

    #[test]
    fn in_a_ring_each_server_keeps_two_neighbours() {
        for (one, cut) in ring(&names(5)) {
            assert_eq!((one.len(), cut.len()), (1, 2));
        }
        let cut = ring(&names(3));
        assert_eq!(cut.len(), 2);
        assert_eq!(cut[0], (vec!["s1".to_owned()], vec!["s2".to_owned()]));
    }
}
