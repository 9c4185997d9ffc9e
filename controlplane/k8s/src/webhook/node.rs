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
use crate::kubernetes::resource::POD;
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
    pub(crate) wish: Wish,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Wish {
    /// The answer is a [`NodeProxy`].
    Proxy,
    /// The answer has the [`Credentials`], with a new token.
    Login,
    /// The agent has done what this state needs.
    Reached(NodeState),
}

pub(super) async fn answer(context: &Context, body: &[u8]) -> Result<Value, Refusal> {
    let Context { settings, kubernetes, .. } = context;
    // The error of the decoder could quote the token.
    let Question { bearer_token, namespace, name, uid, wish } = weft_codec::json::from_slice(body)
        .map_err(|_| (StatusCode::BAD_REQUEST, "expected bearerToken, namespace, name, uid and wish".to_owned()))?;
    let agent = identify(context, &bearer_token).await?;
    let key = Key::new(&namespace, &name);
    let is_agent = settings.inject.node_proxies
        && settings.inject.cni_namespace.as_ref() == Some(&agent.pod.namespace)
        && agent.account == settings.own("cni").name;
    let pod = if is_agent { kubernetes.get(&POD, &key).await.map_err(unavailable)? } else { None };
    let pod =
        pod.filter(|pod| pod.uid() == uid && agent.node.as_ref().is_some_and(|node| pod.spec["nodeName"] == *node));
    let Some((state, pod)) = pod.and_then(|pod| Some((NodeState::of(&pod)?, pod))) else {
        return Err((StatusCode::FORBIDDEN, format!("expected the agent of the node that runs the proxy of {key}")));
    };
    let metadata = match wish {
        Wish::Proxy => {
            return NodeProxy::of(settings, &pod).map(|it| json!(it)).map_err(|why| (StatusCode::BAD_REQUEST, why));
        }
        Wish::Login => return credentials(context, &key, &uid).await.map(|it: Credentials| json!(it)),
        Wish::Reached(NodeState::Left) if state == NodeState::Left => {
            json!({"labels": {INJECTED_LABEL: null}, "annotations": {NODE_STATE: null}})
        }
        Wish::Reached(next) if state <= NodeState::Joined && next.gets_calls() => {
            json!({"annotations": {NODE_STATE: next}})
        }
        Wish::Reached(_) => return Ok(Value::Null),
    };
    patch(context, (&key, &uid), metadata).await.map(|()| Value::Null).map_err(unavailable)
}
