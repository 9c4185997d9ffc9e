//! Collects what all servers of all datacenters know about the step of a canary.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_calls::{AllServers, Call};
use weft_mesh::Mesh;
use weft_mesh::call::CallView;
use weft_model::config_entry::canary::{Phase, Version};
use weft_model::config_entry::{Canary, Kind, ServiceSplitter};
use weft_model::health::{Check, CheckStatus};
use weft_model::intention::Action;
use weft_model::{Datacenter, NodeName, ServiceId, ServiceName, Timestamp, Topic};
use weft_policy::canary::{Observation, Windows, healthy_instances, versions};
use weft_state::{State, StateView};

use super::RUNNING_MAX;
use crate::{
    Change, Enforcement, Host, RolloutReader, ServerParts, UnconfirmedProxy, UnconfirmedReason, VisibleEnforcement,
};

/// Asks a server for its counts of a step. The first question makes the server count.
pub const STEP_COUNTS: Call<StepQuestion, StepCounts> = Call::new("canary-step");

/// How long the other servers may take to answer, and the proxies to acknowledge a step within one round.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// How long the servers may take before a step passes: the counts of a slow one may keep it from passing.
const CONFIRMATION_MAX: Duration = Duration::from_secs(3);

/// The step of a canary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StepQuestion {
    pub canary: ServiceName,
    /// The beginning of the step, which identifies it; 0 before the first step.
    pub since: Timestamp,
    pub versions: [Version; 2],
    /// Whether the calls just before the step belong to the canary, too.
    pub follows_step: bool,
    /// Tells the servers that all proxies enforce the step.
    pub is_enforced: bool,
    /// How long the servers may take to answer.
    pub max_wait: Duration,
    /// The time that the reports of each caller have to cover.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub interval: Duration,
}

/// What one server has counted in a step.
#[derive(Debug, Serialize, Deserialize)]
pub struct StepCounts {
    pub windows: Windows,
    /// Whether the server knows that the step is enforced.
    pub is_counting: bool,
    pub reporters: Vec<Reporter>,
}

/// A proxy that has called a version in a step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reporter {
    pub node: NodeName,
    pub id: ServiceId,
    /// The time that the last report covers, and the time since that report.
    pub interval: Duration,
    pub silence: Duration,
    /// The time that the reports in [`Windows::enforced`] cover.
    pub covered: Duration,
}

/// Observes a canary that has not ended. Once its step is enforced, the servers are told so.
pub async fn observe(host: &Host, server: &ServerParts, state: &State, canary: &Canary) -> Observation {
    let local = &host.agent.node.datacenter;
    let question = question(state, canary);
    let observed = ask_all(server, state, local, &question).await;
    if !canary.phase().is_active() {
        let running =
            StateView::untracked(state).documents::<Canary>().filter(|other| other.phase().is_active()).count();
        let full = (running >= RUNNING_MAX).then(|| format!("{RUNNING_MAX} canaries are running, which is the limit"));
        return Observation { gap: full.or(observed.gap), ..observed };
    }
    if observed.is_counting || canary.phase() == Phase::Paused {
        return observed;
    }
    match unconfirmed_by(host, state, &canary.name).await {
        None => ask_all(server, state, local, &StepQuestion { is_enforced: true, ..question }).await,
        Some((is_gap_foreign, gap)) => Observation { gap: Some(gap), is_gap_foreign, ..observed },
    }
}

/// Observes a step once more before it passes. A proxy that has lost its server since the step began has reported nothing.
pub async fn confirm(host: &Host, server: &ServerParts, state: &State, canary: &Canary) -> Observation {
    let local = &host.agent.node.datacenter;
    let question = StepQuestion { max_wait: CONFIRMATION_MAX, ..question(state, canary) };
    let (observed, gap) =
        tokio::join!(ask_all(server, state, local, &question), unconfirmed_by(host, state, &canary.name));
    match gap {
        Some((is_gap_foreign, gap)) => Observation { gap: Some(gap), is_gap_foreign, ..observed },
        None => observed,
    }
}

fn question(state: &State, canary: &Canary) -> StepQuestion {
    let progress = canary.progress.as_ref().filter(|progress| progress.phase.is_active());
    StepQuestion {
        canary: canary.name.as_str().into(),
        since: progress.map(|progress| progress.since).unwrap_or_default(),
        versions: versions(&StateView::untracked(state), canary),
        follows_step: progress.is_some_and(|progress| progress.follows_step),
        is_enforced: false,
        max_wait: ANSWER_MAX,
        interval: canary.interval(),
    }
}

/// A write would move the calls of a service to a version without healthy instances.
#[derive(Debug, thiserror::Error)]
#[error("the calls of {service} would leave {losing}, but {reason}")]
pub struct UnhealthyVersion {
    pub service: String,
    /// The version that would lose calls.
    pub losing: Version,
    /// Which version lacks instances, and where.
    pub reason: String,
}

/// Refuses a write that sends the calls of a canary's service back to a version without healthy instances.
///
/// # Errors
/// The version, and the datacenter that lacks it.
pub async fn check_return(
    server: &ServerParts,
    [before, after]: [&State; 2],
    local: &Datacenter,
    name: &str,
) -> Result<(), UnhealthyVersion> {
    let [was, is] = [before, after].map(|state| state.splits_in_effect(name));
    let versions =
        |splitter: &ServiceSplitter| Vec::from_iter(splitter.splits.iter().map(|split| Version::of(name, split)));
    let Some(losing) = versions(&was).into_iter().find(|version| version.weight(&was) > version.weight(&is)) else {
        return Ok(());
    };

    for gaining in versions(&is).into_iter().filter(|version| version.weight(&is) > version.weight(&was)) {
        // The subsets are those of the state before, which is the one that other datacenters have.
        let resolver = before.written_routes(name).resolver;
        if gaining
            .subset
            .as_ref()
            .is_some_and(|subset| resolver.is_none_or(|resolver| !resolver.subsets.contains_key(subset)))
        {
            continue;
        }

        let versions = [gaining.clone(), losing.clone()];
        let question =
            StepQuestion { versions, ..question(before, &Canary { name: name.to_owned(), ..Canary::default() }) };
        let checked = ask_all(server, before, local, &question).await.check_instances(0, &gaining);
        if let Err(reason) = checked {
            return Err(UnhealthyVersion { service: name.to_owned(), losing, reason: reason.to_string() });
        }
    }
    Ok(())
}

async fn ask_all(server: &ServerParts, state: &State, local: &Datacenter, question: &StepQuestion) -> Observation {
    let (mut observed, others) =
        tokio::join!(observe_here(&server.all, state, local, question), server.datacenters.canary(question.clone()));
    for (name, answer) in others {
        match answer {
            Ok(more) => observed += more,
            Err(why) => {
                observed.gap = Some(format!("the reports of {name} are missing: {why}"));
                observed.is_gap_foreign = false;
            }
        }
    }
    observed
}

/// Observes a step in this datacenter. The reports that a silent server has got are lost, so they cover no time.
pub async fn observe_here(all: &AllServers, state: &State, local: &Datacenter, question: &StepQuestion) -> Observation {
    let has_begun = question.since != Timestamp::default();
    let answers = if has_begun {
        all.ask(STEP_COUNTS, question, question.max_wait.min(CONFIRMATION_MAX)).await.split().0
    } else {
        Vec::new()
    };

    let view = StateView::untracked(state);
    let healthy = question.versions.clone().map(|version| healthy_instances(&view, local, version));
    let service = |Reporter { node, id, .. }: &Reporter| {
        let proxy = view.own_service(node, id)?;
        if is_stopped(&view, node, id) {
            return None;
        }
        proxy.value.proxy_identity().cloned()
    };
    Observation { healthy: [(local.clone(), healthy)].into(), ..merge(&answers, question, service) }
}

/// Whether the agent of a proxy finds the proxy's port closed. The checks of a node that is cut off keep their last status.
fn is_stopped(view: &StateView<'_>, node: &NodeName, id: &ServiceId) -> bool {
    let is_closed =
        |check: &Check| check.service_id == *id && check.kind == "tcp" && check.status == CheckStatus::Critical;
    view.instance_checks(node, id).iter().any(|check| is_closed(&check.value))
}

/// Leaves out the proxies that cannot call a service: those that are stopped, deregistered, or denied by its intentions.
pub fn of_callers(
    mut enforcement: Enforcement,
    view: &StateView<'_>,
    mesh: &Mesh,
    service: &ServiceName,
) -> Enforcement {
    let calls = CallView::of(mesh, view, Some(crate::now()));
    let splits = view.state().splits_in_effect(service.as_str()).splits;
    let receivers = Vec::from_iter(splits.iter().map(|split| Version::of(service.as_str(), split).service));

    enforcement.open.retain(|UnconfirmedProxy { node, proxy, service: caller, standing, .. }| {
        let is_sidecar = view.own_service(node, proxy).is_some_and(|registered| !registered.value.kind.is_gateway());
        let is_denied = is_sidecar && receivers.iter().all(|to| calls.ruling(caller, to).action == Some(Action::Deny));
        let is_down = *standing == UnconfirmedReason::Away && is_stopped(view, node, proxy);
        *standing != UnconfirmedReason::Deregistered && !is_denied && !is_down
    });
    enforcement
}

/// `service` is that of a proxy that is still registered. Readers of a service may know its callers, but not their instances.
fn merge(
    answers: &[StepCounts],
    question: &StepQuestion,
    service: impl Fn(&Reporter) -> Option<ServiceName>,
) -> Observation {
    let mut windows = Windows::default();
    let mut reporters = BTreeMap::new();
    answers.iter().for_each(|answer| windows += &answer.windows);
    for more in answers.iter().flat_map(|answer| &answer.reporters) {
        let add = |known: &mut Reporter| {
            known.covered += more.covered;
            known.silence = known.silence.min(more.silence);
        };
        reporters.entry((&more.node, &more.id)).and_modify(add).or_insert_with(|| more.clone());
    }

    // An Envoy sends each report to another server, and a server notices only the proxies that have called a version.
    let turns = u32::try_from(answers.len()).unwrap_or_default() + 1;
    let covered = reporters.values().map(|reporter| reporter.covered).max().unwrap_or_default();
    let gap = |reporter: &Reporter| {
        // A proxy that has been there from the beginning of the step has to report all of it.
        let is_short = reporter.covered.mul_f64(1.01) < question.interval.min(covered);
        let owes = is_short
            && covered.mul_f64(1.01) >= question.interval
            && reporter.covered + reporter.silence + reporter.interval * 2 >= covered;
        let caller = service(reporter)?;
        let text = match (reporter.silence > reporter.interval * turns, reporter.covered.is_zero() || owes) {
            (true, _) => format!("the reports of a proxy of {caller} are missing"),
            (false, true) => format!("a proxy of {caller} has not reported on the step yet"),
            (false, false) => return None,
        };
        Some((caller.namespace() != question.canary.namespace(), text))
    };
    let (is_gap_foreign, gap) = reporters.values().filter_map(gap).min().unzip();
    let is_counting = answers.iter().all(|answer| answer.is_counting);
    Observation {
        windows,
        is_counting,
        covered,
        healthy: BTreeMap::new(),
        gap,
        is_gap_foreign: is_gap_foreign == Some(true),
    }
}

/// Says who is not known to enforce the splitter and the router of a service.
pub async fn unconfirmed(host: &Host, state: &State, service: &str) -> Option<String> {
    unconfirmed_by(host, state, service).await.map(|(_, text)| text)
}

/// The same, after whether that is only a proxy of another namespace.
async fn unconfirmed_by(host: &Host, state: &State, service: &str) -> Option<(bool, String)> {
    let server = host.server.as_ref()?;
    let name = ServiceName::from(service);
    let written = |kind| state.touched_at(&Topic::ConfigEntry(kind, service.to_owned()));
    let change = Change::at(written(Kind::ServiceSplitter).max(written(Kind::ServiceRouter)));
    let elsewhere = server.datacenters.enforcement(change, RolloutReader::CanaryOf(name.clone()), ANSWER_MAX);
    let (here, elsewhere) = tokio::join!(server.proxies.enforcement(change, ANSWER_MAX), elsewhere);
    let here = of_callers(here, &StateView::untracked(state), &host.mesh, &name);

    let is_foreign = |proxy: &UnconfirmedProxy| proxy.service.namespace() != name.namespace();
    let of_datacenter = |(datacenter, answer): (Datacenter, Result<VisibleEnforcement, _>)| match answer {
        Ok(enforcement) => {
            // An earlier version names no proxy, or also the deregistered ones.
            let gone =
                enforcement.open.iter().filter(|proxy| proxy.standing == UnconfirmedReason::Deregistered).count();
            let is_foreign = enforcement.enforced + enforcement.open.iter().filter(|proxy| is_foreign(proxy)).count()
                == enforcement.concerned;
            (enforcement.enforced + gone < enforcement.concerned)
                .then(|| (is_foreign, format!("all proxies in {datacenter}")))
        }
        Err(why) => Some((false, format!("{datacenter}: {why}"))),
    };

    let of_proxies =
        here.open.iter().map(|proxy| (is_foreign(proxy), format!("a proxy of {}: see `weft proxies`", proxy.service)));
    let (is_foreign, who) =
        of_proxies.chain(elsewhere.into_iter().filter_map(of_datacenter)).min_by_key(|(is_foreign, _)| *is_foreign)?;
    Some((is_foreign, format!("the weights of revision {} are not enforced by {who}", change.index)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(id: &str, covered: u64, silence: u64) -> StepCounts {
        let [interval, covered, silence] = [5, covered, silence].map(Duration::from_secs);
        let reporter = Reporter { node: "n".into(), id: id.into(), interval, silence, covered };
        StepCounts { windows: Windows::default(), is_counting: true, reporters: vec![reporter] }
    }

    #[test]
    fn the_reports_of_a_proxy_add_up_across_servers_and_a_silent_proxy_is_a_gap() {
        let merged = |answers: &[StepCounts]| {
            let canary = Canary { interval: Some(weft_model::GoDuration::from_secs(10)), ..Canary::default() };
            let observed = merge(answers, &question(&State::default(), &canary), |reporter| {
                (reporter.id != "gone").then(|| "web".into())
            });
            (observed.covered.as_secs(), observed.gap.is_some())
        };
        assert_eq!(merged(&[counts("a", 5, 30), counts("a", 5, 1)]), (10, false));
        assert_eq!(merged(&[counts("a", 10, 1), counts("b", 5, 30)]), (10, true));
        assert_eq!(merged(&[counts("a", 10, 1), counts("b", 0, 1)]), (10, true));
        assert_eq!(merged(&[counts("a", 10, 1), counts("b", 5, 6)]), (10, true));
        assert_eq!(merged(&[counts("a", 60, 1), counts("new", 5, 1)]), (60, false));
        assert_eq!(merged(&[counts("a", 10, 1), counts("gone", 0, 30)]), (10, false));
    }
}
