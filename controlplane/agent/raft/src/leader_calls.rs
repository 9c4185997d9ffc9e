//! Calls from any server to the Raft leader. A call has a name and a body of bytes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::core::{Core, Leader};
use crate::error::LeaderError;
use crate::membership::{self, ChangeError};
use crate::transport::{Method, PeerAddress, TransportError};
use crate::wire;

/// How long to wait before sending a call to the same leader again.
const RETRY: Duration = Duration::from_millis(20);

/// A call as it travels between servers: the name of its handler, and its encoded argument.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct EncodedCall {
    pub(crate) name: String,
    pub(crate) body: Bytes,
}

/// The leader's answer to a call.
#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Done(Bytes),
    /// The call had no effect. Another server may be the leader.
    NotLeader,
    /// The call had no effect.
    Refused(String),
    Unknown(String),
}

/// Sends a call to the leader. Retries until a leader accepts the call or `leader_timeout` has passed.
pub(crate) async fn ask(core: &Arc<Core>, call: EncodedCall) -> Result<Bytes, LeaderError> {
    let give_up = Instant::now() + core.config.leader_timeout;
    loop {
        let leader = core.leader();
        let reply = match &leader {
            Leader::Local => serve(core, call.clone()).await,
            Leader::Remote(address) => ask_remote(core, address, &call).await?,
            Leader::Unknown => Reply::NotLeader,
        };

        match reply {
            Reply::Done(answer) => return Ok(answer),
            Reply::Refused(why) => return Err(LeaderError::Refused(why)),
            Reply::Unknown(why) => return Err(LeaderError::Unknown(why)),
            Reply::NotLeader if Instant::now() >= give_up => return Err(LeaderError::NoLeader),
            Reply::NotLeader => core.wait_for_leader_change(&leader, RETRY).await,
        }
    }
}

/// Sends a call once to the server that is believed to lead.
async fn ask_remote(core: &Core, address: &PeerAddress, call: &EncodedCall) -> Result<Reply, LeaderError> {
    let body = wire::encode(call).map_err(|error| LeaderError::Refused(error.to_string()))?;
    match core.peers.call(address.clone(), Method::Leader, body, core.config.propose_timeout).await {
        Ok(reply) => wire::decode(&reply).map_err(|error| LeaderError::Unknown(error.to_string())),
        // The call did not arrive, so it is safe to send it again.
        Err(TransportError::Unreachable(_)) => Ok(Reply::NotLeader),
        Err(TransportError::Refused(why)) => Ok(Reply::Refused(why)),
        Err(TransportError::Unknown(why)) => Ok(Reply::Unknown(why)),
    }
}

/// Handles a call to the leader, if this server leads. The work continues when the caller disconnects.
pub(crate) async fn serve(core: &Arc<Core>, call: EncodedCall) -> Reply {
    if core.leader() != Leader::Local {
        return Reply::NotLeader;
    }

    let core = Arc::clone(core);
    let work = tokio::spawn(async move {
        if call.name == membership::NAME {
            return match membership::serve(&core, &call.body).await {
                Ok(()) => Reply::Done(Bytes::new()),
                Err(ChangeError::NotLeader) => Reply::NotLeader,
                Err(ChangeError::Refused(why)) => Reply::Refused(why),
                Err(ChangeError::Unknown(why)) => Reply::Unknown(why),
            };
        }

        match core.leader_handler.get() {
            Some(handler) => match handler(call.name, call.body).await {
                Ok(answer) => Reply::Done(answer),
                Err(why) => Reply::Refused(why),
            },
            None => Reply::Refused("the leader is still starting and accepts no calls yet".to_owned()),
        }
    });
    work.await.unwrap_or_else(|error| Reply::Unknown(error.to_string()))
}
