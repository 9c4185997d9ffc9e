//! `Stats` of `/v1/agent/self`.

use std::collections::BTreeMap;

use weft_host::RaftStats;
use weft_model::{CONSUL_VERSION, NodeName};
use weft_raft::{ClusterState, DiskState, Role, Status};
use weft_state::StateView;

use crate::{REVISION, VERSION};

pub(crate) type Section = BTreeMap<String, String>;

/// All sections of `Stats`. `levels` has the feature level of the cluster, and the servers that keep it from rising.
pub(super) fn sections(
    cluster: &ClusterState,
    view: &StateView<'_>,
    node: &NodeName,
    expect: u32,
    levels: (u32, Vec<String>),
) -> BTreeMap<String, Section> {
    BTreeMap::from([
        ("agent".to_owned(), agent(view, node)),
        ("build".to_owned(), build()),
        ("consul".to_owned(), consul(&cluster.status, expect, levels)),
        ("raft".to_owned(), raft(cluster)),
        ("runtime".to_owned(), runtime()),
    ])
}

/// The section with the versions. `version` is the Consul release that this agent is compatible with.
pub(crate) fn build() -> Section {
    section([
        ("version", CONSUL_VERSION.to_owned()),
        ("revision", REVISION.to_owned()),
        ("weft_version", VERSION.to_owned()),
    ])
}

fn agent(view: &StateView<'_>, node: &NodeName) -> Section {
    let checks = view.node_checks(node);
    let count = |kind: &str| checks.iter().filter(|check| check.value.kind == kind).count();
    let polled = count("tcp") + count("http");
    section([
        ("check_monitors", polled.to_string()),
        ("check_ttls", count("ttl").to_string()),
        ("checks", checks.len().to_string()),
        ("services", view.node_services(node).len().to_string()),
    ])
}

fn consul(status: &Status, expect: u32, (level, below): (u32, Vec<String>)) -> Section {
    section([
        ("feature_level", level.to_string()),
        ("feature_level_waits_for", below.join(", ")),
        ("bootstrap", (expect == 1).to_string()),
        ("known_datacenters", "1".to_owned()),
        ("leader", (status.role == Role::Leader).to_string()),
        ("leader_addr", status.leader_address.clone().unwrap_or_default()),
        ("server", "true".to_owned()),
    ])
}

/// The values of Raft, such as the term, that are published as metrics.
pub(super) fn numbers(cluster: &ClusterState, disk_available_bytes: Option<u64>) -> RaftStats {
    let status = &cluster.status;
    RaftStats {
        is_leader: status.role == Role::Leader,
        applied_index: status.applied_index,
        commit_index: status.commit_index,
        last_log_index: status.last_log_index,
        term: status.term,
        voters: cluster.members.iter().filter(|member| member.voter).count(),
        disk_available_bytes,
        is_disk_low: status.disk != DiskState::Ok,
        is_disk_full: status.disk == DiskState::Full,
    }
}

fn raft(cluster: &ClusterState) -> Section {
    let status = &cluster.status;
    let state = match status.role {
        Role::Leader => "Leader",
        Role::Candidate => "Candidate",
        Role::Follower | Role::Learner => "Follower",
        Role::ShutDown => "Shutdown",
    };
    let voters = cluster.members.iter().filter(|member| member.voter).count();
    section([
        ("applied_index", status.applied_index.to_string()),
        ("commit_index", status.commit_index.to_string()),
        ("disk", status.disk.as_str().to_owned()),
        ("last_log_index", status.last_log_index.to_string()),
        ("last_snapshot_index", status.last_snapshot_index.to_string()),
        ("latest_configuration_index", cluster.config_index.to_string()),
        ("log_syncs", status.log_syncs.to_string()),
        ("num_peers", voters.saturating_sub(1).to_string()),
        ("state", state.to_owned()),
        ("term", status.term.to_string()),
    ])
}

pub(crate) fn runtime() -> Section {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    section([
        ("arch", std::env::consts::ARCH.to_owned()),
        ("cpu_count", cpus.to_string()),
        ("os", std::env::consts::OS.to_owned()),
    ])
}

fn section<const N: usize>(entries: [(&str, String); N]) -> Section {
    entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}
