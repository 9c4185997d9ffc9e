//! Measures the limits of the replicated state, and those of an agent's own node.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

use weft_host::Host;
use weft_host::canary::RUNNING_MAX;
use weft_host::limits::{COPIED_SERVICES_MAX, PEER_BYTES_MAX, PEER_ROOTS_MAX, PEER_ROUTES_BYTES_MAX, UPDATE_BYTES_MAX};
use weft_host::pool::{self, Queue};
use weft_mesh::plan::PEER_SERVICES_MAX;
use weft_mesh::restrictions::{ALL_PERMISSIONS_MAX, COMPILED_BYTES_MAX, UPSTREAMS_MAX};
use weft_mesh::{authz, exposed_checks};
use weft_metrics::limits::{self, Limit, Usage};
use weft_model::acl::{GROUP_TOKENS_MAX, GroupToken, MACHINE_SERVICES_MAX};
use weft_model::backup::JOBS_MAX;
use weft_model::ca::Revocation;
use weft_model::catalog::TransparentProxy;
use weft_model::config_entry::{
    Canary, Grant, Invariant, KINDS, NETWORK_SOURCES_MAX, NetworkIntentions, ServiceIntentions,
};
use weft_model::datacenter::{JOIN_TOKENS_MAX, OTHERS_MAX};
use weft_model::feature::REVOCATION_ROWS;
use weft_model::peering::PEERINGS_MAX;
use weft_model::registration::transparent;
use weft_model::remembered::{self, EdgeKind};
use weft_model::replication::{Feed, Origin};
use weft_model::revocation::PEER_ROWS_MAX;
use weft_model::{NodeName, Timestamp};
use weft_policy::controller_limits::{self, CLAIMS_MAX, ENDPOINTS_MAX};
use weft_policy::invariants::{INVARIANTS_MAX, OF_NAMESPACE_MAX};
use weft_snapshot::archive::STATE_MAX_BYTES;
use weft_state::{State, StateView, change_size, row_size};

use crate::limits::ENTRY_MAX_BYTES;

/// The limits of this agent's process and node.
pub(crate) async fn of_agent(host: &Host) -> Vec<Usage> {
    // A queue moves the runtime's tasks to another thread, and each thread that has run them keeps a heap of about 1 MiB.
    // Periodic metrics would do that to every thread of a client agent, which has little to measure.
    let queue = host.server.is_some().then_some(Queue::Duties);
    pool::run(queue, || agent_limits(&host.store.current(), &host.agent.node.name, host.agent.sidecar_ports)).await
}

/// Measures the limits of this process and of its node.
#[must_use]
pub fn agent_limits(state: &State, node: &NodeName, sidecar_ports: (u16, u16)) -> Vec<Usage> {
    let view = StateView::untracked(state);
    let of_ports = |limit: Limit, ports: RangeInclusive<u16>| {
        let used = ports.clone().filter(|port| view.users_of_port(node, *port).next().is_some());
        limit.usage(used.count(), ports.len())
    };

    let mut all = limits::of_process();
    let (first, last) = sidecar_ports;
    if first > 0 {
        all.push(of_ports(Limit::SidecarPorts, first..=last));
    }
    let outbound = TransparentProxy::PORT;
    all.push(of_ports(Limit::TransparentPorts, outbound..=outbound + (transparent::PORTS - 1)));

    let exposed = exposed_checks::of_node(&view, node).iter().filter(|check| check.path.is_ok()).count();
    all.push(Limit::ExposedCheckPorts.usage(exposed, exposed_checks::PORTS.len()));
    limits::fullest(all)
}

/// The limits of the replicated state, which only a server has.
pub(crate) async fn of_cluster(host: &Host) -> Vec<Usage> {
    let measure = || {
        let mut all = host.metrics.state_usage.get_or_measure(|| of_state(&host.store.current()));
        all.extend(host.admission.quota.measure(&host.store));
        all
    };
    Queue::Duties.run(measure).await
}

fn of_state(state: &State) -> Vec<Usage> {
    let view = StateView::untracked(state);
    let mut all = vec![Limit::BackupJobs.usage(state.backups().count(), JOBS_MAX)];

    let mut size = ByteCount(0);
    if state.encode_to(&mut size).is_ok() {
        all.push(Limit::StateBytes.usage(size.0, STATE_MAX_BYTES as usize));
    }

    let upstreams =
        view.registrations().filter_map(|(_, service)| Some((service.proxy.as_ref()?.upstreams.len(), &service.id)));
    if let Some((count, id)) = upstreams.max() {
        all.push(Limit::UpstreamsOfProxy.usage(count, UPSTREAMS_MAX).of(id));
    }
    for (node, machine) in view.machines() {
        all.push(Limit::ServicesOfMachine.usage(machine.services.len(), MACHINE_SERVICES_MAX).of(node));
    }
    all.extend(of_groups(view.group_tokens().values(), &view.group_sizes(), weft_host::now()));

    if state.level() < REVOCATION_ROWS {
        all.push(Limit::RevocationsBeforeUpgrade.usage(view.revoked().len(), Revocation::COUNT_MAX));
    }

    for (namespace, count) in controller_limits::claims(&view) {
        all.push(Limit::ClaimsOfNamespace.usage(count, CLAIMS_MAX).of(namespace));
    }
    for (service, count) in controller_limits::endpoints(&view) {
        all.push(Limit::EndpointsOfService.usage(count, ENDPOINTS_MAX).of(service));
    }
    for (cluster, usage) in controller_limits::webhooks(&view, weft_host::now()) {
        let shares = [
            (Limit::WebhookConnections, usage.connections),
            (Limit::WebhookConnectionsOfClient, usage.connections_of_client),
            (Limit::WebhookRequests, usage.requests),
        ];
        all.extend(shares.map(|(limit, share)| limit.usage(share.used, share.max).of(&cluster)));
    }

    all.extend(of_remembered_edges(state));
    all.extend(of_config_entries(&view));
    all.extend(of_datacenters(state, &view));
    all.extend(of_peers(state, &view));
    limits::fullest(all)
}

/// The limits of groups of machines. Of a group's tokens, the one that admits the most or lasts the longest counts.
fn of_groups<'a>(
    tokens: impl Iterator<Item = &'a GroupToken>,
    sizes: &BTreeMap<&str, usize>,
    now: Timestamp,
) -> Vec<Usage> {
    let mut groups = BTreeMap::<&str, Vec<&GroupToken>>::new();
    for token in tokens {
        groups.entry(token.group.as_str()).or_default().push(token);
    }

    let valid = groups.values().flatten().filter(|token| !token.has_expired(now)).count();
    let mut all = vec![Limit::GroupTokens.usage(valid, GROUP_TOKENS_MAX)];
    for (group, tokens) in groups {
        let size = sizes.get(group).copied().unwrap_or_default();
        let limits = tokens.iter().filter(|token| !token.has_expired(now)).map(|token| token.machines_max);
        all.extend(limits.max().map(|limit| Limit::MachinesOfGroup.usage(size, limit).of(group)));

        let last = tokens.into_iter().max_by_key(|token| (token.expires.is_none(), token.expires));
        all.extend(last.and_then(|token| used_lifetime(token, now)));
    }
    all
}

/// The hours are rounded so that the limit is reached exactly when the token expires.
fn used_lifetime(token: &GroupToken, now: Timestamp) -> Option<Usage> {
    const HOUR_SECONDS: u64 = 3600;

    let lifetime = token.expires?.since(token.created).as_secs().div_ceil(HOUR_SECONDS);
    let age = if token.has_expired(now) { lifetime } else { now.since(token.created).as_secs() / HOUR_SECONDS };
    Some(Limit::GroupTokenHours.usage(usize::try_from(age).ok()?, usize::try_from(lifetime).ok()?).of(&token.group))
}

fn of_remembered_edges(state: &State) -> Vec<Usage> {
    let memory = state.edge_memory();
    let of_kind = |limit: Limit, kind: EdgeKind| limit.usage(memory.len(kind), kind.total_max());
    let mut all = vec![
        of_kind(Limit::RememberedEdges, EdgeKind::Service),
        of_kind(Limit::RememberedHosts, EdgeKind::Host),
        of_kind(Limit::RememberedPlainCallers, EdgeKind::Plain),
        Limit::RememberedServices.usage(memory.services(), remembered::SERVICES_MAX),
    ];

    let mut counts = BTreeMap::<_, usize>::new();
    for (service, counterpart, _) in memory.edges() {
        *counts.entry((service, counterpart.kind())).or_default() += 1;
    }
    for ((service, kind), count) in counts {
        all.push(Limit::RememberedOfService.usage(count, kind.of_service_max()).of(service));
    }
    all
}

fn of_config_entries(view: &StateView<'_>) -> Vec<Usage> {
    let running = view.documents::<Canary>().filter(|canary| canary.phase().is_active());
    let mut all = vec![
        Limit::Grants.usage(view.documents::<Grant>().count(), Grant::COUNT_MAX),
        Limit::Invariants.usage(view.documents::<Invariant>().count(), INVARIANTS_MAX),
        Limit::Canaries.usage(running.count(), RUNNING_MAX),
    ];

    let mut invariants = BTreeMap::<&str, usize>::new();
    for namespace in view.documents::<Invariant>().filter_map(Invariant::namespace) {
        *invariants.entry(namespace).or_default() += 1;
    }
    for (namespace, count) in invariants {
        all.push(Limit::InvariantsOfNamespace.usage(count, OF_NAMESPACE_MAX).of(namespace));
    }

    for intentions in view.documents::<ServiceIntentions>() {
        let permissions = intentions.sources.iter().map(|source| source.permissions.len()).sum();
        let bytes = authz::compiled_bytes(intentions);
        all.push(Limit::PermissionsOfService.usage(permissions, ALL_PERMISSIONS_MAX).of(&intentions.name));
        all.push(Limit::RuleBytesOfService.usage(bytes, COMPILED_BYTES_MAX).of(&intentions.name));
    }

    for entry in view.documents::<NetworkIntentions>() {
        all.push(Limit::NetworksOfService.usage(entry.sources.len(), NETWORK_SOURCES_MAX).of(&entry.name));
    }

    for row in KINDS {
        for entry in view.config_entries(row.kind) {
            let bytes = weft_codec::json::to_vec(&*entry.value).map_or(0, |json| json.len());
            let name = format!("{} {}", row.name, entry.value.name());
            all.push(Limit::BytesOfEntry.usage(bytes, ENTRY_MAX_BYTES).of(name));
        }
    }
    all
}

fn of_datacenters(state: &State, view: &StateView<'_>) -> Vec<Usage> {
    let others = view.datacenters();
    let mut all = vec![
        Limit::Datacenters.usage(others.len(), OTHERS_MAX),
        Limit::DatacenterJoinTokens.usage(view.unused_join_tokens(weft_host::now()), JOIN_TOKENS_MAX),
    ];
    if view.federation().is_none() || others.is_empty() {
        return all;
    }

    let bytes = state.primary_changes(&State::default()).iter().map(change_size).sum();
    all.push(Limit::ReplicatedBytes.usage(bytes, UPDATE_BYTES_MAX));
    for name in others.keys() {
        let listings = view.imported_listings(&Origin::Datacenter(name.clone()));
        all.push(Limit::ServicesOfDatacenter.usage(listings.len(), COPIED_SERVICES_MAX).of(name));
    }
    all
}

fn of_peers(state: &State, view: &StateView<'_>) -> Vec<Usage> {
    let peerings = view.peerings();
    let mut all = vec![Limit::Peerings.usage(peerings.len(), PEERINGS_MAX)];
    if !peerings.is_empty() {
        all.push(Limit::RevocationsOfPeering.usage(state.revocation_count(), PEER_ROWS_MAX));
        all.extend(view.ca().map(|ca| Limit::RootsForPeers.usage(ca.value.roots.len(), PEER_ROOTS_MAX)));
    }

    for peering in &peerings {
        let name = &peering.value.name;
        let origin = Origin::Peer(name.clone());
        all.push(Limit::ServicesOfPeer.usage(view.imported_ips(&origin).count(), PEER_SERVICES_MAX).of(name));
        all.push(Limit::RevocationsOfPeering.usage(state.revocation_count_of_peer(name), PEER_ROWS_MAX).of(name));

        let imported = state.copies(&Feed::Instances(origin)).iter().filter_map(|row| row_size(row).ok()).sum();
        all.push(Limit::BytesOfPeer.usage(imported, PEER_BYTES_MAX).of(name));

        let routes = peering.value.routes.values().map(|published| published.routes.len()).sum();
        all.push(Limit::RouteBytesForPeer.usage(routes, PEER_ROUTES_BYTES_MAX).of(name));
    }
    all
}

/// A writer that only counts.
struct ByteCount(usize);

impl io::Write for ByteCount {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::time::Duration;

    use weft_model::acl::{Admission, SecretHash};

    use super::*;

    #[test]
    fn the_token_that_lasts_longest_decides_when_a_group_gets_a_warning() {
        let at = |minute: u64| Timestamp(0).plus(Duration::from_secs(60 * minute));
        let token = |end: &Option<u64>| GroupToken {
            group: "web".to_owned(),
            admission: Admission::Secret(SecretHash::default()),
            services: BTreeMap::new(),
            created: at(0),
            expires: end.map(at),
            machines_max: 1,
            remove_after: None,
            removed: VecDeque::new(),
            is_suspended: false,
        };

        for (ends, minute, hours) in [
            (vec![Some(600)], 599, Some((9, 10))),
            (vec![Some(600)], 900, Some((10, 10))),
            (vec![Some(5)], 4, Some((0, 1))),
            (vec![Some(5)], 5, Some((1, 1))),
            (vec![Some(6000), Some(600)], 900, Some((15, 100))),
            (vec![None, Some(600)], 900, None),
        ] {
            let tokens = Vec::from_iter(ends.iter().map(token));
            let all = of_groups(tokens.iter(), &BTreeMap::new(), at(minute));
            let usage = all.iter().find(|usage| usage.limit == Limit::GroupTokenHours);
            assert_eq!(usage.map(|usage| (usage.used, usage.max)), hours, "{ends:?} at {minute}");
        }
    }
}
