//! A client agent's access to network coordinates: reads and writes go to a server.

use std::time::Duration;

use weft_agent_link::message::{APPLY, Apply, COORDINATES, Heartbeat};
use weft_membership::coordinates::{CoordinateCatalog, Coordinates};
use weft_model::coordinate::NodeCoordinate;
use weft_model::{Command, NodeName};

use super::cluster::ClientCluster;
use super::state_syncer::WRITE_MAX;

const ANSWER_MAX: Duration = Duration::from_secs(3);

impl CoordinateCatalog for ClientCluster {
    async fn coordinates(&self, node: &NodeName) -> Option<Coordinates> {
        let beat = Heartbeat { node: node.clone(), process: None };
        let answer = self.servers.ask(COORDINATES, &beat, &self.acl.agent_token(), ANSWER_MAX).await;
        answer.inspect_err(|lost| tracing::debug!(%lost, "cannot read the servers' network coordinates")).ok()
    }

    async fn publish(&self, own: NodeCoordinate) -> bool {
        let apply = Apply { node: own.node.clone(), commands: vec![Command::CoordinatesUpdate(vec![own])] };
        let answer = self.servers.ask(APPLY, &apply, &self.acl.agent_token(), WRITE_MAX).await;
        match answer {
            Ok(written) => {
                let refusal = written.outcomes.into_iter().flatten().next();
                refusal
                    .inspect(|why| tracing::debug!(%why, "the server has refused this agent's network coordinate"))
                    .is_none()
            }
            Err(lost) => {
                tracing::debug!(%lost, "cannot send this agent's network coordinate");
                true
            }
        }
    }
}
