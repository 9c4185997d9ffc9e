//! The parameters of a simulation that its seed determines.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::net::NetworkConditions;

/// The parameters of one simulation.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) servers: u64,
    pub(crate) clients: u64,
    /// For how long faults are injected.
    pub(crate) fault_duration: Duration,
    pub(crate) conditions: NetworkConditions,
    pub(crate) snapshot_after: u64,
    pub(crate) log_kept: u64,
    /// Whether disks are slow and followers that lag receive raft snapshots all the time.
    pub(crate) installs_snapshots: bool,
}

/// A simulated network without losses, duplicates or long delays.
pub(crate) const FAULT_FREE: NetworkConditions = NetworkConditions { delay_max: 2, loss: 0.0, duplication: 0.0 };

impl Plan {
    pub(crate) fn of(seed: u64) -> Self {
        let mut rng = rng(seed, 1);
        let servers = if rng.random_bool(0.25) { 5 } else { 3 };
        let delay_max = [2, 5, 20][rng.random_range(0..3)];
        let loss = if rng.random_bool(0.5) { rng.random_range(0.0..0.1) } else { 0.0 };
        Self {
            seed,
            servers,
            clients: rng.random_range(4..=8),
            fault_duration: Duration::from_millis(rng.random_range(5_000..12_000)),
            conditions: NetworkConditions { delay_max, loss, duplication: loss },
            snapshot_after: rng.random_range(30..200),
            log_kept: rng.random_range(0..60),
            installs_snapshots: false,
        }
    }

    /// The plan of `Plan::of`, but with a raft snapshot every few entries and no log entries kept below it,
    /// so that every follower that lags receives a raft snapshot.
    pub(crate) fn installing(seed: u64) -> Self {
        let mut rng = rng(seed, 5);
        Self { snapshot_after: rng.random_range(3..20), log_kept: 0, installs_snapshots: true, ..Self::of(seed) }
    }

    /// The plan for a partial partition, on links that otherwise lose nothing.
    pub(crate) fn partitioned(seed: u64) -> Self {
        let mut rng = rng(seed, 7);
        let servers = [3, 4, 5, 5, 5, 7][rng.random_range(0..6)];
        let conditions = NetworkConditions { delay_max: rng.random_range(1..=10), ..FAULT_FREE };
        Self { servers, conditions, ..Self::of(seed) }
    }
}

/// Random numbers for one purpose in a simulation, such as the faults. The numbers for different purposes are
/// independent.
pub(crate) fn rng(seed: u64, purpose: u64) -> SmallRng {
    SmallRng::seed_from_u64(
        seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(purpose.wrapping_mul(0x2545_f491_4f6c_dd1d)),
    )
}
