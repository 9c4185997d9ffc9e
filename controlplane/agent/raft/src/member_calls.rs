//! Calls to any member of the cluster. A call has a name and a body of bytes, like a call to the leader.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::core::Core;
use crate::full_disk::{mirror, survey};
use crate::leader_calls::EncodedCall;
use crate::liveness::{catch_up, probe};
use crate::transport::{CallRefused, Method, TransportError};
use crate::wire;

/// Sends a call to a member of the cluster, without retries. A call to this server itself does not use the transport.
pub(crate) async fn ask(
    core: &Core,
    member: u64,
    call: EncodedCall,
    deadline: Duration,
) -> Result<Bytes, TransportError> {
    if member == core.id {
        return match timeout(deadline, serve(core, call)).await {
            Ok(answer) => answer.map_err(|refusal| TransportError::Refused(refusal.0)),
            Err(_) => Err(TransportError::Unknown(format!("no answer within {deadline:?}"))),
        };
    }
    let Some(to) = core.address_of(member) else {
        return Err(TransportError::Unreachable(format!("server {member} is not in the cluster")));
    };
    let body = wire::encode(&call).map_err(|error| TransportError::Unreachable(error.to_string()))?;
    core.peers.call(to, Method::Ask, body, deadline).await
}

/// Sends one of this crate's own calls to a member. `None` if the member gives no answer, as older versions do.
pub(crate) async fn ask_for<Q: Serialize + Sync, A: DeserializeOwned>(
    core: &Core,
    member: u64,
    name: &str,
    question: &Q,
    deadline: Duration,
) -> Option<A> {
    let call = EncodedCall { name: name.to_owned(), body: wire::encode(question).ok()? };
    let answer = ask(core, member, call, deadline).await;
    wire::decode(&answer.inspect_err(|error| tracing::trace!(member, name, %error, "a call has failed")).ok()?).ok()
}

/// Handles a call of another member, or of this one.
pub(crate) async fn serve(core: &Core, call: EncodedCall) -> Result<Bytes, CallRefused> {
    let refused = |error: std::io::Error| CallRefused(error.to_string());
    match call.name.as_str() {
        survey::NAME => return survey::serve(core, &call.body).await.map_err(refused),
        mirror::NAME => return mirror::serve(core, &call.body).await.map_err(refused),
        probe::NAME => return probe::serve(core).map_err(refused),
        probe::SUCCESSOR => return probe::serve_successor(core).await.map_err(refused),
        catch_up::NAME => return catch_up::serve(core, &call.body).await.map_err(refused),
        _ => {}
    }
    match core.member_handler.get() {
        Some(handler) => handler(call.name, call.body).await.map_err(CallRefused),
        None => Err(CallRefused("this server is still starting and accepts no calls yet".to_owned())),
    }
}
