//! The calls about the cluster that only the leader can answer.

use std::sync::{Arc, Weak};

use weft_calls::{Call, Empty, Handlers, Message};
use weft_host::{AutopilotHealth, ClusterError, RaftConfiguration, RaftServer};
use weft_membership::autopilot::Health;
use weft_model::SessionId;
use weft_raft::{ClusterState, LeaderError, Raft};

use crate::duties::timers::{NotTimekeeper, Timers};

pub(super) const CONFIGURATION: Call<Empty, RaftConfiguration> = Call::new("cluster/configuration");
pub(super) const HEALTH: Call<Empty, AutopilotHealth> = Call::new("cluster/health");
/// Renews a session. The answer says whether the session exists.
pub(super) const RENEW: Call<SessionId, bool> = Call::new("cluster/renew-session");

/// Adds these calls to those that this server answers as the leader.
pub(crate) fn serve(leader: &mut Handlers, raft: &Arc<Raft>, health: &Health, timers: Arc<Timers>) {
    let raft = Arc::downgrade(raft);
    leader.add(CONFIGURATION, &raft, async |raft, Empty| Ok(of_state(&confirmed(&raft).await?.cluster_state())));
    leader.add(HEALTH, health, async |health, Empty| {
        health.get().ok_or_else(|| "the new leader has no health data yet: try again".to_owned())
    });
    leader.add(RENEW, &(raft, timers), async |(raft, timers), session| {
        confirmed(&raft).await?;
        let renewed = timers.renew(session).await;
        renewed.map_err(|NotTimekeeper| "the leader has not started its session timers yet: try again".to_owned())
    });
}

/// Confirms with a quorum that this server still leads: a leader that has lost its quorum may have outdated data.
async fn confirmed(raft: &Weak<Raft>) -> Result<Arc<Raft>, String> {
    let raft = raft.upgrade().ok_or("the leader is shutting down")?;
    raft.read_index().await.map_err(|error| error.to_string())?;
    Ok(raft)
}

pub(super) async fn ask<Q: Message, A: Message>(raft: &Raft, call: Call<Q, A>, question: Q) -> Result<A, ClusterError> {
    raft.call_leader(call, &question).await.map_err(failed)
}

/// The Raft configuration as this server knows it.
pub(super) fn of_state(state: &ClusterState) -> RaftConfiguration {
    let servers = state.members.iter().map(|member| RaftServer {
        id: member.server.server_id.clone(),
        raft_id: member.id,
        node: member.server.name.clone(),
        address: member.server.address.clone(),
        leader: member.leader,
        voter: member.voter,
        last_index: member.matched.unwrap_or(0),
    });
    RaftConfiguration { servers: servers.collect(), index: state.config_index }
}

pub(super) fn failed(error: LeaderError) -> ClusterError {
    match error {
        LeaderError::NoLeader => ClusterError::NoLeader,
        LeaderError::Refused(why) => ClusterError::Refused(why),
        LeaderError::Unknown(why) => ClusterError::Unavailable(why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_keep_their_wire_format() {
        CONFIGURATION.assert_wire_format();
        HEALTH.assert_wire_format();
        RENEW.assert_wire_format();
        weft_host::limits::LIMITS.assert_wire_format();
    }
}
