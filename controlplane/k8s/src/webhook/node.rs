//! The requests of the nodes' agents about the pods whose proxies they run. An agent gets only the pods of its own node.

use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weft_model::secret::Secret;

use super::Refusal;
use super::login::{Credentials, credentials, identify, unavailable};
use crate::controller::Context;
use crate::enrolment::patch;
use crate::kubernetes::Key;
use crate::names::INJECTED_LABEL;
use crate::pod::annotations::NODE_STATE;
use crate::pod::{NodeProxy, NodeState};

pub(crate) const PATH: &str = "/node";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Question {
    pub(crate) bearer_token: Secret,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    #[serde(rename = "wish")]
    pub(crate) request: AgentRequest,
}

/// What the agent of a node asks of the controller for one pod.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum AgentRequest {
    /// The answer is a [`NodeProxy`].
    Proxy,
    /// The answer has the [`Credentials`], with a new token.
    Login,
    /// The agent has done what this state needs.
    Reached(NodeState),
}

/// Answers the request of a node's agent, after checking that this agent runs the pod's proxy.
///
/// The agent asks for the proxy's settings or credentials, or reports the pod's state. A report is written into the
/// pod's metadata, or ignored if it does not fit the current state.
pub(super) async fn answer(context: &Context, body: &[u8]) -> Result<Value, Refusal> {
    let Context { settings, kubernetes, .. } = context;
    // The error of the decoder could quote the token.
    let Question { bearer_token, namespace, name, uid, request } = weft_codec::json::from_slice(body)
        .map_err(|_| (StatusCode::BAD_REQUEST, "expected bearerToken, namespace, name, uid and wish".to_owned()))?;
    let agent = identify(context, &bearer_token).await?;

    let key = Key::new(&namespace, &name);
    let forbidden = || (StatusCode::FORBIDDEN, format!("expected the agent of the node that runs the proxy of {key}"));
    let is_agent = settings.inject.node_proxies
        && settings.inject.cni_namespace.as_ref() == Some(&agent.pod.namespace)
        && agent.account == settings.own("cni").name;
    if !is_agent {
        return Err(forbidden());
    }

    let pod = kubernetes.pod(&key).await.map_err(unavailable)?.ok_or_else(forbidden)?;
    let node = &pod.spec.node_name;
    if pod.uid() != uid || node.is_empty() || agent.node.as_ref() != Some(node) {
        return Err(forbidden());
    }
    let state = NodeState::of(&pod).ok_or_else(forbidden)?;

    // An agent can complete a join or a departure. Only the controller starts one.
    let metadata = match request {
        AgentRequest::Proxy => {
            let proxy = NodeProxy::of(settings, &pod).map_err(|why| (StatusCode::BAD_REQUEST, why))?;
            return Ok(json!(proxy));
        }
        AgentRequest::Login => {
            let credentials: Credentials = credentials(context, &key, &uid).await?;
            return Ok(json!(credentials));
        }
        AgentRequest::Reached(NodeState::Left) if state == NodeState::Left => {
            json!({"labels": {INJECTED_LABEL: null}, "annotations": {NODE_STATE: null}})
        }
        // Unless the pod is leaving or has left, the agent may report `OlderConnections` or `Joined`.
        AgentRequest::Reached(next) if state <= NodeState::Joined && next.gets_calls() => {
            json!({"annotations": {NODE_STATE: next}})
        }
        AgentRequest::Reached(_) => return Ok(Value::Null),
    };
    patch(context, &key, &uid, metadata).await.map(|()| Value::Null).map_err(unavailable)
}
