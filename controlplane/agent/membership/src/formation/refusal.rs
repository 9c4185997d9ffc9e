//! The error messages with which servers refuse another server. "This server" is the refused one, which logs the
//! message.

use weft_raft::Server;

use super::hello::{Kind, Refused};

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
        "this server's data directory is an older copy: {known}, but {found}. It must not vote. \
         Start it once with --rejoin-as-new, which empties the directory and joins as a new server"
    ))
}

pub(super) fn removed() -> Refused {
    let why = "this server was removed from its cluster. Start it once with --rejoin-as-new, which empties its data \
               directory and joins as a new server";
    Refused { why: why.to_owned(), kind: Kind::Removed }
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
