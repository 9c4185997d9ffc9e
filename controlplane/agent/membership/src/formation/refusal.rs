//! The error messages with which servers refuse another server. "This server" is the refused one, which logs the
//! message.

use weft_raft::{LogEnd, Server};

use super::hello::{Hello, Kind, Refused};

const REJOIN: &str = "once with --rejoin-as-new, which sets its files aside and joins as a new server";

const TAKE_OVER: &str = "To continue with this server's data instead, and give up what only the others have: stop \
     them, run `weft operator raft recover` here, start this server, and once it leads, start the others with \
     --rejoin-as-new";

pub(super) fn datacenter(theirs: &str, ours: &str) -> Refused {
    foreign(format!(
        "this server is in datacenter {theirs:?}, the other server in {ours:?}: \
         correct --datacenter or --retry-join"
    ))
}

pub(super) fn cluster(theirs: &str, ours: &str) -> Refused {
    foreign(format!(
        "this server belongs to cluster {theirs}, the other server to cluster {ours}: correct --retry-join, or, \
         if this server's data is not needed, start it with an empty --data-dir"
    ))
}

pub(super) fn protocol(theirs: u32, ours: u32) -> Refused {
    foreign(format!(
        "this server speaks server protocol version {theirs}, the other server version {ours}: upgrade the older one"
    ))
}

pub(super) fn level(version: &str, theirs: u32, ours: u32) -> Refused {
    mendable(format!(
        "this server runs weft {version}, which supports feature level {theirs}, but the cluster uses level {ours}: \
         install the version of weft that the other servers run"
    ))
}

pub(super) fn clock(seconds: i64) -> Refused {
    let way = if seconds > 0 { "ahead of" } else { "behind" };
    mendable(format!("this server's clock is {} s {way} the cluster's: set it", seconds.abs()))
}

pub(super) fn copied(other: &Server) -> Refused {
    mendable(format!(
        "a server with the same identity is alive at {}: a data directory must not be copied; \
         start this server with an empty --data-dir",
        other.address
    ))
}

pub(super) fn same_name(other: &Server) -> Refused {
    mendable(format!(
        "the live server at {} has the same node name {:?}: give this server another --node",
        other.address, other.name
    ))
}

pub(super) fn same_node_id(other: &Server) -> Refused {
    mendable(format!("the live server at {} has the same node ID: give this server its own node_id", other.address))
}

pub(super) fn old_disk(known: &str, found: &str) -> Refused {
    lasting(format!(
        "this server's data directory is an older copy: {known}, but {found}. It must not vote. Start it {REJOIN}"
    ))
}

pub(super) fn removed() -> Refused {
    Refused { why: format!("this server was removed from its cluster. Start it {REJOIN}"), kind: Kind::Removed }
}

pub(super) fn not_kept(member: &Hello) -> String {
    format!(
        "this server was removed from its cluster by the recovery on {}, whose log was at least as recent. Start it \
         {REJOIN}",
        founder(member)
    )
}

pub(super) fn has_more(own: LogEnd, taken: LogEnd, member: &Hello) -> String {
    format!(
        "this server was removed from its cluster by the recovery on {}, but its log is more recent: it ends at {own}, \
         and the recovered log ended at {taken}. This server may have acknowledged writes that the cluster lacks. To \
         join without them, start it {REJOIN}. {TAKE_OVER}",
        founder(member)
    )
}

pub(super) fn rival(member: &Hello) -> String {
    format!(
        "the cluster was recovered twice, and continues with the recovery on {}, to which {} belongs. This server may \
         have acknowledged writes that the cluster lacks. To join without them, start it {REJOIN}. {TAKE_OVER}",
        founder(member),
        member.server
    )
}

/// The `--rejoin-as-new` of versions before 0.5.0 deletes the files.
pub(super) fn other_incarnation(ours: &Hello) -> Refused {
    if ours.incarnation.is_none() {
        return foreign("this server belongs to a recovery of the cluster that the other one has missed".to_owned());
    }

    let why = format!(
        "this server was removed from its cluster by the recovery on {}. Install weft {} or later, and then start it \
         {REJOIN}",
        founder(ours),
        ours.version
    );
    Refused { why, kind: Kind::Removed }
}

fn founder(member: &Hello) -> &str {
    member.incarnation.as_ref().map_or(&member.server.name, |incarnation| &incarnation.founder)
}

fn foreign(why: String) -> Refused {
    Refused { why, kind: Kind::Foreign }
}

fn mendable(why: String) -> Refused {
    Refused { why, kind: Kind::Mendable }
}

fn lasting(why: String) -> Refused {
    Refused { why, kind: Kind::Lasting }
}
