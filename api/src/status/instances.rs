//! Reads the evidence about instances and services from the catalog. No IO.

use std::collections::{BTreeMap, BTreeSet};

use weft_mesh::call::CallView;
use weft_mesh::withdrawal;
use weft_model::catalog::{Service, ServiceKind, UDP_PORTS_META};
use weft_model::config_entry::{Kind, PROXY_DEFAULTS_NAME};
use weft_model::health::{Check, CheckStatus};
use weft_model::names::SERVERS;
use weft_model::registration::transparent::DEFAULTS_META;
use weft_model::remembered::Counterpart;
use weft_model::{NodeName, ServiceId, ServiceName};
use weft_policy::lint::Code;
use weft_policy::status::{Grade, Observation};
use weft_policy::verdicts::Health;
use weft_policy::verify::machine_fault;
use weft_policy::{openings, status};
use weft_state::StateView;

use super::evidence::{Evidence, InstanceFacts, Membership, ServiceFacts};

/// The most characters of a check's output that a condition quotes.
const OUTPUT_MAX: usize = 160;

/// The instances of one service, counted by their checks.
#[derive(Default)]
struct Tally {
    all: usize,
    passing: usize,
    critical: usize,
    in_maintenance: usize,
}

/// Fills in the instances and the services. The agents and their reports must be known.
pub(super) fn read(calls: &CallView<'_>, evidence: &mut Evidence) {
    let view = calls.router.view;
    let checks = view.checks();
    let mut failing = BTreeMap::<(&NodeName, &ServiceId), &Check>::new();
    for check in checks.iter().map(|check| &*check.value).filter(|check| check.status != CheckStatus::Passing) {
        let worst = failing.entry((&check.node, &check.service_id)).or_insert(check);
        if (check.status, check.is_maintenance()) > (worst.status, worst.is_maintenance()) {
            *worst = check;
        }
    }

    let mut sidecars = BTreeMap::new();
    let mut applications = Vec::new();
    for (node, service) in view.registrations() {
        if withdrawal::is_marked(service) {
            evidence.terminating.insert((node.clone(), service.id.clone()));
        }
        match &service.proxy {
            Some(proxy) if service.kind == ServiceKind::ConnectProxy => {
                sidecars.insert((node, &proxy.destination_service_id), service);
            }
            _ if service.name == SERVERS => {}
            _ => applications.push((node, service)),
        }
    }

    let of_node = ServiceId::default();
    let mut instances = Vec::new();
    for (node, service) in applications {
        let sidecar = sidecars.get(&(node, &service.id)).copied();
        if [Some(service), sidecar].into_iter().flatten().any(withdrawal::is_marked) {
            continue;
        }

        // Of equally grave checks the last counts: a sidecar has one that only repeats those of its application.
        let ids = [sidecar.map(|sidecar| &sidecar.id), Some(&service.id), Some(&of_node)];
        let checks = ids.into_iter().flatten().filter_map(|id| failing.get(&(node, id)).copied());
        let worst = checks.max_by_key(|check| (check.status, check.is_maintenance()));
        instances.push((node, service, sidecar, worst));
    }

    let served = instances.iter().filter(|(.., worst)| worst.is_none()).map(|(_, service, ..)| &service.name);
    let served = BTreeSet::from_iter(served);
    evidence.departed = silent_ephemeral_machines(view, evidence);
    for (node, ..) in instances.iter().filter(|(_, service, ..)| !served.contains(&service.name)) {
        evidence.departed.remove(*node);
    }
    instances.retain(|(node, ..)| !evidence.departed.contains(*node));

    let called = called_services(view);
    let defaults = view.config_entry(Kind::ProxyDefaults, PROXY_DEFAULTS_NAME);
    let reports_bypasses = defaults.is_none_or(|entry| !Code::OpenService.is_ignored_by(entry.value.meta()));

    // A transparent machine redirects a socket, so all registrations of that socket share one sidecar.
    let mut redirected = BTreeSet::new();
    for &(node, service, sidecar, _) in &instances {
        if service.port != 0 && sidecar.is_some_and(|sidecar| sidecar.meta.contains_key(DEFAULTS_META)) {
            redirected.insert((node, &service.name, &service.address, service.port));
        }
    }

    let mut tallies = BTreeMap::<&ServiceName, Tally>::new();
    for (node, service, sidecar, worst) in instances {
        let shares_sidecar =
            sidecar.is_none() && redirected.contains(&(node, &service.name, &service.address, service.port));
        tallies.entry(&service.name).or_default().add(worst);

        let failed = worst.filter(|check| check.status == CheckStatus::Critical && !check.is_maintenance());
        let listeners = if reports_bypasses { listeners(calls, evidence, node, service) } else { None };
        let udp_ports =
            if reports_bypasses { sidecar.and_then(|sidecar| sidecar.meta.get(UDP_PORTS_META)) } else { None };
        evidence.instances.push(InstanceFacts {
            listeners,
            udp_ports: udp_ports
                .into_iter()
                .flat_map(|list| list.split(','))
                .filter_map(|port| port.parse().ok())
                .collect(),
            node: node.clone(),
            id: service.id.clone(),
            service: service.name.clone(),
            created: view.own_service(node, &service.id).map_or(0, |registered| registered.create_index),
            failed_check: failed.map(describe),
            membership: if shares_sidecar {
                Membership::Exempt
            } else {
                membership(view, node, service, sidecar, &called)
            },
        });
    }
    evidence.services = tallies.into_iter().map(|(name, tally)| tally.facts(name)).collect();
}

fn listeners(calls: &CallView<'_>, evidence: &Evidence, node: &NodeName, service: &Service) -> Option<Observation> {
    let observed = evidence.reports.as_ref()?.get(node)?.find(status::Code::SidecarRequired, service.id.as_str())?;
    let matters = || !Code::OpenService.is_ignored_by(&service.meta) && openings::is_guarded(calls, &service.name);
    (observed.grade() == Grade::Holds || matters()).then(|| observed.clone())
}

/// The quoted name of a check, and the beginning of its output.
fn describe(check: &Check) -> String {
    let line = check.output.lines().next().unwrap_or_default().trim();
    let output = String::from_iter(line.chars().take(OUTPUT_MAX));
    if output.is_empty() { format!("{:?}", check.name) } else { format!("{:?}: {output}", check.name) }
}

/// The services of this datacenter that have been called through the mesh.
fn called_services<'a>(view: &StateView<'a>) -> BTreeSet<&'a ServiceName> {
    let callees = view.state().edge_memory().edges().filter_map(|(_, counterpart, _)| {
        let Counterpart::Service { name, datacenter, peer } = counterpart else { return None };
        (datacenter.is_empty() && peer.is_empty()).then_some(name)
    });
    callees.collect()
}

fn silent_ephemeral_machines(view: &StateView<'_>, evidence: &Evidence) -> BTreeSet<NodeName> {
    let is_ephemeral = |node: &NodeName| view.machines().get(node).is_some_and(|it| it.remove_after().is_some());
    let silent = evidence.agents.iter().filter(|agent| !agent.is_alive && is_ephemeral(&agent.node));
    silent.map(|agent| agent.node.clone()).collect()
}

fn membership(
    view: &StateView<'_>,
    node: &NodeName,
    service: &Service,
    sidecar: Option<&Service>,
    called: &BTreeSet<&ServiceName>,
) -> Membership {
    if let Some(sidecar) = sidecar {
        let registered_fault = machine_fault(view, node, sidecar);
        if sidecar.meta.contains_key(DEFAULTS_META) || registered_fault.is_some() {
            return Membership::Intercepted { sidecar: sidecar.id.clone(), registered_fault };
        }
        return Membership::Sidecar;
    }

    // A sidecar need not name the ID of its application.
    let has_own_proxy = || {
        view.mesh_registrations(&service.name).any(|(other, proxy)| {
            let serves_any = proxy.proxy.as_ref().is_some_and(|proxy| proxy.destination_service_id.is_empty());
            other == node && serves_any && !proxy.is_outbound_only()
        })
    };
    let is_exempt = service.kind != ServiceKind::Typical || service.native || view.is_linked(&service.name);
    if is_exempt || Code::NotInMesh.is_ignored_by(&service.meta) {
        Membership::Exempt
    } else if has_own_proxy() {
        Membership::Sidecar
    } else {
        let is_exception = view.is_in_mesh(&service.name);
        Membership::Outside { is_missed: called.contains(&service.name) && !is_exception, is_exception }
    }
}

impl Tally {
    fn add(&mut self, worst: Option<&Check>) {
        self.all += 1;
        self.passing += usize::from(worst.is_none());
        self.critical += usize::from(worst.is_some_and(|check| check.status == CheckStatus::Critical));
        self.in_maintenance += usize::from(worst.is_some_and(Check::is_maintenance));
    }

    fn facts(&self, name: &ServiceName) -> ServiceFacts {
        let health = if self.passing == self.all {
            Health::Healthy
        } else if self.critical == self.all {
            Health::Failing
        } else {
            Health::Degraded
        };
        ServiceFacts { name: name.clone(), health, is_in_maintenance: self.in_maintenance == self.all }
    }
}
