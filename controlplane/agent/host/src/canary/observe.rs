//! Collects what all servers of all datacenters know about the step of a canary.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_calls::{AllServers, Call};
use weft_model::config_entry::canary::{Phase, Version};
use weft_model::config_entry::{Canary, Kind};
use weft_model::{Datacenter, NodeName, ServiceId, ServiceName, Timestamp, Topic};
use weft_policy::canary::{Observation, Windows, healthy_instances, versions};
use weft_state::{State, StateView};

use super::RUNNING_MAX;
use crate::{Change, ServerParts, UnconfirmedProxy, UnconfirmedReason, VisibleEnforcement};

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
pub async fn observe(server: &ServerParts, state: &State, local: &Datacenter, canary: &Canary) -> Observation {
    let question = question(state, canary);
    let observed = ask_all(server, state, local, &question).await;
    if !canary.phase().is_active() {
        let running = StateView::untracked(state).documents::<Canary>().filter(|one| one.phase().is_active()).count();
        let full = (running >= RUNNING_MAX).then(|| format!("{RUNNING_MAX} canaries are running, which is the limit"));
        return Observation { gap: full.or(observed.gap), ..observed };
    }
    if observed.is_counting || canary.phase() == Phase::Paused {
        return observed;
    }
    match unconfirmed(server, state, &canary.name).await {
        None => ask_all(server, state, local, &StepQuestion { is_enforced: true, ..question }).await,
        gap => Observation { gap, ..observed },
    }
}

/// Observes a step once more before it passes. A proxy that has lost its server since the step began has reported nothing.
pub async fn confirm(server: &ServerParts, state: &State, local: &Datacenter, canary: &Canary) -> Observation {
    let question = StepQuestion { max_wait: CONFIRMATION_MAX, ..question(state, canary) };
    let (observed, gap) =
        tokio::join!(ask_all(server, state, local, &question), unconfirmed(server, state, &canary.name));
    Observation { gap: gap.or(observed.gap), ..observed }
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
    }
}

async fn ask_all(server: &ServerParts, state: &State, local: &Datacenter, question: &StepQuestion) -> Observation {
    let (mut observed, others) =
        tokio::join!(observe_here(&server.all, state, local, question), server.datacenters.canary(question.clone()));
    for (name, answer) in others {
        match answer {
            Ok(more) => observed += more,
            Err(why) => observed.gap = Some(format!("the reports of {name} are missing: {why}")),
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
    let service = |reporter: &Reporter| view.own_service(&reporter.node, &reporter.id)?.value.proxy_identity().cloned();
    Observation { healthy: [(local.clone(), healthy)].into(), ..merge(&answers, service) }
}

/// `service` is that of a proxy that is still registered. Readers of a service may know its callers, but not their instances.
fn merge(answers: &[StepCounts], service: impl Fn(&Reporter) -> Option<ServiceName>) -> Observation {
    let (mut windows, mut reporters) = (Windows::default(), BTreeMap::new());
    answers.iter().for_each(|answer| windows += &answer.windows);
    for more in answers.iter().flat_map(|answer| &answer.reporters) {
        let add = |known: &mut Reporter| {
            (known.covered, known.silence) = (known.covered + more.covered, known.silence.min(more.silence))
        };
        reporters.entry((&more.node, &more.id)).and_modify(add).or_insert_with(|| more.clone());
    }
    // An Envoy sends each report to another server, and a server notices only the proxies that have called a version.
    let turns = u32::try_from(answers.len()).unwrap_or_default() + 1;
    let gap = |one: &Reporter| match (one.silence > one.interval * turns, one.covered.is_zero()) {
        (true, _) => Some(format!("the reports of a proxy of {} are missing", service(one)?)),
        (false, true) => Some(format!("a proxy of {} has not reported on the step yet", service(one)?)),
        (false, false) => None,
    };
    Observation {
        windows,
        is_counting: answers.iter().all(|answer| answer.is_counting),
        covered: reporters.values().map(|reporter| reporter.covered).max().unwrap_or_default(),
        healthy: BTreeMap::new(),
        gap: reporters.values().find_map(gap),
    }
}

/// Says who is not known to enforce the splitter and the router of a service.
pub async fn unconfirmed(server: &ServerParts, state: &State, service: &str) -> Option<String> {
    let written = |kind| state.touched_at(&Topic::ConfigEntry(kind, service.to_owned()));
    let change = Change::at(written(Kind::ServiceSplitter).max(written(Kind::ServiceRouter)));
    let elsewhere = server.datacenters.enforcement(change, Default::default(), ANSWER_MAX);
    let (here, elsewhere) = tokio::join!(server.proxies.enforcement(change, ANSWER_MAX), elsewhere);
    // A deregistered proxy gets no changes any more, and may have nothing to do with the service.
    let is_gone = |proxy: &&UnconfirmedProxy| proxy.standing == UnconfirmedReason::Deregistered;
    let of_datacenter = |(name, answer): (Datacenter, Result<VisibleEnforcement, String>)| match answer {
        Ok(all) => (all.enforced + all.open.iter().filter(is_gone).count() < all.concerned)
            .then(|| format!("all proxies in {name}")),
        Err(why) => Some(format!("{name}: {why}")),
    };
    let of_proxy = here
        .open
        .iter()
        .find(|proxy| !is_gone(proxy))
        .map(|first| format!("a proxy of {}: see `weft proxies`", first.service));
    let who = of_proxy.or_else(|| elsewhere.into_iter().find_map(of_datacenter))?;
    Some(format!("the weights of revision {} are not enforced by {who}", change.index))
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
            let observed = merge(answers, |reporter| (reporter.id != "gone").then(|| "web".into()));
            (observed.covered.as_secs(), observed.gap.is_some())
        };
        assert_eq!(merged(&[counts("a", 5, 30), counts("a", 5, 1)]), (10, false));
        assert_eq!(merged(&[counts("a", 10, 1), counts("b", 5, 30)]), (10, true));
        assert_eq!(merged(&[counts("a", 10, 1), counts("b", 0, 1)]), (10, true));
        assert_eq!(merged(&[counts("a", 10, 1), counts("gone", 0, 30)]), (10, false));
    }
}
