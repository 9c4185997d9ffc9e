//! Handles the requests of other servers.
//!
//! ```text
//! Transport's server ─> PeerHandler ─> openraft | raft snapshots | writes | reads | calls by name
//! ```
//!
//! The peer connection has already authenticated the caller. Requests of removed servers are refused here,
//! because such a server may not know of its removal and must not disturb the cluster.

mod append;
mod propose;
mod snapshot;

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use openraft::raft::VoteRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::core::Core;
use crate::leader_calls;
use crate::member_calls;
use crate::read_index::ReadIndex;
use crate::recovery_term;
use crate::transport::{CallRefused, Caller, FrameStream, Inbound, Method};
use crate::types::Types;
use crate::wire;

/// Answers all requests of other servers except [`Method::Hello`].
pub(crate) struct PeerHandler {
    /// Weak, so that connections of other servers do not keep a stopped server alive.
    core: Weak<Core>,
    reads: Arc<ReadIndex>,
    /// Lets this server receive only one raft snapshot at a time.
    receiving: Arc<Semaphore>,
}

impl PeerHandler {
    pub(crate) fn new(core: &Arc<Core>, reads: Arc<ReadIndex>) -> Self {
        Self { core: Arc::downgrade(core), reads, receiving: Arc::new(Semaphore::new(1)) }
    }

    fn core(&self) -> Result<Arc<Core>, CallRefused> {
        self.core.upgrade().ok_or_else(|| CallRefused("this server is stopping".to_owned()))
    }
}

impl Inbound for PeerHandler {
    /// Answers a request that consists of one message.
    fn call(&self, from: Caller, method: Method, body: Bytes) -> BoxFuture<'static, Result<Bytes, CallRefused>> {
        let core = self.core();
        let reads = Arc::clone(&self.reads);
        async move {
            let core = core?;
            refuse_removed(&core, from.id)?;
            refuse_without_space(&core, method)?;

            match method {
                Method::Vote => encode_response(core.raft.vote(vote_request(&core, &body)?).await),
                Method::PreVote => pre_vote(&core, &body).await,
                Method::TransferLeader => {
                    encode_response(core.raft.handle_transfer_leader(decode_request(&body)?).await)
                }
                Method::ReadIndex => encode_response(reads.for_remote_read().await),
                Method::Leader => {
                    encode_response(Ok::<_, CallRefused>(leader_calls::serve(&core, decode_request(&body)?).await))
                }
                Method::Ask => member_calls::serve(&core, decode_request(&body)?).await,
                Method::Append | Method::Snapshot | Method::Propose | Method::Hello => Err(wrong_kind(method)),
            }
        }
        .boxed()
    }

    /// Accepts a stream of log entries, forwarded writes or pieces of a raft snapshot, and returns the stream of
    /// answers. Refuses a server that was removed from the cluster, and refuses replication while this server's disk is
    /// full.
    fn stream(
        &self,
        from: Caller,
        method: Method,
        frames: FrameStream,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Bytes>, CallRefused>> {
        let core = self.core();
        let receiving = Arc::clone(&self.receiving);

        async move {
            let core = core?;
            refuse_removed(&core, from.id)?;
            refuse_without_space(&core, method)?;

            match method {
                Method::Append => Ok(append::serve(core, frames)),
                Method::Propose => Ok(propose::serve(core, frames)),
                Method::Snapshot => snapshot::serve(core, receiving, frames),
                Method::Vote
                | Method::PreVote
                | Method::TransferLeader
                | Method::ReadIndex
                | Method::Leader
                | Method::Ask
                | Method::Hello => Err(wrong_kind(method)),
            }
        }
        .boxed()
    }
}

fn refuse_removed(core: &Core, id: u64) -> Result<(), CallRefused> {
    if core.is_removed(id) {
        let why = format!("server {id} was removed from the cluster; add it again under a new id");
        return Err(CallRefused(why));
    }
    Ok(())
}

fn vote_request(core: &Core, body: &[u8]) -> Result<VoteRequest<Types>, CallRefused> {
    let request = decode_request::<wire::VoteMessage>(body)?.into_request(core.vote());
    recovery_term::check(core, request.vote.leader_id.term).map_err(|why| CallRefused(why.to_owned()))?;
    core.progress.check_candidate(&request).map_err(CallRefused)?;
    Ok(request)
}

/// Grants a pre-vote only after a sync, as a vote needs one. A server whose disk hangs would otherwise make a candidate
/// begin a term that it cannot win, in which nobody accepts the last leader's entries any more.
async fn pre_vote(core: &Core, body: &[u8]) -> Result<Bytes, CallRefused> {
    let response = core.raft.pre_vote(vote_request(core, body)?).await;

    if response.as_ref().is_ok_and(|response| response.vote_granted)
        && let Some(storage) = core.storage()
        && !matches!(timeout(core.config.election_timeout, storage.log.sync()).await, Ok(Ok(())))
    {
        return Err(CallRefused("the server's disk does not respond".to_owned()));
    }
    encode_response(response)
}

/// A server with a full disk takes no part in elections and replication, which need it to store votes and entries.
fn refuse_without_space(core: &Core, method: Method) -> Result<(), CallRefused> {
    if method.is_consensus() && !core.progress.space.admit(0) {
        return Err(CallRefused("the server's disk is full".to_owned()));
    }
    Ok(())
}

fn decode_request<T: DeserializeOwned>(body: &[u8]) -> Result<T, CallRefused> {
    wire::decode(body).map_err(|error| CallRefused(format!("cannot decode the request: {error}")))
}

fn encode_response<T: Serialize, E: std::fmt::Display>(answer: Result<T, E>) -> Result<Bytes, CallRefused> {
    let answer = answer.map_err(|error| CallRefused(error.to_string()))?;
    wire::encode(&answer).map_err(|error| CallRefused(error.to_string()))
}

fn wrong_kind(method: Method) -> CallRefused {
    CallRefused(format!("wrong kind of call for {method}: some methods take one message, others a stream"))
}
