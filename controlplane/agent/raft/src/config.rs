//! The Raft configuration of a server.

use std::path::PathBuf;
use std::time::Duration;

use openraft::SnapshotPolicy;
use weft_model::mutant::{Mutant, active};

use crate::error::StartError;

/// The parameters of [`Raft::start`](crate::Raft::start).
#[derive(Clone, Debug)]
pub struct Config {
    /// The directory for the Raft log and the raft snapshots. With `None`, they go to a temporary directory, without
    /// syncs, which is removed when the server ends.
    pub data_dir: Option<PathBuf>,
    /// This server's Raft id. Never reused in a cluster, and bound to the data directory.
    pub node_id: u64,
    /// The address at which other servers reach this one, `HOST:PORT`.
    pub address: String,
    /// The interval of a leader's heartbeats.
    pub heartbeat: Duration,
    /// For this long after the leader's last message, a follower votes for no other server. It
    /// starts an election after a further wait, chosen at random between half and all of this time.
    pub election_timeout: Duration,
    /// The number of entries after which a raft snapshot is written.
    pub snapshot_after: u64,
    /// The number of entries below a raft snapshot that stay in the log, for followers that lag.
    pub log_kept: u64,
    /// The disk space for the log. It overrides the two numbers of entries.
    pub log_bytes_max: u64,
    /// How often the leader makes all servers compare the hashes of their states.
    pub verify_every: Duration,
    /// How long a proposal waits for the election of a leader before it fails as not applied.
    pub leader_timeout: Duration,
    /// How long a proposal may take in total before it fails with an unknown outcome.
    pub propose_timeout: Duration,
    /// Whether this server waits for a recovery. It then starts no election, so that its log stays as it is.
    pub awaits_recovery: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data_dir: None,
            node_id: 1,
            address: "127.0.0.1:8300".to_owned(),
            heartbeat: Duration::from_millis(100),
            election_timeout: Duration::from_millis(400),
            snapshot_after: 16_384,
            log_kept: LOG_KEPT,
            log_bytes_max: 256 << 20,
            verify_every: Duration::from_secs(300),
            leader_timeout: Duration::from_secs(5),
            propose_timeout: Duration::from_secs(10),
            awaits_recovery: false,
        }
    }
}

/// A follower that lags by fewer entries needs no raft snapshot.
const LOG_KEPT: u64 = 50_000;

impl Config {
    /// Multiplies the Raft timings that depend on the speed of network and disks (heartbeats, elections) by `factor`.
    #[must_use]
    pub fn with_multiplier(self, factor: f64) -> Self {
        let factor = factor.clamp(0.1, 100.0);
        Self {
            heartbeat: self.heartbeat.mul_f64(factor),
            election_timeout: self.election_timeout.mul_f64(factor),
            ..self
        }
    }

    /// How long a leadership transfer or an election may take before the caller tries something else.
    pub(crate) fn handover(&self) -> Duration {
        self.election_timeout * 4 + Duration::from_secs(1)
    }

    /// How long a write to the disk, a commit or an election may take before this server looks for the cause.
    pub(crate) fn stall_max(&self) -> Duration {
        self.election_timeout * 5 / 2
    }

    /// Translates these settings into openraft's configuration, and validates it.
    pub(crate) fn openraft(&self) -> Result<openraft::Config, StartError> {
        let election = millis(self.election_timeout);
        let config = openraft::Config {
            cluster_name: "weft".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: election / 2,
            election_timeout_max: election,
            install_snapshot_timeout: 60_000,
            max_payload_entries: 512,

            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_after.max(1)),
            // The mutant, a bug that tests switch on deliberately, loses raft snapshots. Log entries kept below a
            // snapshot would hide the loss.
            max_in_snapshot_log_to_keep: if active(Mutant::PurgeBeforeSnapshotSync) { 0 } else { self.log_kept },

            // A server that was cut off must not depose a working leader when it returns.
            enable_pre_vote: Some(true),
            // A restarted leader must start a new term, because the first entry of the new term
            // proves that all earlier entries are committed.
            enable_leader_restore: Some(false),
            ..openraft::Config::default()
        };

        config.validate().map_err(|error| StartError::Config(error.to_string()))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
