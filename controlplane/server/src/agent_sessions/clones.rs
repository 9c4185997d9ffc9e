//! Keeps out a client agent that has the identity of another live one.

use http::StatusCode;
use weft_agent_link::message::{CLONE_STATUS, Hello};
use weft_host::access::AccessControl as _;
use weft_membership::clones::{AgentProcess, Verdict};
use weft_membership::node::RESTARTING;
use weft_model::health::SERF_HEALTH;
use weft_model::secret::Secret;
use weft_state::StateView;

use super::handler::{AgentError, AgentHandler, unavailable};

impl AgentHandler {
    /// Refuses a clone. An agent that would move or rename a node waits until the previous process has fallen silent.
    pub(super) async fn refuse_clone(&self, hello: &Hello, process: &AgentProcess) -> Result<(), AgentError> {
        let verdict = self.clones.check(&self.raft, process).await;
        if verdict == Verdict::Unique {
            return Ok(());
        }

        let state = self.store.current();
        let view = StateView::new(&state);
        let original = view.nodes().into_iter().map(|node| node.value).find(|node| node.id == hello.node.id);
        let described = match &original {
            Some(node) => format!("the node {:?} at {}", node.name.as_str(), node.address),
            None => "another node".to_owned(),
        };

        if verdict == Verdict::Clone {
            let why = format!(
                "this agent at {} is a clone of {described}: both have run at the same time with the node ID {}",
                hello.node.address, hello.node.id
            );
            // Older agents stop only at a bad request, and add no advice.
            return Err(match hello.process {
                Some(_) => AgentError(CLONE_STATUS, why),
                None => format!("{why}. Upgrade weft here, and run `weft machine reset --data-dir DIR`").into(),
            });
        }

        let Some(original) = original else { return Ok(()) };
        let health = view.check(&original.name, &SERF_HEALTH.into());
        let has_stopped = health.is_some_and(|check| check.value.output == RESTARTING);
        if has_stopped || (original.name == hello.node.name && original.address == hello.node.address) {
            return Ok(());
        }
        Err(unavailable(format!("waiting a few seconds to see whether {described}, with this node ID, still runs")))
    }

    /// Notes whether this token may write the node with the agent's node ID, which a clone may have renamed.
    pub(super) fn authorize_process(&self, process: &AgentProcess, token: &Secret) {
        process.authorize(|name, id| {
            if !self.acl.enabled() {
                return true;
            }

            let state = self.store.current();
            let view = StateView::new(&state);
            let named = view.node(name).filter(|node| node.value.id == id);
            let holder = named.or_else(|| view.nodes().into_iter().find(|node| node.value.id == id));
            holder.is_some_and(|node| self.require(token, &state, &view.node_permission(&node.value.name)).is_ok())
        });
    }
}

/// The answer to each message of an agent that has turned out to be a clone. Its next hello tells it more.
pub(super) fn refusal() -> AgentError {
    AgentError(StatusCode::CONFLICT, "this agent is a clone of another one".to_owned())
}
