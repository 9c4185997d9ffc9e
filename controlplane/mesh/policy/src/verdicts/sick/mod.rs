//! Names the sick instances, and judges which of them are faults.
//!
//! ```text
//! SymptomReport of each proxy ─> the registered instances at its addresses ─> one SickRow for each instance or service
//! ```

mod excluded;
mod locate;
mod paths;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_mesh::ProxyId;
use weft_mesh::call::{CallView, Caller};
use weft_model::acl::{AccessLevel, NamedResource, Permission, permission};
use weft_model::catalog::ServiceKind;
use weft_model::intention::Action;
use weft_model::{Datacenter, NodeName, ServiceId, ServiceName};
use weft_resilience::health::Symptom;
use weft_resilience::report::Remedy;
use weft_state::wire::OpenEnum;

pub use self::excluded::excluded;
use self::locate::Locator;
use self::paths::EndedPaths;
use crate::observed::{CalledTarget, SickEndpoint, SymptomReport};
use crate::topology;

/// An instance that is probed without losses is no fault after the first time, and is not listed after the second.
const QUIET_FAULT_MAX: Duration = Duration::from_secs(15);
const QUIET_LISTED_MAX: Duration = Duration::from_secs(60);

/// A symptom that has neither lost nor moved a call is listed after so many seconds.
const HARMLESS_SECONDS_MIN: u64 = 10;

/// The most instances that one row names.
const INSTANCES_MAX: usize = 20;

/// An instance, or all instances of a service, that proxies or health checks currently report as sick.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SickInstance"))]
#[serde(rename_all = "PascalCase", default)]
pub struct SickRow {
    /// The called service.
    pub service: ServiceName,
    /// The subset whose instances share the symptom.
    pub subset: String,
    /// The datacenter of the called service, if it is another one.
    pub datacenter: Datacenter,
    /// The cluster peer of the called service.
    pub peer: String,
    /// Whether the symptom belongs to the service or subset as a whole.
    pub all_instances: bool,
    /// The sick instance or gateway, or up to 20 instances of the service, as far as the token may read them.
    pub instances: Vec<InstanceName>,
    pub symptom: OpenEnum<InstanceSymptom>,
    pub remedy: OpenEnum<InstanceRemedy>,
    /// The services whose proxies see the symptom. Empty if a health check or the instance's own sidecar reports it.
    pub callers: BTreeSet<ServiceName>,
    /// The number of calling proxies that see the symptom.
    pub proxies: usize,
    /// For how many seconds they have seen it.
    pub seconds: u64,
    /// The failed, undelivered and abandoned attempts in that time, or the requests that were shed in the last report.
    pub lost: u64,
    /// Whether the row is a fault. Otherwise it is a note, which can have a harmless cause such as long polls.
    pub fault: bool,
    /// The row in words.
    pub message: String,
}

/// A registered instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct InstanceName {
    /// The service ID of the instance.
    #[serde(rename = "ID")]
    pub id: ServiceId,
    /// The node of the instance.
    pub node: NodeName,
    /// The service of the instance. For a gateway, it is not the called service.
    pub service: ServiceName,
}

/// What is wrong with an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum InstanceSymptom {
    Unreachable,
    Failing,
    Hanging,
    Slow,
    Overloaded,
    FailedCheck,
    SilentAgent,
}

/// What proxies do about a sick instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum InstanceRemedy {
    Ejected,
    FailedOver,
    Probing,
    NoAlternative,
    Shedding,
    Excluded,
    LastResort,
}

/// What the entries of several proxies have in common if they belong to one row.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    AllInstances,
    /// An instance or a gateway, or the parts of a path that the evidence does not tell apart.
    OneOf(Vec<InstanceName>),
    PeerEndpoint(SocketAddr),
}

/// One entry of a registered proxy.
struct Entry<'a> {
    proxy: ProxyId,
    caller: ServiceName,
    endpoint: &'a SickEndpoint,
}

/// Returns the rows that a reader with the permissions `allows` may see in the datacenter `local`, faults first.
pub fn find(
    calls: &CallView<'_>,
    local: &Datacenter,
    reports: &[SymptomReport],
    allows: &dyn Fn(&Permission) -> bool,
) -> Vec<SickRow> {
    let view = calls.router.view;
    let reads = |service: &ServiceName| allows(&permission::service(service, AccessLevel::Read));
    let mut locator = Locator::new(view, local);
    let mut ended = EndedPaths::new();
    let mut groups = BTreeMap::<_, Vec<Entry<'_>>>::new();
    let mut rows = Vec::new();

    for report in reports {
        let Some(registered) = view.instance(&report.node, &report.id) else { continue };
        let Some(caller) = registered.service.value.proxy_identity() else { continue };
        if report.shed > 0 && reads(caller) {
            rows.push(overloaded(locate::name(&registered), report.shed));
        }

        // Intentions do not apply to the connections that these gateways make for others.
        let is_relay =
            [ServiceKind::MeshGateway, ServiceKind::TerminatingGateway].contains(&registered.service.value.kind);
        for endpoint in report.endpoints.iter().filter(|endpoint| is_listed(endpoint)) {
            // The names of a peer's services mean nothing to ACL rules.
            let guarded = if endpoint.target.peer.is_empty() { &endpoint.target.service } else { caller };
            let proxy = ProxyId { node: report.node.clone(), id: report.id.clone() };
            if reads(guarded)
                && (is_relay || !is_refused(calls, caller, &endpoint.target))
                && let Some(key) = row_key(&mut locator, &mut ended, calls, report, endpoint)
            {
                groups.entry(key).or_default().push(Entry { proxy, caller: caller.clone(), endpoint });
            }
        }
    }

    let shedding: BTreeSet<_> = rows.iter().flat_map(|row| row.instances.clone()).collect();
    let seen = groups.into_iter().filter_map(|((target, subject), entries)| row(&locator, target, subject, &entries));
    rows.extend(seen.filter(|row| !is_explained_by(&shedding, row)));

    for row in &mut rows {
        row.instances.retain(|_| row.peer.is_empty() || reads_peers(allows));
        row.instances.retain(|name| reads(&name.service) && allows(&permission::node(&name.node, AccessLevel::Read)));
        row.message = text::message(row);
        row.instances.truncate(INSTANCES_MAX);
    }
    // An instance that is being probed may already have recovered.
    rows.sort_by_key(|row| (!row.fault, row.remedy == OpenEnum::Known(InstanceRemedy::Probing)));
    rows
}

/// ACL rules cannot name the services and nodes of a peer.
fn reads_peers(allows: &dyn Fn(&Permission) -> bool) -> bool {
    let reads_all = |resource| allows(&Permission::Prefix(resource, String::new(), AccessLevel::Read));
    reads_all(NamedResource::Service) && reads_all(NamedResource::Node)
}

/// Whether intentions close the caller's TCP connections, which its proxy cannot tell from a failure of the instance.
fn is_refused(calls: &CallView<'_>, from: &ServiceName, target: &CalledTarget) -> bool {
    if !target.peer.is_empty() || topology::is_unguarded(calls.router.view, &target.service) {
        return false;
    }

    let caller = Caller::own(from);
    let guard = calls.guard(&target.service);
    let has_closed_port = guard.ports.names().any(|port| guard.refuses_handshake(&caller, port));
    has_closed_port && calls.ruling(from, &target.service).action != Some(Action::Allow)
}

fn overloaded(instance: InstanceName, shed: u64) -> SickRow {
    SickRow {
        service: instance.service.clone(),
        instances: vec![instance],
        symptom: InstanceSymptom::Overloaded.into(),
        remedy: InstanceRemedy::Shedding.into(),
        lost: shed,
        fault: true,
        ..SickRow::default()
    }
}

/// Envoy counts a shed request as an error, and so does a caller with an undeclared protocol.
fn is_explained_by(shedding: &BTreeSet<InstanceName>, row: &SickRow) -> bool {
    row.symptom == OpenEnum::Known(InstanceSymptom::Failing)
        && row.is_local()
        && row.instances.iter().any(|instance| shedding.contains(instance))
}

fn is_listed(endpoint: &SickEndpoint) -> bool {
    let has_effect = endpoint.lost > 0 || endpoint.remedy.withholds_calls() || endpoint.remedy == Remedy::Probing;
    endpoint.quiet < QUIET_LISTED_MAX && (has_effect || endpoint.seconds >= HARMLESS_SECONDS_MIN)
}

fn is_fault(endpoint: &SickEndpoint) -> bool {
    if endpoint.lost == 0 || endpoint.quiet >= QUIET_FAULT_MAX {
        return false;
    }

    match endpoint.symptom {
        Symptom::Unreachable | Symptom::Hanging => true,
        // Errors at all instances can be caused by one client's requests. The service's error rate decides about them.
        Symptom::Failing => endpoint.address.is_some() || endpoint.remedy.withholds_calls(),
        Symptom::Slow => endpoint.remedy.withholds_calls(),
    }
}

/// `None` if no instance in service has the endpoint's address any more.
fn row_key(
    locator: &mut Locator<'_>,
    ended: &mut EndedPaths,
    calls: &CallView<'_>,
    report: &SymptomReport,
    endpoint: &SickEndpoint,
) -> Option<(CalledTarget, Subject)> {
    let Some(address) = endpoint.address else { return Some((endpoint.target.clone(), Subject::AllInstances)) };

    // An instance can belong to several subsets.
    let target = CalledTarget { subset: String::new(), ..endpoint.target.clone() };
    let proxy = &ProxyId { node: report.node.clone(), id: report.id.clone() };
    if address.ip().is_multicast() {
        return Some((target, paths::subject(&calls.router, ended, proxy, endpoint, &report.endpoints)?));
    }
    if !target.peer.is_empty() {
        let is_withdrawn = locator.is_withdrawn_gateway(&target.peer, address);
        return (!is_withdrawn).then_some((target, Subject::PeerEndpoint(address)));
    }
    let instance = locator.instance_at(&endpoint.target, address, proxy)?;
    Some((target, Subject::OneOf(vec![instance])))
}

/// Combines the entries about one subject. The gravest one gives the symptom and the remedy.
fn row(locator: &Locator<'_>, target: CalledTarget, subject: Subject, entries: &[Entry<'_>]) -> Option<SickRow> {
    let all_instances = subject == Subject::AllInstances;
    let instances = match subject {
        Subject::OneOf(suspects) => suspects,
        Subject::AllInstances if target.peer.is_empty() => locator.all_instances(&target)?,
        Subject::AllInstances | Subject::PeerEndpoint(_) => Vec::new(),
    };

    let endpoints = || entries.iter().map(|entry| entry.endpoint);
    let gravest =
        endpoints().max_by_key(|endpoint| (is_fault(endpoint), endpoint.remedy.withholds_calls(), endpoint.lost))?;

    Some(SickRow {
        service: target.service,
        subset: target.subset,
        datacenter: target.datacenter,
        peer: target.peer,
        all_instances,
        instances,
        symptom: InstanceSymptom::from(gravest.symptom).into(),
        remedy: InstanceRemedy::from(gravest.remedy).into(),
        callers: entries.iter().map(|entry| entry.caller.clone()).collect(),
        proxies: BTreeSet::from_iter(entries.iter().map(|entry| &entry.proxy)).len(),
        seconds: endpoints().map(|endpoint| endpoint.seconds).max()?,
        lost: endpoints().map(|endpoint| u64::from(endpoint.lost)).sum(),
        fault: is_fault(gravest),
        message: String::new(),
    })
}

impl SickRow {
    /// The message without the callers, the time and the lost attempts.
    #[must_use]
    pub fn summary(&self) -> String {
        text::summary(self)
    }

    /// Whether the called service is in this datacenter.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.datacenter.is_empty() && self.peer.is_empty()
    }
}

impl From<Symptom> for InstanceSymptom {
    fn from(symptom: Symptom) -> Self {
        match symptom {
            Symptom::Unreachable => Self::Unreachable,
            Symptom::Failing => Self::Failing,
            Symptom::Hanging => Self::Hanging,
            Symptom::Slow => Self::Slow,
        }
    }
}

impl From<Remedy> for InstanceRemedy {
    fn from(remedy: Remedy) -> Self {
        match remedy {
            Remedy::Ejected => Self::Ejected,
            Remedy::FailedOver => Self::FailedOver,
            Remedy::Probing => Self::Probing,
            Remedy::NoAlternative => Self::NoAlternative,
        }
    }
}
