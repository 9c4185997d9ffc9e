//! The phases in which an agent leaves its cluster.

use tokio::sync::watch;

/// Whether this agent is leaving the cluster. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Departure(watch::Sender<Phase>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Member,
    Leaving,
    Left,
}

impl Departure {
    /// Called before the agent leaves the cluster: it no longer registers itself.
    pub(crate) fn begin(&self) {
        self.0.send_replace(Phase::Leaving);
    }

    /// Called if leaving the cluster has failed: the agent remains a member.
    pub(crate) fn cancel(&self) {
        self.0.send_replace(Phase::Member);
    }

    /// Called when the agent has left the cluster: it must end.
    pub(crate) fn finish(&self) {
        self.0.send_replace(Phase::Left);
    }

    /// Waits until the agent has left the cluster.
    pub(crate) async fn finished(&self) {
        // Waiting for a change cannot fail, because `self` holds the channel's sender.
        drop(self.0.subscribe().wait_for(|phase| *phase == Phase::Left).await);
    }

    /// Waits until the agent begins to leave the cluster.
    pub(crate) async fn begun(&self) {
        // Waiting for a change cannot fail, because `self` holds the channel's sender.
        drop(self.0.subscribe().wait_for(|phase| *phase != Phase::Member).await);
    }

    /// Whether the agent is not leaving the cluster.
    pub(crate) fn is_staying(&self) -> bool {
        *self.0.borrow() == Phase::Member
    }
}
