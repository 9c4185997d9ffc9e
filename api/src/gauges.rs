//! Gauges: metrics that are read from the state, the cluster and the process when somebody asks for them.

use std::sync::Arc;

use weft_host::pool::Queue;
use weft_host::{Host, MemberStatus, RaftStats};
use weft_metrics::{Gauge, Labels, process};
use weft_model::Timestamp;
use weft_model::config_entry::KINDS;
use weft_model::registration::transparent::MachineFault;
use weft_policy::verify::machine_fault;
use weft_state::{State, StateView};

use crate::v1::operator::count_usage;

/// All gauges of this agent. Only servers have those of Raft, autopilot, xDS and the replicated state.
pub async fn gauges(host: &Host) -> Vec<Gauge> {
    let versions = vec![("version", host.agent.version.clone()), ("weft_version", host.agent.weft_version.clone())];
    let mut gauges = vec![Gauge::new("version", versions, 1)];
    gauges.extend(process::gauges().await);
    gauges.extend(members(host));
    let Some(server) = &host.server else { return gauges };
    gauges.extend(raft(&server.cluster.raft_stats()));
    if let Ok(health) = server.cluster.autopilot_health().await {
        gauges.push(Gauge::new("autopilot.healthy", vec![], u64::from(health.healthy)));
        gauges.push(Gauge::new("autopilot.failure_tolerance", vec![], health.failure_tolerance.into()));
    }
    let datacenter = host.agent.node.datacenter.as_str();
    let count = || server.proxies.gauges().into_iter().chain(of_state(&host.store.current(), datacenter));
    gauges.extend(Queue::Duties.run(count).await);
    gauges
}

/// The numbers of live servers and clients, whose `role` tags are `consul` and `node`.
fn members(host: &Host) -> Vec<Gauge> {
    let members = host.cluster.members();
    let of = |role: &str| {
        let alive = members.iter().filter(|member| member.status == MemberStatus::Alive);
        alive.filter(|member| member.tags.get("role").is_some_and(|known| known == role)).count()
    };

    let labels = || vec![("datacenter", host.agent.node.datacenter.as_str().to_owned())];
    vec![Gauge::count("members.servers", labels(), of("consul")), Gauge::count("members.clients", labels(), of("node"))]
}

fn raft(stats: &RaftStats) -> Vec<Gauge> {
    let mut gauges = vec![
        Gauge::new("server.isLeader", vec![], u64::from(stats.is_leader)),
        Gauge::new("raft.applied_index", vec![], stats.applied_index),
        Gauge::new("raft.commit_index", vec![], stats.commit_index),
        Gauge::new("raft.last_index", vec![], stats.last_log_index),
        Gauge::new("raft.term", vec![], stats.term),
        Gauge::count("raft.peers", vec![], stats.voters),
        Gauge::new("raft.disk.low", vec![], u64::from(stats.is_disk_low)),
        Gauge::new("raft.disk.full", vec![], u64::from(stats.is_disk_full)),
    ];
    gauges.extend(stats.disk_available_bytes.map(|bytes| Gauge::new("raft.disk.available_bytes", vec![], bytes)));
    gauges
}

/// The gauges that count the objects in the replicated state, and the time until the active CA root expires.
fn of_state(state: &Arc<State>, datacenter: &str) -> Vec<Gauge> {
    let view = StateView::untracked(state);
    let within = |mut labels: Labels| {
        labels.push(("datacenter", datacenter.to_owned()));
        labels
    };

    let usage = count_usage(&view);
    let mut gauges = vec![
        Gauge::count("state.nodes", within(vec![]), usage.nodes),
        Gauge::count("state.services", within(vec![]), usage.services),
        Gauge::count("state.service_instances", within(vec![]), usage.service_instances),
        Gauge::count("state.billable_service_instances", within(vec![]), usage.billable_service_instances),
        Gauge::count("state.kv_entries", within(vec![]), view.kv_count()),
    ];
    for (kind, instances) in usage.connect_service_instances {
        gauges.push(Gauge::count("state.connect_instances", within(vec![("kind", kind.to_owned())]), instances));
    }
    for row in KINDS {
        let entries = view.config_entries(row.kind).len();
        gauges.push(Gauge::count("state.config_entries", within(vec![("kind", row.name.to_owned())]), entries));
    }

    let faults: Vec<_> =
        view.registrations().filter_map(|(node, service)| machine_fault(&view, node, service)).collect();
    let lacking_rules = faults.iter().filter(|fault| matches!(fault, MachineFault::Missing | MachineFault::Restored));
    let outside = faults.iter().filter(|fault| **fault != MachineFault::Restored);
    gauges.push(Gauge::count("mesh.missing_rules", within(vec![]), lacking_rules.count()));
    gauges.push(Gauge::count("mesh.not_in_mesh", within(vec![]), outside.count()));

    let timed = view.sessions().iter().filter(|session| session.value.ttl.is_some()).count();
    gauges.push(Gauge::count("session_ttl.active", vec![], timed));

    let root = view.ca().and_then(|ca| ca.value.roots.iter().find(|root| root.active).map(|root| root.not_after));
    gauges.extend(root.map(|root| Gauge { name: "mesh.active-root-ca.expiry", labels: vec![], value: left(root) }));
    gauges
}

/// The seconds from now until a time; negative if the time has passed.
#[allow(clippy::cast_precision_loss)]
fn left(until: Timestamp) -> f64 {
    until.0.saturating_sub(weft_host::now().0) as f64 / 1e9
}
