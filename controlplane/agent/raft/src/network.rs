//! openraft's network interface, on top of the [`Transport`](crate::Transport).
//!
//! ```text
//! openraft ─> NetworkClient: vote, pre-vote, transfer ─> one call each
//!                            appends and heartbeats   ─> append: frames on a stream that stays open
//!                            raft snapshots           ─> snapshot: pieces with flow control
//! ```
//!
//! Every call has a deadline, so a peer that hangs costs a leader only retries.

mod append;
mod snapshot;

pub(crate) use snapshot::Header;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt};
use futures::{Stream, future::BoxFuture};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use weft_model::mutant::{Mutant, active};

use crate::member::Server;
use crate::peers::Peers;
use crate::progress::Progress;
use crate::snapshot::{Snapshot, SnapshotFile};
use crate::transport::{Method, PeerAddress, TransportError};
use crate::types::{Types, Vote};
use crate::wire;

/// Creates openraft's client for each peer.
pub(crate) struct NetworkFactory {
    pub(crate) peers: Arc<Peers>,
    pub(crate) progress: Arc<Progress>,
}

/// One of openraft's clients for one peer. Each has its own stream for log entries and heartbeats, so that heartbeats
/// do not queue behind log entries.
pub(crate) struct NetworkClient {
    id: u64,
    server: Server,
    peers: Arc<Peers>,
    progress: Arc<Progress>,
    /// The stream for log entries and heartbeats while it is not in use. The lock is never contended; it only makes the
    /// type `Sync`.
    append_stream: Mutex<Option<append::AppendStream>>,
}

impl RaftNetworkFactory<Types> for NetworkFactory {
    type Network = NetworkClient;

    async fn new_client(&mut self, id: u64, server: &Server) -> NetworkClient {
        let peers = Arc::clone(&self.peers);
        let progress = Arc::clone(&self.progress);
        NetworkClient { id, server: server.clone(), peers, progress, append_stream: Mutex::default() }
    }
}

impl NetworkClient {
    fn address(&self) -> PeerAddress {
        self.peers.address(self.id, &self.server.address)
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        method: Method,
        request: &impl Serialize,
        deadline: Duration,
    ) -> Result<T, RPCError<Types>> {
        let body = wire::encode(request).map_err(codec_error)?;
        let answer = self.peers.call(self.address(), method, body, deadline).await.map_err(rpc_error)?;
        wire::decode(&answer).map_err(codec_error)
    }

    async fn ask_for_vote(
        &self,
        method: Method,
        request: &VoteRequest<Types>,
        deadline: Duration,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.progress.check_candidate(request).map_err(|why| rpc_error(TransportError::Refused(why)))?;
        elected_anyway(self.ask(method, &wire::VoteMessage::new(request), deadline).await, request)
    }
}

impl RaftNetworkV2<Types> for NetworkClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let input = futures::stream::iter([request]);
        let mut answers = self.stream_append(input, option).await?;
        match answers.next().await {
            Some(answer) => answer,
            None => Err(RPCError::Network(NetworkError::from_string("no answer"))),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(append::stream(self, input))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(Method::Vote, &request, option.soft_ttl()).await
    }

    /// Must be implemented, because openraft counts a missing method as a granted pre-vote. An unreachable
    /// peer must count as a refusal.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(Method::PreVote, &request, option.soft_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.ask(Method::TransferLeader, &request, option.soft_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let _transfer = self.progress.begin_snapshot_transfer();
        let last = snapshot.meta.last_log_id;
        let answer = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = snapshot::send(self, vote, snapshot) => answer?,
        };
        if let Some(last) = last
            && answer.vote == vote
        {
            self.peers.record_matched(self.id, vote, last);
        }
        Ok(answer)
    }
}

/// Mutant M17: a vote request that fails counts as granted, so a minority can elect a leader.
fn elected_anyway(
    answer: Result<VoteResponse<Types>, RPCError<Types>>,
    request: &VoteRequest<Types>,
) -> Result<VoteResponse<Types>, RPCError<Types>> {
    if active(Mutant::QuorumMinusOne) && answer.is_err() {
        return Ok(VoteResponse::new(request.vote, None, true));
    }
    answer
}

fn rpc_error(error: TransportError) -> RPCError<Types> {
    match error {
        // A refused request would fail again at once, so openraft must back off in this case too.
        TransportError::Unreachable(why) | TransportError::Refused(why) => {
            RPCError::Unreachable(Unreachable::from_string(why))
        }
        TransportError::Unknown(why) => RPCError::Network(NetworkError::from_string(why)),
    }
}

fn codec_error(error: std::io::Error) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(format!("cannot encode or decode a message: {error}")))
}
