//! The Raft configuration.

use weft_host::PeerRef;

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::options;
use crate::wire::operator::{RaftAnswer, TransferAnswer};

/// Lists the Raft peers. With `stale`, as known to this server, which works without a leader.
pub(crate) async fn raft_configuration(call: ApiCall) -> ApiResult {
    let from = options::without_blocking(&call.query)?.consistency.read_from();
    Ok(Answer::json(RaftAnswer::from(call.host.server()?.cluster.raft_configuration(from).await?)))
}

/// Removes a server from the Raft configuration, even if it is unreachable.
pub(crate) async fn remove_peer(call: ApiCall) -> ApiResult {
    let peer = match (call.query.text("id"), call.query.text("address")) {
        ("", "") => {
            return Err(ApiError::bad_request(
                "Bad request: Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
            ));
        }
        (id, "") => PeerRef::Id(id.to_owned()),
        ("", address) => PeerRef::Address(address.to_owned()),
        _ => return Err(ApiError::bad_request("Bad request: Must specify only one of ?id or ?address")),
    };
    call.host.server()?.cluster.remove_peer(peer).await?;
    Ok(Answer::empty())
}

/// Transfers leadership to another server.
pub(crate) async fn transfer_leader(call: ApiCall) -> ApiResult {
    let to = Some(call.query.text("id").to_owned()).filter(|id| !id.is_empty());
    call.host.server()?.cluster.transfer_leader(to).await?;
    Ok(Answer::json(TransferAnswer { success: true }))
}
