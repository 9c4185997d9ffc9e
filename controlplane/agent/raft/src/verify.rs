//! Regular comparisons of all servers' states, started by the leader; see [`crate::state_hash`].

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};
use weft_model::Command;
use weft_state::ProposeError;

use crate::core::{Core, Leader};
use crate::state_hash::Hash;

/// Compares the servers' states at the interval `every` while this server leads. Runs until shutdown.
pub(crate) async fn run(core: Arc<Core>, every: Duration) {
    let mut times = interval(every.max(Duration::from_millis(1)));
    times.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick of the interval is immediate, when there are no states to compare yet.
    times.tick().await;
    while core.stop.run_until_cancelled(times.tick()).await.is_some() {
        if core.leader() == Leader::Local
            && let Err(error) = verify(&core).await
        {
            tracing::debug!(%error, "cannot compare the servers' states");
        }
    }
}

/// Runs one comparison of all servers' states. `None` if this server did not hash its state, because it was still
/// hashing an earlier one.
async fn verify(core: &Core) -> Result<Option<(u64, Hash)>, ProposeError> {
    let (index, _) = core.store.propose(Command::Mark).await?;
    let Some(hash) = core.hashes.at(index).await else { return Ok(None) };
    core.store.propose(Command::Verify { index, hash }).await?;
    Ok(Some((index, hash)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_model::Command;

    use super::verify;
    use crate::StartError;
    use crate::testing::{Cluster, Server, kept};

    #[tokio::test(flavor = "multi_thread")]
    async fn all_servers_compare_and_agree() {
        let cluster = Cluster::start(3).await;
        let leader = cluster.leader().await;
        cluster.node(leader).write("something").await.unwrap();
        let (index, hash) = verify(&cluster.node(leader).raft.core).await.unwrap().unwrap();
        cluster.settle().await;
        for id in 1..=3 {
            let taken = cluster.node(id).raft.core.hashes.at(index).await;
            assert_eq!(taken, Some(hash), "server {id}");
        }
    }

    /// The server whose state differs is a child process, which runs this same test.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_whose_state_differs_does_not_restart() {
        const DIR: &str = "WEFT_RAFT_TEST_DIVERGED_DIR";
        if let Some(dir) = std::env::var_os(DIR) {
            let server = Server::start(kept(dir.as_ref())).await.unwrap();
            let (index, mut hash) = verify(&server.raft.core).await.unwrap().unwrap();
            hash[9] ^= 1;
            server.store.propose(Command::Verify { index, hash }).await.unwrap();
            return std::future::pending().await;
        }
        let dir = tempfile::tempdir().unwrap();
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child
            .args(["--exact", "verify::tests::a_server_whose_state_differs_does_not_restart", "--nocapture"])
            .env(DIR, dir.path());
        let output = child.output().unwrap();
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(complaint.contains("a state that differs from the leader's"), "{complaint}");
        let error = Server::start(kept(dir.path())).await.map(drop).unwrap_err();
        assert!(
            matches!(&error, StartError::Damaged { why, .. } if why.contains("this server's state has the hash")),
            "{error}"
        );
    }
}
