//! The instances that a failed check or a silent agent has removed from load balancing. Proxies cannot report these.

use std::collections::{BTreeMap, BTreeSet};

use weft_mesh::withdrawal::{self, critical_checks};
use weft_mesh::{endpoints, last_resort};
use weft_model::acl::{AccessLevel, Permission, permission};
use weft_model::catalog::ServiceKind;
use weft_model::discovery_chain::Target;
use weft_model::health::{CheckStatus, SERF_HEALTH};
use weft_model::replication::{Listing, Origin};
use weft_model::{Datacenter, NodeName, ServiceId, ServiceName};
use weft_state::{Instance, StateView};

use super::{InstanceName, InstanceRemedy, InstanceSymptom, SickRow, locate, reads_peers, text};

const ROWS_MAX: usize = 50;

/// Keeps one large service from hiding the others.
const ROWS_PER_SERVICE_MAX: usize = 5;

/// Returns a note for each excluded instance of the selected services, if the reader may read its service and its node. The
/// instances and mesh gateways of other clusters come last.
pub fn excluded(
    view: &StateView<'_>,
    local: &Datacenter,
    is_selected: &dyn Fn(&ServiceName) -> bool,
    allows: &dyn Fn(&Permission) -> bool,
) -> Vec<SickRow> {
    let mut by_service = BTreeMap::<ServiceName, Vec<Instance>>::new();
    for (node, id) in with_critical_check(view) {
        let Some(instance) = view.instance(&node, &id) else { continue };
        let registration = &instance.service.value;
        let service = registration.proxy_identity().unwrap_or(&registration.name).clone();
        let has_room = by_service.get(&service).is_none_or(|listed| listed.len() < ROWS_PER_SERVICE_MAX);

        if has_room
            && is_selected(&service)
            && should_get_calls(view, &instance)
            && allows(&permission::service(&service, AccessLevel::Read))
            && allows(&permission::node(&node, AccessLevel::Read))
        {
            by_service.entry(service).or_default().push(instance);
        }
    }

    let rows = by_service.iter().flat_map(|(service, instances)| rows_of(view, local, service, instances));
    let mut rows = Vec::from_iter(rows.take(ROWS_MAX));

    let mut origins = Vec::from_iter(view.datacenters().keys().cloned().map(Origin::Datacenter));
    origins.extend(view.peers().into_keys().map(Origin::Peer));
    for origin in &origins {
        for listing in view.imported_listings(origin) {
            let listed = imported_rows(view, origin, &listing).into_iter().filter(|row| {
                let reads_node = |instance: &InstanceName| allows(&permission::node(&instance.node, AccessLevel::Read));
                is_selected(&row.service)
                    && (row.peer.is_empty() || reads_peers(allows))
                    && allows(&permission::service(&row.service, AccessLevel::Read))
                    && row.instances.iter().all(reads_node)
            });
            rows.extend(listed.take(ROWS_PER_SERVICE_MAX));
        }
    }

    rows.truncate(ROWS_MAX);
    rows
}

/// The rows for one list of another cluster.
fn imported_rows(view: &StateView<'_>, origin: &Origin, listing: &Listing) -> Vec<SickRow> {
    // A peer lists its gateways in place of sidecars, so its applications stand for those.
    let (datacenter, peer) = match (origin, listing) {
        (Origin::Datacenter(name), Listing::Connect(_) | Listing::MeshGateways) => (name.clone(), String::new()),
        (Origin::Peer(name), Listing::Service(_) | Listing::MeshGateways) => (Datacenter::default(), name.clone()),
        (Origin::Datacenter(_), Listing::Service(_)) | (Origin::Peer(_), Listing::Connect(_)) => return Vec::new(),
    };

    let (mut critical, healthy): (Vec<_>, Vec<_>) =
        view.imported(origin, listing).into_iter().partition(|instance| critical_checks(instance).next().is_some());
    critical.retain(|instance| {
        instance.service.value.kind != ServiceKind::TerminatingGateway && !withdrawal::is_shown_by(instance)
    });

    let mut rows = Vec::new();
    for instance in &critical {
        let name = locate::name(instance);
        let is_last_resort = healthy.is_empty() && last_resort::applies(view, Some(origin), &name.service, instance);
        let place = SickRow { datacenter: datacenter.clone(), peer: peer.clone(), ..SickRow::default() };
        rows.push(row(instance, is_last_resort, place));
    }
    rows
}

/// The registrations that have a critical check, or whose node has one.
fn with_critical_check(view: &StateView<'_>) -> BTreeSet<(NodeName, ServiceId)> {
    let mut found = BTreeSet::new();
    for check in view.checks().iter().filter(|check| check.value.status == CheckStatus::Critical) {
        let node = &check.value.node;
        if check.value.service_id.is_empty() {
            found.extend(view.node_services(node).iter().map(|service| (node.clone(), service.value.id.clone())));
        } else {
            found.insert((node.clone(), check.value.service_id.clone()));
        }
    }
    found
}

/// Whether an instance is an endpoint in the mesh that nobody has taken out of service on purpose.
fn should_get_calls(view: &StateView<'_>, instance: &Instance) -> bool {
    let service = &instance.service.value;
    let is_in_mesh = service.kind == ServiceKind::ConnectProxy || service.native;
    is_in_mesh && !withdrawal::applies_to_local(view, instance)
}

fn rows_of(view: &StateView<'_>, local: &Datacenter, service: &ServiceName, instances: &[Instance]) -> Vec<SickRow> {
    let target = Target { service: service.clone(), datacenter: local.clone(), ..Target::default() };
    let is_eligible = |instance: &Instance| last_resort::applies(view, None, service, instance);
    let needs_last_resort =
        instances.iter().any(is_eligible) && endpoints::count(view, local, &target).last_resort.is_some();

    instances
        .iter()
        .map(|instance| row(instance, needs_last_resort && is_eligible(instance), SickRow::default()))
        .collect()
}

/// `place` has the datacenter or the peer of the instance.
fn row(instance: &Instance, is_last_resort: bool, place: SickRow) -> SickRow {
    let is_silent = is_last_resort || critical_checks(instance).any(|check| check.id == SERF_HEALTH);
    let symptom = if is_silent { InstanceSymptom::SilentAgent } else { InstanceSymptom::FailedCheck };
    let remedy = if is_last_resort { InstanceRemedy::LastResort } else { InstanceRemedy::Excluded };

    let name = locate::name(instance);
    let row = SickRow {
        service: name.service.clone(),
        instances: vec![name],
        symptom: symptom.into(),
        remedy: remedy.into(),
        ..place
    };
    SickRow { message: text::summary(&row), ..row }
}
