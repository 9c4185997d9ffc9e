//! `/v1/weft/troubleshoot`: collects what the [diagnosis](weft_policy::diagnosis) of a call needs.
//!
//! Proxies report every few seconds. Unless the configuration shows the cause, the answer waits for their next reports, so
//! that it includes the calls up to the request.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};
use weft_host::pool::Queue;
use weft_host::{OUTCOMES, PLAIN_CALLERS, REFUSALS};
use weft_mesh::{Mesh, ProxyId};
use weft_model::GoDuration;
use weft_model::acl::AccessLevel;
use weft_model::catalog::Indexed;
use weft_model::config_entry::ConfigEntry;
use weft_model::discovery_chain::Target;
use weft_policy::diagnosis::report::{Diagnosis, Step, Verdict};
use weft_policy::diagnosis::{self, ACKNOWLEDGE_MAX, Case, Observations, PLAIN_MAX};
use weft_policy::explain::Explanation;
use weft_policy::observed::proxies::{ProxyRow, SyncState};
use weft_policy::observed::{OutcomesQuery, ProxyOutcomes, RefusalQuery, Refusals};
use weft_state::{State, StateView};

use super::bypasses::Coverage;
use super::explain::{self, Asked};
use super::{proxies, question};
use crate::answer::{Answer, Outcome};
use crate::call::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::wire::config_entry::Entry;
use crate::{access, members};

/// The default of `wait`, which covers two reports, and its limit. An interval that the servers choose adds to the default.
const WAIT_USUAL: Duration = Duration::from_secs(12);
const WAIT_MAX: Duration = Duration::from_secs(120);

/// How long the other servers may take to answer, and the pause between two questions to them.
const ANSWER_MAX: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(200);

const REFUSALS_WINDOW: Duration = Duration::from_secs(300);

/// The parameters of a request.
struct Inquiry {
    call: Call,
    asked: Asked,
    proxy: Option<ProxyId>,
    end: Option<Target>,
    begun: Instant,
}

/// The way of the call in one state. The mesh is not the shared one, because the state may be a former one by now.
struct Way {
    state: Arc<State>,
    mesh: Mesh,
    explanation: Explanation,
    hides_routes: bool,
}

pub(crate) async fn troubleshoot(call: Call) -> Outcome {
    let wait = wait(&call)?;
    let index = call.host.store.current().index();
    let (inquiry, detour) = Inquiry::read(call)?;
    let mut reports = 0;
    let mut has_refusals = false;
    let deadline = inquiry.begun + wait;
    loop {
        let way = inquiry.way().await?;
        let (seen, query) = inquiry.observe(&way).await?;
        let (mut found, needs_calls) =
            Queue::Overviews.run(|| inquiry.with_case(&way, &seen, diagnosis::diagnose)).await?;
        let is_lagging = |row: &ProxyRow| {
            !row.state.is(SyncState::Refused)
                && (row.state.is(SyncState::Waiting) || !row.in_force)
                && is_among(row, &query)
        };
        let is_settling = seen.waited <= ACKNOWLEDGE_MAX + POLL && seen.proxies.iter().any(is_lagging);
        let is_open =
            reports == 0 || (reports == 1 && found.verdict != Verdict::Works && diagnosis::may_change(&seen, index));
        let is_explained = found.verdict == Verdict::Works || found.steps.iter().any(|step| step.code == "intention");
        let due = diagnosis::refusals_due(&seen).filter(|_| !has_refusals && !is_explained);
        if Instant::now() >= deadline || !(is_settling || (needs_calls && (is_open || due.is_some()))) {
            found.steps.splice(..0, detour);
            let coverage = inquiry.coverage(&way)?;
            coverage.note(&inquiry.call).await;
            return Ok(Answer::json(found));
        }
        drop((way, seen));
        if is_settling {
            sleep(POLL).await;
        } else if let Some(due) = due.filter(|_| !is_open) {
            sleep_until(deadline.min(Instant::now() + due)).await;
            has_refusals = true;
        } else {
            inquiry.next_reports(&query, deadline).await?;
            reports += 1;
        }
    }
}

fn wait(call: &Call) -> Result<Duration, ApiError> {
    let Some(text) = call.query.get("wait") else {
        let chosen = weft_mesh::report_interval::chosen(&StateView::untracked(&call.host.store.current()));
        return Ok(WAIT_USUAL + Duration::from_millis(chosen.unwrap_or(0)));
    };
    let wait = GoDuration::parse(text).ok().map(|wait| wait.0).filter(|wait| *wait <= WAIT_MAX);
    wait.ok_or_else(|| ApiError::bad_request(format!("wait {text:?} is invalid: expected a duration of at most 2m")))
}

fn is_among(row: &ProxyRow, query: &OutcomesQuery) -> bool {
    query.proxies.iter().any(|(node, id)| *id == row.id && *node == row.node)
}

impl Inquiry {
    /// Also returns a step if the caller reaches the service under another name.
    fn read(call: Call) -> Result<(Self, Option<Step>), ApiError> {
        let state = call.host.store.current();
        let view = StateView::new(&state);
        let mut asked = Asked::read(&call, &view)?;
        authorize(&call, &state, &asked)?;
        let proxy = call.query.get("proxy").map(|text| {
            let found = text.split_once('/').map(|(node, id)| ProxyId { node: node.into(), id: id.into() });
            let is_own = |it: &ProxyId| {
                view.own_service(&it.node, &it.id).is_some_and(|own| own.value.proxy_identity() == Some(&asked.from))
            };
            found
                .filter(is_own)
                .filter(|_| call.require(&state, &access::service(&asked.from, AccessLevel::Read)).is_ok())
                .ok_or_else(|| {
                    ApiError::bad_request(format!(
                        "proxy {text:?} is invalid: expected node/id of a proxy of the caller"
                    ))
                })
        });
        let end = call.query.get("subset").map(|subset| Target {
            service: asked.to.clone(),
            subset: subset.to_owned(),
            port: call.query.text("port").to_owned(),
            datacenter: call.host.mesh.scope().datacenter.clone(),
            ..Target::default()
        });
        let proxy = proxy.transpose()?;
        let filter = call.acl_filter(&state)?;
        let other = diagnosis::called_name(&call.host.mesh, &view, &asked.from, &asked.to).filter(|name| {
            let needs = [question::intentions(name), access::service(name, AccessLevel::Read)];
            let needs = [&needs[..], &[access::service(&asked.from, AccessLevel::Read)]].concat();
            end.is_none() && proxy.is_none() && asked.peer.is_empty() && needs.iter().all(|need| filter.allows(need))
        });
        let detour = other.map(|name| {
            let step = Step::note(format!("{} reaches {} through its upstream {name}", asked.from, asked.to));
            (asked.to, asked.place) = (name, None);
            step
        });
        drop(filter);
        Ok((Self { call, asked, proxy, end, begun: Instant::now() }, detour))
    }

    async fn way(&self) -> Result<Way, ApiError> {
        let Self { call, asked, .. } = self;
        let state = call.host.store.current();
        let mesh = Mesh::new(call.host.mesh.scope().clone());
        authorize(call, &state, asked)?;
        let (explanation, hides_routes) = match self.end {
            Some(_) => (weft_policy::explain::answer(&mesh, &StateView::new(&state), asked.question(call)), false),
            None => explain::followed(call, &mesh, &state, asked).await?,
        };
        Ok(Way { state, mesh, explanation, hides_routes })
    }

    fn coverage(&self, way: &Way) -> Result<Coverage, ApiError> {
        let filter = self.call.acl_filter(&way.state)?;
        let view = StateView::untracked(&way.state);
        Ok(Coverage::of(&self.call, &view, &filter, self.asked.question(&self.call), &way.explanation))
    }

    fn with_case<T>(&self, way: &Way, seen: &Observations, read: impl FnOnce(&Case<'_>) -> T) -> Result<T, ApiError> {
        let filter = self.call.acl_filter(&way.state)?;
        Ok(read(&Case {
            shown,
            mesh: &way.mesh,
            view: &StateView::untracked(&way.state),
            question: self.asked.question(&self.call),
            explanation: &way.explanation,
            proxy: self.proxy.as_ref(),
            end: self.end.as_ref(),
            seen,
            allows: &|need| filter.allows(need),
            hides_routes: way.hides_routes,
        }))
    }

    /// Asks the servers and the other datacenters. Also returns the question about the connected proxies on the way.
    async fn observe(&self, way: &Way) -> Result<(Observations, OutcomesQuery), ApiError> {
        let Self { call, asked, .. } = self;
        let all = &self.call.host.server()?.all;
        let (callers, sidecars, remote) = self.with_case(way, &Observations::default(), |case| {
            let sidecars =
                case.targets().into_iter().flat_map(|target| case.sidecars(target)).map(|one| diagnosis::id(&one));
            let remote = case.targets().into_iter().filter(|to| to.peer.is_empty() && !case.is_local(to)).cloned();
            (
                BTreeSet::from_iter(case.callers().iter().map(diagnosis::id)),
                BTreeSet::from_iter(sidecars),
                Vec::from_iter(remote),
            )
        })?;
        let answers = join_all(remote.iter().map(|target| self.ask_datacenter(way, target))).await;
        let targets = way.explanation.legs().flat_map(|leg| &leg.targets).map(|(target, _)| &target.service);
        let services = Some(targets.chain([&asked.from, &asked.to]).cloned().collect());
        let on_the_way = weft_host::StreamsQuery { services, ..Default::default() };
        let streams = proxies::all(call, Arc::clone(&way.state), on_the_way).await?;
        let mut connected = Vec::new();
        let mut resources = None;
        for row in streams.proxies.iter().filter(|row| !row.state.is(SyncState::Away)) {
            let id = ProxyId { node: row.node.clone(), id: row.id.clone() };
            if resources.is_none() && callers.contains(&id) && row.state.is(SyncState::InStep) && row.in_force {
                resources = Some(proxies::resources_of(call, &id, false).await);
            }
            connected.extend((callers.contains(&id) || sidecars.contains(&id)).then_some((id.node, id.id)));
        }
        let names = way.explanation.legs().flat_map(|leg| &leg.targets).map(|(target, _)| target.service.local());
        let clusters = BTreeSet::from_iter(names.chain(["local_app"])).into_iter().map(str::to_owned).collect();
        let query = OutcomesQuery { proxies: connected, clusters };
        let refused =
            RefusalQuery { window: REFUSALS_WINDOW, from: Some(asked.from.clone()), ..RefusalQuery::default() };
        let plain = RefusalQuery { window: PLAIN_MAX, to: Some(asked.to.clone()), ..RefusalQuery::default() };
        let (outcomes, refusals, strangers, plain_callers) = futures::join!(
            all.ask(OUTCOMES, &query, ANSWER_MAX),
            all.ask(REFUSALS, &refused, ANSWER_MAX),
            all.ask(REFUSALS, &plain, ANSWER_MAX),
            all.ask(PLAIN_CALLERS, &plain, ANSWER_MAX)
        );
        let strangers = Refusals::merge(strangers.split().0).recent.into_iter();
        let (outcomes, servers) = outcomes.split();
        let mut refusals = Refusals::merge(refusals.split().0).recent;
        refusals.retain(|one| one.pair.peer.as_deref().unwrap_or_default() == asked.peer);
        let seen = Observations {
            now: weft_host::now(),
            waited: self.begun.elapsed(),
            proxies: streams.proxies,
            resources: resources
                .and_then(|held| weft_codec::json::from_value(&weft_codec::json::value(&held.ok()?)).ok()),
            outcomes: ProxyOutcomes::merge(outcomes.concat()),
            refusals,
            refused_strangers: strangers.filter(|one| one.pair.from.is_none()).collect(),
            plain_callers: plain_callers.split().0.into_iter().flat_map(|answer| answer.callers).collect(),
            remote: remote.into_iter().zip(answers).collect(),
            unreported: servers.unreported.into_iter().chain(streams.servers.unreported).collect(),
        };
        Ok((seen, query))
    }

    async fn ask_datacenter(&self, way: &Way, target: &Target) -> Result<Diagnosis, String> {
        let query = Query::default().with("from", &self.asked.from).with("to", &target.service).with("wait", "0s");
        let mut query = query.with("subset", &target.subset).with("port", &target.port);
        // With a request, the refusals of other requests do not count.
        if way.explanation.legs().any(|leg| leg.call.request.is_some()) {
            query = query.with("path", "/");
        }
        members::ask(&self.call, &target.datacenter, &format!("/v1/weft/troubleshoot?{}", query.encode())).await
    }

    /// Waits until each proxy has sent another report.
    async fn next_reports(&self, query: &OutcomesQuery, deadline: Instant) -> Result<(), ApiError> {
        let begun = Instant::now();
        let mut query = OutcomesQuery { clusters: Vec::new(), ..query.clone() };
        while !query.proxies.is_empty() && Instant::now() < deadline {
            sleep(POLL).await;
            let waited = begun.elapsed();
            let (answers, _) = self.call.host.server()?.all.ask(OUTCOMES, &query, ANSWER_MAX).await.split();
            let fresh: BTreeSet<_> =
                answers.into_iter().flatten().filter(|it| it.age < waited).map(|it| (it.node, it.id)).collect();
            query.proxies.retain(|proxy| !fresh.contains(proxy));
        }
        Ok(())
    }
}

fn authorize(call: &Call, state: &State, asked: &Asked) -> Result<(), ApiError> {
    let of_called = [question::intentions(&asked.to), access::service(&asked.to, AccessLevel::Read)];
    let of_caller = asked.peer.is_empty().then(|| access::service(&asked.from, AccessLevel::Read));
    let missing = of_called.iter().try_for_each(|need| call.require(state, need));
    let both = [missing, of_caller.map_or(Ok(()), |need| call.require(state, &need))];
    // Between two teams, each gets the steps of its own side.
    let is_between_teams = asked.peer.is_empty() && asked.from.namespace() != asked.to.namespace();
    if is_between_teams && both.iter().any(Result::is_ok) { Ok(()) } else { both.into_iter().collect() }
}

fn shown(stored: Indexed<ConfigEntry>) -> Value {
    weft_codec::json::value(&Entry { stored, status: None, reveals_key: false })
}
