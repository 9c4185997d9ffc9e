//! One simulation from its seed to its report.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use rand::Rng;
use tokio::runtime::Builder;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::history::History;
use crate::invariants::{atomic, durable, exactly_once, linearizability, locks, order, recovery, replay};
use crate::nemesis::Nemesis;
use crate::plan::{Plan, rng};
use crate::report::Report;
use crate::sampler::Sampler;
use crate::{clients, panics, partitions};

/// How long the simulated clients continue after the last fault.
const AFTER_LAST_FAULT: Duration = Duration::from_millis(500);

/// What a simulation draws from its seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// Crashes, partitions and failing disks under the load of clients
    Faults,
    /// Servers that fall behind, so that they receive raft snapshots all the time
    Installing,
    /// Partial partitions and hanging disks that leave a connected majority
    Partitions,
    /// The loss of a majority, and its recovery by an operator who makes mistakes
    Recovery,
}

impl Scenario {
    /// The arguments with which `weft-sim` repeats a simulation.
    #[must_use]
    pub fn arguments(self, seed: u64) -> String {
        format!("--scenario {self:?} --verbose --seeds {seed}").to_lowercase()
    }
}

/// Simulates a cluster with this seed on this thread.
///
/// The same binary gives the same result for the same seed, except for two things that the seed does not
/// determine: the order in which `tokio::select!` without `biased` polls branches that are ready at the same
/// moment, and the order of standard hash maps. [`Report::trace`] tells whether two simulations were
/// identical.
#[must_use]
pub fn run(scenario: Scenario, seed: u64) -> Report {
    let _simulation = weft_raft::simulate(rng(seed, 4).next_u64());
    panics::collect();
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_be_bytes()));
    let runtime = builder.build();
    let report = match runtime {
        Ok(runtime) => match scenario {
            Scenario::Faults => runtime.block_on(simulate(Plan::of(seed))),
            Scenario::Installing => runtime.block_on(simulate(Plan::installing(seed))),
            Scenario::Partitions => runtime.block_on(partitions::simulate(Plan::partitioned(seed))),
            Scenario::Recovery => runtime.block_on(crate::recovery::simulate(seed)),
        },
        Err(error) => Report { violations: vec![crate::Violation::new("I20", error.to_string())], ..Report::default() },
    };
    panics::stop();
    report
}

async fn simulate(plan: Plan) -> Report {
    let seed = plan.seed;
    let cluster = Cluster::bootstrap(plan).await;
    let history = History::default();
    let mut sampler = Sampler::new(&cluster);
    let mut nemesis = Nemesis::new(&cluster);
    if cluster.violations().is_empty() {
        if let Err(error) = clients::prepare(&cluster).await {
            cluster.violated("I16", format!("a new cluster refuses writes: {error}"));
        }
        let stop = CancellationToken::new();
        let clients = clients::start(&cluster, &history, &stop);
        let workload = async {
            nemesis.run().await;
            sleep(AFTER_LAST_FAULT).await;
            stop.cancel();
            clients.join_all().await;
        };
        sampler.during(workload).await;
        let state = sampler.during(recovery::check(&cluster)).await;
        let serial = sampler.during(recovery::last_serial(&cluster)).await;
        sampler.look(true);
        history.read(|events| {
            if let Some(state) = &state {
                for server in cluster.servers() {
                    durable::check(&cluster, server.id, &server.store.current(), &events.additions);
                }
                replay::check(&cluster, state, sampler.committed.entries());
            }
            if let Some(serial) = serial {
                exactly_once::check(&cluster, &events.issues, serial);
            }
            linearizability::check(&cluster, &events.registers);
            order::check(&cluster, events);
            atomic::check(&cluster, &events.pairs);
            locks::check(&cluster, &events.holds);
        });
    }
    report(seed, &cluster, &history, &sampler, nemesis.faults)
}

fn report(seed: u64, cluster: &Cluster, history: &History, sampler: &Sampler, faults: Vec<String>) -> Report {
    let mut trace = DefaultHasher::new();
    faults.hash(&mut trace);
    let (answered, unknown) = history.read(|events| {
        format!("{:?}{:?}", events.registers, events.additions).hash(&mut trace);
        (events.answered, events.unknown)
    });
    Report {
        seed,
        violations: cluster.violations(),
        answered,
        unknown,
        faults,
        lost_writes: cluster.disks.values().map(|disk| disk.lock().lost).sum(),
        leaders: sampler.terms(),
        committed: sampler.committed.len(),
        snapshots: cluster.net.snapshots(),
        trace: trace.finish(),
    }
}
