//! The versions of the servers in a cluster, and the feature level that all of them support. Pure.

use std::collections::BTreeMap;

use weft_model::feature::LEVEL;
use weft_model::mutant::{Mutant, active};
use weft_raft::Member;

use super::hello::Hello;

/// A server's version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Build {
    pub(crate) version: String,
    /// The highest feature level that this version supports.
    pub(crate) level: u32,
}

/// The versions of this server and of those that were recently in contact, by Raft ID.
pub(crate) type Builds = BTreeMap<u64, Build>;

pub(super) fn of(hello: &Hello) -> (u64, Build) {
    (hello.raft_id, Build { version: hello.version.clone(), level: hello.level })
}

/// The highest feature level that every member is known to support.
pub(super) fn common_level(members: &[Member], builds: &Builds) -> u32 {
    if active(Mutant::EarlyFeatureLevel) {
        return LEVEL;
    }
    let levels = members.iter().map(|member| builds.get(&member.id).map_or(0, |build| build.level));
    levels.min().unwrap_or(0).min(LEVEL)
}

/// The members that are not known to support a feature level, as text for log and error messages.
pub(super) fn servers_below_level(level: u32, members: &[Member], builds: &Builds) -> Vec<String> {
    let below = members.iter().filter_map(|member| match builds.get(&member.id) {
        Some(build) if build.level >= level => None,
        Some(build) => Some(format!("{} (weft {})", member.server, build.version)),
        None => Some(format!("{} (does not answer)", member.server)),
    });
    below.collect()
}

#[cfg(test)]
mod tests {
    use weft_raft::Server;

    use super::*;

    fn member(id: u64) -> Member {
        let server = Server { name: format!("n{id}"), address: format!("h{id}:8300"), ..Server::default() };
        let recorded_address = server.address.clone();
        Member {
            id,
            server,
            recorded_address,
            voter: true,
            leader: false,
            last_contact: None,
            matched: None,
            disk: weft_raft::DiskState::Ok,
        }
    }

    #[test]
    fn an_old_or_silent_server_limits_the_feature_level() {
        let build = |level| Build { version: "0.1.0".to_owned(), level };
        let members = [member(1), member(2), member(3)];
        let mut builds = Builds::from([(1, build(LEVEL)), (2, build(0))]);
        assert_eq!(common_level(&members, &builds), 0);
        assert_eq!(
            servers_below_level(LEVEL, &members, &builds),
            ["n2 at h2:8300 (weft 0.1.0)", "n3 at h3:8300 (does not answer)"]
        );
        builds.extend([(2, build(LEVEL + 1)), (3, build(LEVEL))]);
        assert_eq!(common_level(&members, &builds), LEVEL);
        assert!(servers_below_level(LEVEL, &members, &builds).is_empty());
        assert_eq!(common_level(&[], &builds), 0);
    }
}
