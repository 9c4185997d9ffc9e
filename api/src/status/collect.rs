//! Collects the evidence for one round: from the state, from all servers, and from the other datacenters.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use weft_ca::cert::CertificateInfo;
use weft_host::limits::{LIMITS, LimitRow};
use weft_host::pool::Queue;
use weft_host::status::AGENT_REPORTS;
use weft_host::{DatacenterError, Host, MemberStatus, REFUSALS, RaftStats, SYMPTOMS, ServerParts};
use weft_mesh::call::CallView;
use weft_model::acl::{AccessLevel, GlobalResource, NamedResource, Permission};
use weft_model::config_entry::{Assertion, Canary, InlineCertificate, Invariant, Kind, ServiceDefaults};
use weft_model::feature::OBSERVATIONS;
use weft_model::intention::DefaultPolicy;
use weft_model::secret::Secret;
use weft_model::{Datacenter, NodeName, ServiceName};
use weft_policy::invariants::may_prove;
use weft_policy::lint::{self, Catalog, Finding, OtherCatalogs};
use weft_policy::observed::{EdgeQuery, Refusals, SymptomReport};
use weft_policy::prove::{aftereffects, prove_with_gaps, statement};
use weft_policy::status::{
    AgentReport, Code, DatacenterDigest, Grade, Observation, Subject, SubjectKind, TroubledCall,
};
use weft_policy::verdicts::{Health, sick};
use weft_state::{Rows, State, StateView};

use super::evidence::{AgentFacts, CallFigures, Calls, Evidence, StoredCertificate};
use super::{diagnoses, instances};
use crate::v1::{access_logs, canary, proxies};
use crate::wire::access_logs::RefusalCountRow;
use crate::wire::backups::Backups;
use crate::wire::datacenters::Overview;
use crate::wire::peering::StoredPeering;
use crate::wire::prove::ProofRow;

/// How long another server may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);

const MINUTE: Duration = Duration::from_secs(60);
/// The shortest window of metrics.
const NEWEST: Duration = Duration::from_secs(10);

/// For how long a change that has opened a service or ended a route is a note.
const AFTEREFFECT_LISTED: Duration = Duration::from_mins(15);

/// The most calls or instances of each kind that other datacenters are told about.
const DIGEST_ROWS_MAX: usize = 1000;

/// Returns the evidence, and what the other datacenters need of it.
pub(super) async fn collect(host: &Host, state: &Arc<State>) -> (Evidence, DatacenterDigest) {
    let mut evidence = Evidence { datacenter: host.agent.node.datacenter.clone(), ..Evidence::default() };
    let Some(server) = &host.server else { return (of_client_agent(host, evidence), DatacenterDigest::default()) };
    if host.cluster.leader().is_none() {
        evidence.no_leader = Some("there is no leader".to_owned());
    }

    let window = |window| EdgeQuery { window, ..EdgeQuery::default() };
    let last_minute = window(MINUTE);
    let health = async {
        host.cluster.leader()?;
        timeout(2 * ANSWER_MAX, server.cluster.autopilot_health()).await.ok()?.ok()
    };
    let answers = Box::pin(async {
        futures::join!(
            health,
            reports(host, server),
            proxies::of_all_services(host, state),
            server.edges.summary(window(MINUTE)),
            server.edges.summary(window(NEWEST)),
            server.all.ask(SYMPTOMS, &(), ANSWER_MAX),
            server.all.ask(REFUSALS, &last_minute, ANSWER_MAX),
            server.all.ask(LIMITS, &(), ANSWER_MAX),
            peering_streams(server, state),
            server.datacenters.digests(),
        )
    });
    // In a large mesh, this server needs a fifth of a second for its own answers, and Raft must not wait for that.
    let is_large = Queue::of_list(state, Rows::Mesh).is_some();
    let (health, reports, listed, minute, newest, symptoms, refusals, limits, streams, digests) =
        if is_large { Queue::Status.drive(answers).await } else { answers.await };

    evidence.expected_servers = host.status.expected_servers();
    evidence.servers = health.map(Into::into);
    evidence.note_certificate_files(reports.values());
    evidence.has_older_servers = state.level() < OBSERVATIONS;
    evidence.reports = (!evidence.has_older_servers).then_some(reports);
    evidence.proxies = listed.unwrap_or_default();
    evidence.limits = limit_rows(host, limits.by_server).await;

    // Older servers refuse some of the questions.
    let mut asked = vec![&minute.servers, &newest.servers];
    if !evidence.has_older_servers {
        asked.extend([&symptoms.servers, &refusals.servers, &limits.servers]);
    }
    let silent = BTreeSet::from_iter(asked.into_iter().flat_map(|servers| &servers.unreported).cloned());
    evidence.note_gaps(&Vec::from_iter(silent), minute.omitted);

    let judge = move || {
        let view = StateView::untracked(state);
        let now = weft_host::now();
        read_state(host, server, &view, &mut evidence);

        evidence.minute = Calls::from(&minute);
        evidence.newest = Calls::from(&newest);
        evidence.refusals = Refusals::merge(refusals.split().0).pairs.iter().map(access_logs::count_row).collect();

        let local = &host.agent.node.datacenter;
        let calls = CallView::of(&host.mesh, &view, Some(now));
        evidence.sick_instances = sick::find(&calls, local, &SymptomReport::merge(symptoms.split().0), &|_| true);
        evidence.sick_instances.extend(sick::excluded(&view, local, &|_| true, &|_| true));

        for peering in view.peerings() {
            let heartbeat = streams.get(&peering.value.id).and_then(|stream| stream.last_heartbeat);
            let lag = heartbeat.and_then(|at| now.since(at).as_millis().try_into().ok());
            evidence.peer_lags.extend(lag.map(|lag| (peering.value.name.clone(), lag)));
            evidence.peerings.push(StoredPeering::new(&view, peering).row(&streams, now));
        }

        let digest = digest(&view, &evidence);
        let catalogs = add_digests(&mut evidence, digests);
        evidence.findings = findings(host, &view, &catalogs);
        (evidence, digest)
    };
    let (mut evidence, digest) = Queue::Status.run(judge).await;

    evidence.diagnoses = diagnoses::of_failing_calls(host, server, state, &evidence).await;
    host.status.with_memory(|memory| memory.complete_diagnoses(&mut evidence.diagnoses, weft_host::now()));
    (evidence, digest)
}

/// What a client agent knows without a server.
fn of_client_agent(host: &Host, mut evidence: Evidence) -> Evidence {
    let node = &host.agent.node;
    evidence.no_leader = Some(format!("the client agent {} reaches no server", node.name));
    evidence.note_certificate_files([host.status.own_report(&node.name)].iter());
    evidence.gaps.push("no server answers".to_owned());
    evidence
}

/// The newest report of each agent.
async fn reports(host: &Host, server: &ServerParts) -> BTreeMap<NodeName, AgentReport> {
    let fault = Some(server.authority.faults().join("; ")).filter(|faults| !faults.is_empty());
    host.status.observe(Observation::of_agent(Code::SecretsUsable, fault), None);
    host.status.observe(own_disk(&server.cluster.raft_stats()), None);
    agent_reports(host, server).await
}

/// The newest report of each agent, whichever server has it.
pub(crate) async fn agent_reports(host: &Host, server: &ServerParts) -> BTreeMap<NodeName, AgentReport> {
    let (others, _) = server.all.ask_with_own(AGENT_REPORTS, &(), ANSWER_MAX, Vec::new).await.split();
    let mut all = host.status.reports(&host.agent.node.name);
    all.extend(others.into_iter().flatten());
    all.sort_by_key(|report| std::cmp::Reverse(report.age_ms));
    all.into_iter().map(|report| (report.node.clone(), report)).collect()
}

/// The leader knows the disks too, but full disks can leave the cluster without one.
fn own_disk(stats: &RaftStats) -> Observation {
    let grade = match (stats.is_disk_full, stats.is_disk_low) {
        (true, _) => Grade::Fault,
        (false, true) => Grade::Note,
        (false, false) => Grade::Holds,
    };
    Observation::new(Code::DiskSpace, "", grade, "")
}

async fn limit_rows(host: &Host, by_server: Vec<(String, Vec<LimitRow>)>) -> Vec<LimitRow> {
    let mut limits = Vec::from_iter(crate::limit_usage::of_cluster(host).await.into_iter().map(LimitRow::from));
    for (name, rows) in by_server {
        limits.extend(
            rows.into_iter().map(|row| if row.node.is_empty() { LimitRow { node: name.clone(), ..row } } else { row }),
        );
    }
    limits
}

async fn peering_streams(server: &ServerParts, state: &State) -> BTreeMap<uuid::Uuid, weft_host::StreamStatus> {
    if StateView::untracked(state).peerings().is_empty() {
        return BTreeMap::new();
    }
    weft_host::peering_streams(&server.all).await
}

/// Adds what this server knows without asking another one.
fn read_state(host: &Host, server: &ServerParts, view: &StateView<'_>, evidence: &mut Evidence) {
    let state = view.state();
    let now = weft_host::now();

    for member in host.cluster.members().into_iter().filter(|member| member.status != MemberStatus::Left) {
        let is_alive = member.status == MemberStatus::Alive;
        evidence.agents.push(AgentFacts::new(member.name, member.address, &member.tags, is_alive));
    }
    evidence.controllers = weft_policy::controller_resync::reporting_clusters(view);
    instances::read(&CallView::of(&host.mesh, view, Some(now)), evidence);

    evidence.has_acl_tokens = !state.awaits_acl_bootstrap() && !state.is_secondary();
    evidence.right_without_token = right_without_token(host, state);
    let of_servers = evidence.agents.iter().filter(|agent| agent.is_server);
    let mut acls =
        of_servers.filter_map(|agent| evidence.reports.as_ref()?.get(&agent.node)?.find(Code::AclsEnforced, ""));
    evidence.has_enforcing_server = acls.any(|observed| observed.grade() == Grade::Holds);

    let destinations = view.documents::<ServiceDefaults>().filter(|defaults| defaults.destination.is_some());
    evidence.destinations = destinations.map(|defaults| defaults.name.as_str().into()).collect();

    evidence.lacks_authority = view.ca().is_none_or(|ca| ca.value.active_root().is_none());
    evidence.certificates = certificates(view);
    evidence.backups = Backups::new(state, host.metrics.started, now);
    evidence.canaries = view.documents::<Canary>().map(|entry| canary::row(view, entry)).collect();

    let suspended = view.group_tokens().values().filter(|token| token.is_suspended && !token.has_expired(now));
    evidence.suspended_groups = suspended.map(|token| token.group.clone()).collect();

    let default = host.mesh.scope().default_policy;
    let since = now.minus(AFTEREFFECT_LISTED);
    let newest_revision = state.revisions().next().map_or(0, |revision| revision.index);
    evidence.aftereffects = host.status.with_memory(|memory| {
        let known = memory.aftereffects(newest_revision, || aftereffects(state, default, since));
        known.iter().filter(|aftereffect| aftereffect.at > since).cloned().collect()
    });

    for invariant in view.documents::<Invariant>() {
        for assertion in invariant.assertions() {
            let proof = prove_with_gaps(view, default, assertion);
            evidence.proofs.push(ProofRow::new(invariant.name.clone(), statement(assertion), proof));
            evidence.proof_needs.push(needs_of_proof(view, invariant, assertion));
        }
    }

    let overview = Overview::new(host, &*server.datacenters, view);
    evidence.datacenter_lags.extend(overview.lag_ms.map(|lag| (overview.datacenter.clone(), lag)));
    evidence.overview = Some(overview);
}

fn right_without_token(host: &Host, state: &State) -> Option<&'static str> {
    if !host.access.enabled() || host.agent.acl_default_policy == DefaultPolicy::Allow {
        return None;
    }

    let authorizer = host.access.bearer(&Secret::default(), state).ok()?.authorizer;
    let rights = [
        (Permission::Global(GlobalResource::Acl, AccessLevel::Write), "ACL tokens"),
        (Permission::Global(GlobalResource::Operator, AccessLevel::Write), "the settings of the cluster"),
        (Permission::Global(GlobalResource::Mesh, AccessLevel::Write), "the settings of the mesh"),
        (Permission::Any(NamedResource::Service, AccessLevel::Write), "a service, and so take its identity"),
    ];
    rights.into_iter().find(|(need, _)| authorizer.allows(need)).map(|(_, right)| right)
}

/// The permissions with which `/v1/weft/prove` shows the proof of an assertion.
fn needs_of_proof(view: &StateView<'_>, invariant: &Invariant, assertion: Assertion<'_>) -> Vec<Permission> {
    let needs = RefCell::new(Vec::from_iter(Kind::Invariant.permission(&invariant.name, AccessLevel::Read)));
    may_prove(view, assertion, &|need| {
        needs.borrow_mut().push(need.clone());
        true
    });
    needs.into_inner()
}

fn certificates(view: &StateView<'_>) -> Vec<StoredCertificate> {
    let mut all = Vec::new();
    if let Some(ca) = view.ca()
        && let Some(root) = ca.value.active_root()
    {
        let subject = Subject::new(SubjectKind::Certificate, "the CA root");
        all.push(StoredCertificate { subject, not_before: root.not_before, not_after: root.not_after });
    }

    let kind = Kind::InlineCertificate.as_str();
    for entry in view.documents::<InlineCertificate>() {
        let Ok(CertificateInfo { not_before, not_after, .. }) = CertificateInfo::from_pem(&entry.certificate) else {
            continue;
        };

        let subject =
            Subject::new(SubjectKind::Certificate, format!("{kind}/{}", entry.name)).in_object(kind, &entry.name);
        all.push(StoredCertificate { subject, not_before, not_after });
    }
    all
}

fn findings(
    host: &Host,
    view: &StateView<'_>,
    catalogs: &OtherCatalogs,
) -> Vec<Finding<String, weft_state::wire::OpenEnum<lint::Severity>>> {
    // A finished job or a scaled-down group is no mistake, and lint says nothing about a service that it may not read.
    let resting = resting_services(host, view);
    let is_resting = |need: &Permission| matches!(need, Permission::Named(NamedResource::Service, name, _) if resting.contains(name));
    let found = lint::lint(&host.mesh, view, catalogs, &|need| !is_resting(need));
    let owned = |Finding { severity, kind, name, code, message, fix }: Finding| Finding {
        severity: severity.into(),
        kind: kind.to_owned(),
        name,
        code: code.to_owned(),
        message,
        fix: fix.to_owned(),
    };
    found.into_iter().chain(crate::v1::lint::unrevocable_certificates(host, view.state())).map(owned).collect()
}

/// The services that have been in the mesh, and have no instance now.
fn resting_services(host: &Host, view: &StateView<'_>) -> BTreeSet<String> {
    let mut known = host.status.with_memory(|memory| BTreeSet::from_iter(memory.recent_services().cloned()));
    known.extend(view.state().edge_memory().reports().map(|(service, _)| service.clone()));

    let is_gone = |service: &ServiceName| !view.is_in_mesh(service) && view.instances(service).is_empty();
    known.into_iter().filter(is_gone).map(|service| service.to_string()).collect()
}

fn digest(view: &StateView<'_>, evidence: &Evidence) -> DatacenterDigest {
    if view.state().other_members().is_empty() {
        return DatacenterDigest::default();
    }

    let is_remote = |edge: &&CallFigures| !edge.datacenter.is_empty() && edge.peer.is_empty();
    let failing = evidence.newest.edges.iter().filter(is_remote).filter(|edge| edge.health == Health::Failing);
    let failing = failing.map(|edge| TroubledCall {
        from: edge.from.clone(),
        to: edge.to.clone(),
        datacenter: edge.datacenter.clone(),
    });

    let refused = evidence.refusals.iter().filter(|pair| pair.peer.is_none()).filter_map(|pair| {
        Some(TroubledCall { from: pair.from.clone()?, to: pair.to.clone(), datacenter: evidence.datacenter.clone() })
    });
    let sick = evidence.sick_instances.iter().filter(|row| !row.datacenter.is_empty() && row.proxies > 0);

    DatacenterDigest {
        lag_ms: evidence.overview.as_ref().and_then(|overview| overview.lag_ms),
        catalog: Catalog::of(view, &|_| true),
        failing: failing.take(DIGEST_ROWS_MAX).collect(),
        refused: refused.take(DIGEST_ROWS_MAX).collect(),
        sick_instances: sick.take(DIGEST_ROWS_MAX).cloned().collect(),
    }
}

/// Adds what the other datacenters have seen of this one, and returns the names of their services.
fn add_digests(
    evidence: &mut Evidence,
    digests: BTreeMap<Datacenter, Result<DatacenterDigest, DatacenterError>>,
) -> OtherCatalogs {
    let mut catalogs = OtherCatalogs::new();
    for (name, digest) in digests {
        match digest {
            Ok(digest) => {
                catalogs.insert(name.clone(), Ok(digest.catalog.clone()));
                add_digest(evidence, &name, digest);
            }
            Err(why) => {
                if why == DatacenterError::Older {
                    evidence.older_datacenters.push(name.clone());
                } else {
                    evidence.gaps.push(format!("there is no answer from the datacenter {name}"));
                }
                catalogs.insert(name, Err(why.to_string()));
            }
        }
    }
    catalogs
}

fn add_digest(evidence: &mut Evidence, name: &Datacenter, digest: DatacenterDigest) {
    evidence.datacenter_lags.extend(digest.lag_ms.map(|lag| (name.clone(), lag)));

    let own = &evidence.datacenter;
    let incoming = digest.failing.into_iter().filter(|call| call.datacenter == *own);
    evidence.failing_from_elsewhere.extend(incoming.map(|call| (call.to, name.clone())));

    // The row of a remote caller names the datacenter of the instance, which is this one.
    let mut sick = digest.sick_instances;
    sick.retain(|row| row.datacenter == *own);
    evidence
        .sick_instances
        .extend(sick.into_iter().map(|row| sick::SickRow { datacenter: Datacenter::default(), ..row }));

    for call in digest.refused {
        let is_own = |edge: &CallFigures| edge.datacenter == *name && edge.from == call.from && edge.to == call.to;
        if evidence.minute.edges.iter().any(is_own) {
            let datacenter = Some(name.clone());
            evidence.refusals.push(RefusalCountRow {
                from: Some(call.from),
                to: call.to,
                datacenter,
                ..Default::default()
            });
        }
    }
}
