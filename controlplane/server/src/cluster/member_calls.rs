//! Requests that servers send to any member of the cluster, and its answers.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use weft_raft::Raft;
use weft_xds::ledger::Ledger;

use crate::peering::{PEERING_STREAMS, Streams};
use crate::proxies::rollout;

/// Answers the requests that servers send to any member. `ledger` has the proxies that are connected to this server.
pub(crate) fn serve_members(raft: &Arc<Raft>, ledger: Ledger, streams: Streams) {
    let weak = Arc::downgrade(raft);
    raft.on_call(move |name, body| {
        let (raft, ledger, streams) = (weak.upgrade(), ledger.clone(), streams.clone());
        async move {
            let raft = raft.ok_or_else(|| "this server is shutting down".to_owned())?;
            let answer = match name.as_str() {
                rollout::PROXIES_PENDING => rollout::answer(&raft, &ledger, &body).await?,
                PEERING_STREAMS => streams.answer()?,
                other => return Err(format!("this server does not support the request {other:?}: upgrade it")),
            };
            Ok(Bytes::from(answer))
        }
        .boxed()
    });
}
