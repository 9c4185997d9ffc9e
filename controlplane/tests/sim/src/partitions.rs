//! Simulates partial partitions: draws graphs of links, crashes and hanging disks that leave a connected majority.
//!
//! I25: such a majority commits a write within three seconds, and then keeps its leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_ok;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use weft_model::{Command, KvOp};
use weft_raft::ClusterState;

use crate::cluster::Cluster;
use crate::disk::Crash;
use crate::invariants::recovery;
use crate::plan::{Plan, rng};
use crate::report::Report;
use crate::sampler::Sampler;
use crate::server::Server;

const LEADER_MAX: Duration = Duration::from_secs(3);

/// How long the leader must then stay.
const STABLE_FOR: Duration = Duration::from_millis(1500);

/// The faults of one simulation.
#[derive(Debug, Default)]
struct Partition {
    /// Healthy servers. The first one reaches the others in both directions.
    majority: Vec<u64>,
    /// The cut links, as (from, to).
    cut: BTreeSet<(u64, u64)>,
    crashed: Vec<u64>,
    hanging_disks: Vec<u64>,
}

impl Partition {
    fn draw(servers: u64, leader: u64, rng: &mut SmallRng) -> Self {
        let mut ids = Vec::from_iter(1..=servers);
        ids.shuffle(rng);
        if rng.random_bool(0.8) {
            ids.sort_by_key(|id| *id == leader);
        }
        let (majority, others) = ids.split_at(ids.len() / 2 + 1);
        let mut partition = Self { majority: majority.to_vec(), ..Self::default() };

        for id in others {
            match rng.random_range(0..6) {
                0 => partition.crashed.push(*id),
                1 => partition.hanging_disks.push(*id),
                _ => {}
            }
        }

        // In a star, the servers of the majority may reach only its first one.
        let is_star = rng.random_bool(0.3);
        let cut_share = rng.random_range(0.2..1.0);
        for (position, one) in ids.iter().enumerate() {
            for other in &ids[position + 1..] {
                let is_kept = majority.contains(other) && (position == 0 || !is_star);
                if is_kept || !rng.random_bool(cut_share) {
                    continue;
                }
                match rng.random_range(0..4) {
                    0 => partition.cut.extend([(*one, *other)]),
                    1 => partition.cut.extend([(*other, *one)]),
                    _ => partition.cut.extend([(*one, *other), (*other, *one)]),
                }
            }
        }
        partition
    }

    fn inject(&self, cluster: &Cluster, until: Instant) {
        cluster.net.set_cut(self.cut.clone());
        for id in &self.crashed {
            cluster.crash(*id, Crash::PowerCut);
        }
        for id in &self.hanging_disks {
            cluster.disks[id].lock().hangs_until = Some(until);
        }
    }
}

pub(crate) async fn simulate(plan: Plan) -> Report {
    let seed = plan.seed;
    let cluster = Cluster::bootstrap(plan).await;
    let mut sampler = Sampler::new(&cluster);

    if seed.is_multiple_of(10) {
        sampler.during(pause_all_disks(&cluster)).await;
    }
    let faults = sampler.during(partition(&cluster, &mut rng(seed, 6))).await;
    sampler.during(recovery::check(&cluster)).await;
    sampler.look(true);
    Report { seed, violations: cluster.violations(), faults, leaders: sampler.terms(), ..Report::default() }
}

/// If all disks are slow, no server would be a better leader, and an election could not even be held.
async fn pause_all_disks(cluster: &Cluster) {
    let ids = Vec::from_iter(cluster.disks.keys().copied());
    commits_within(cluster, &ids, LEADER_MAX).await;
    sleep(Duration::from_millis(200)).await;

    let terms = || Vec::from_iter(cluster.servers().iter().map(|server| server.raft.status().term));
    let before = terms();
    for disk in cluster.disks.values() {
        disk.lock().hangs_until = Some(Instant::now() + Duration::from_millis(2500));
    }
    if !commits_within(cluster, &ids, LEADER_MAX).await || terms() != before {
        cluster.violated("I25", "a pause of all disks has cost the cluster its leader");
    }

    // The servers learn that their disks are fast again.
    commits_within(cluster, &ids, LEADER_MAX).await;
}

/// Partitions the cluster, checks its majority, and heals it. Returns what has happened.
async fn partition(cluster: &Cluster, rng: &mut SmallRng) -> Vec<String> {
    cluster.net.set_conditions(cluster.plan.conditions);
    sleep(Duration::from_millis(rng.random_range(200..400))).await;
    let Some(leader) = cluster.leader().and_then(|id| cluster.server(id)) else { return Vec::new() };
    let partition = Partition::draw(cluster.plan.servers, leader.id, rng);

    // Writes in flight leave the servers with different logs.
    for _ in 0..rng.random_range(0..4) {
        let store = Arc::clone(&leader.store);
        tokio::spawn(async move { drop(store.propose(write()).await) });
        sleep(Duration::from_millis(rng.random_range(0..3))).await;
    }
    let mut faults = vec![format!("leader {}: {partition:?}", leader.id)];
    drop(leader);

    let began = Instant::now();
    let healed = began + LEADER_MAX + STABLE_FOR;
    partition.inject(cluster, healed);
    if commits_within(cluster, &partition.majority, LEADER_MAX).await {
        faults.push(format!("first write after {} ms", began.elapsed().as_millis()));
    } else {
        cluster.violated("I25", format!("a connected majority has committed no write within {LEADER_MAX:?}"));
        faults.extend(cluster.servers().iter().map(|server| describe(server)));
    }

    sleep_until(began + LEADER_MAX).await;
    let leader = cluster.leader();
    if leader.is_none_or(|leader| partition.hanging_disks.contains(&leader)) {
        cluster.violated("I25", format!("no server with a working disk leads after {LEADER_MAX:?}"));
    }
    let commits = commits_within(cluster, &partition.majority, STABLE_FOR / 2).await;
    sleep_until(healed).await;
    if !commits || cluster.leader() != leader {
        cluster.violated("I25", "a connected majority has lost its leader again");
    }

    cluster.net.set_cut(BTreeSet::new());
    for id in cluster.down() {
        cluster.start(id).await;
    }
    faults
}

fn describe(server: &Server) -> String {
    let ClusterState { status, voted_for, last_log_term, last_log_index, .. } = server.raft.cluster_state();
    format!(
        "server {}: {:?} in term {}, voted for {voted_for:?}, last entry {last_log_term}.{last_log_index}",
        server.id, status.role, status.term
    )
}

/// Whether a write through one of these servers succeeds in time.
async fn commits_within(cluster: &Cluster, ids: &[u64], max_wait: Duration) -> bool {
    let writes = ids.iter().filter_map(|id| cluster.server(*id)).map(|server| {
        // The first proposal may end for lack of a leader.
        Box::pin(async move {
            match server.store.propose(write()).await {
                Err(_) => server.store.propose(write()).await,
                written => written,
            }
        })
    });
    matches!(timeout(max_wait, select_ok(writes)).await, Ok(Ok(_)))
}

fn write() -> Command {
    Command::Kv(KvOp::set("partitioned", "yes"))
}
