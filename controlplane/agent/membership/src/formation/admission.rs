//! Checks whether to accept another server, by its hello message and by what this server has recorded of it. Pure.

use weft_model::NodeName;
use weft_model::feature::INCARNATIONS;
use weft_raft::Server;

use super::hello::{Hello, PROTOCOL, Refused};
use super::identity::Count;
use super::machine::RaftView;
use super::refusal;

/// The largest accepted difference between the clocks of two servers.
const CLOCK_MAX_SECONDS: i64 = 30;

/// Checks that two servers have the same protocol, datacenter and cluster.
pub(super) fn compatible(theirs: &Hello, ours: &Hello) -> Result<(), Refused> {
    if theirs.protocol != PROTOCOL {
        return Err(refusal::protocol(theirs.protocol, PROTOCOL));
    }
    if theirs.datacenter != ours.datacenter {
        return Err(refusal::datacenter(&theirs.datacenter, &ours.datacenter));
    }
    match (&theirs.cluster, &ours.cluster) {
        (Some(theirs), Some(ours)) if theirs != ours => Err(refusal::cluster(theirs, ours)),
        _ => Ok(()),
    }
}

/// Refuses a server with the Raft ID, node name or node ID of this one.
pub(super) fn not_self(theirs: &Hello, ours: &Hello) -> Result<(), Refused> {
    if theirs.raft_id == ours.raft_id {
        return Err(refusal::copied(&ours.server));
    }
    unique_names(&theirs.server, &ours.server)
}

/// Two live servers must not share their node name or node ID.
pub(super) fn unique_names(theirs: &Server, other: &Server) -> Result<(), Refused> {
    let name = NodeName::from(&theirs.name);
    if name == *other.name.as_str() {
        return Err(refusal::same_name(other));
    }
    if theirs.server_id == other.server_id {
        return Err(refusal::same_node_id(other));
    }
    Ok(())
}

/// Refuses new servers with a wrong clock. Members stay in the cluster.
pub(super) fn clock(theirs: &Hello, ours: &Hello) -> Result<(), Refused> {
    let seconds = (theirs.time.0 - ours.time.0) / 1_000_000_000;
    if theirs.initialized || seconds.abs() <= CLOCK_MAX_SECONDS {
        return Ok(());
    }
    Err(refusal::clock(seconds))
}

/// Refuses a server that does not support the cluster's feature level: it would drop stored fields or fail at an
/// unknown command.
pub(super) fn level(theirs: &Hello, ours: &Hello, view: &RaftView) -> Result<(), Refused> {
    let needed = if ours.incarnation.is_some() { view.level.max(INCARNATIONS) } else { view.level };
    if theirs.level >= needed { Ok(()) } else { Err(refusal::level(&theirs.version, theirs.level, needed)) }
}

/// Refuses a restarted server whose data directory is an older copy, which the `count` in its hello or its last log
/// index reveals. A server that already takes part in the cluster is always ahead of its last hello, so it needs no
/// check.
pub(super) fn current_data(theirs: &Hello, last: Count, view: &RaftView) -> Result<(), Refused> {
    if theirs.settled {
        return Ok(());
    }
    // A server increments and saves its `count` before the first hello of each start, so two starts with the same count
    // come from copies of one data directory.
    let again = theirs.count == last.count && theirs.nonce != last.nonce && last.count > 0;
    if theirs.count < last.count || again {
        let known = format!("other servers have seen it with count {}", last.count);
        return Err(refusal::old_disk(&known, &format!("its count is {}", theirs.count)));
    }
    let matched = view.members.get(&theirs.raft_id).and_then(|member| member.matched).unwrap_or(0);
    if theirs.last_log < matched {
        let known = format!("it once had log entry {matched}");
        let found = format!("its log ends at {}", theirs.last_log);
        return Err(refusal::old_disk(&known, &found));
    }
    Ok(())
}

/// Refuses removed servers. The leader knows all members; other servers know only the Raft IDs that are retired.
pub(super) fn not_removed(theirs: &Hello, view: &RaftView) -> Result<(), Refused> {
    let is_member = view.members.contains_key(&theirs.raft_id);
    let knows = view.leads && !view.changing;
    let is_out = view.retired.contains(&theirs.raft_id) || knows && theirs.initialized;
    if is_out && !is_member { Err(refusal::removed()) } else { Ok(()) }
}
