//! Asks the other datacenters of a federation whether their proxies enforce a change, and repeats cuts of connections there.
//!
//! ```text
//! change here ─> its topics, index of the primary ─> there: wait for the copy ─> change there ─> ledgers of its servers
//! ```
//!
//! Each datacenter has its own log indexes, so a question names topics. Cuts are not copied: each datacenter commits its
//! own, under a request ID by which a later question finds it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use uuid::Uuid;
use weft_calls::Call;
use weft_host::access::AccessControl as _;
use weft_host::{Change, DatacenterError, Enforcement, VisibleEnforcement};
use weft_model::acl::{AccessLevel, GlobalResource, Permission};
use weft_model::ca::CaRoot;
use weft_model::replication::Feed;
use weft_model::secret::Secret;
use weft_model::{Author, Command, Datacenter, ServiceName, Topic};
use weft_state::history::Subject;
use weft_state::{State, StateView};

use super::Datacenters;

/// Asks a datacenter which of its proxies enforce a change, and to repeat a cut of connections.
pub(super) const ROLLOUT: Call<Question, VisibleEnforcement> = Call::new("/weft/datacenter/change");
pub(super) const CUT: Call<CutRequest, ()> = Call::new("/weft/datacenter/cut");

/// The longest wait that one question allows, and the shortest time between two questions.
const ROUND_MAX: Duration = Duration::from_secs(5);
const ROUND_MIN: Duration = Duration::from_millis(200);

/// The time that a server gets to apply or copy a change, even if the question allows no wait.
const COPY_MIN: Duration = Duration::from_secs(1);

/// The time for a question and its answer, besides the wait that it allows.
const TRANSIT: Duration = Duration::from_secs(2);

/// How long a cut is sent again to a datacenter that has not confirmed it, and the pause between two attempts.
const CUT_RETRY_MAX: Duration = Duration::from_secs(600);
const CUT_PAUSE: Duration = Duration::from_secs(1);

/// The largest number of cuts that a server sends again at the same time.
pub(super) const CUT_RETRIES_MAX: usize = 256;

const OPERATOR: Permission = Permission::Global(GlobalResource::Operator, AccessLevel::Read);

/// Asks which proxies enforce the last changes of some topics.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Question {
    primary: Datacenter,
    /// A secondary has the change when its copy has reached this index of the primary.
    primary_index: u64,
    topics: BTreeSet<Topic>,
    /// The request ID of the cut that the change is.
    cut: Option<Uuid>,
    timeout_ms: u64,
    /// The primary asks for a canary, and so only about the proxies that may call this service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    callers_of: Option<ServiceName>,
}

/// Asks for a cut of connections after a change.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CutRequest {
    rules: Question,
    id: Uuid,
    services: Vec<ServiceName>,
}

impl Datacenters {
    /// Waits until the proxies of all other members enforce or have refused a change, for at most `max_wait`.
    pub(super) async fn ask_members(
        &self,
        change: Change,
        callers_of: Option<ServiceName>,
        token: &Secret,
        max_wait: Duration,
    ) -> BTreeMap<Datacenter, Result<VisibleEnforcement, DatacenterError>> {
        let members = self.registry().store.current().other_members();
        let deadline = Instant::now() + max_wait;
        if members.is_empty() {
            return BTreeMap::new();
        }
        let question = match self.question(change, max_wait).await {
            Ok(Some(question)) => Question { callers_of, ..question },
            Ok(None) => return BTreeMap::new(),
            Err(why) => return members.into_iter().map(|name| (name, Err(why.clone()))).collect(),
        };
        let answers =
            join_all(members.iter().map(|name| self.ask_member(name, question.clone(), token, deadline))).await;
        members.into_iter().zip(answers).collect()
    }

    /// `None`: the change is one of this datacenter alone.
    async fn question(&self, change: Change, max_wait: Duration) -> Result<Option<Question>, DatacenterError> {
        let applied = timeout(max_wait.max(COPY_MIN), self.registry().raft.wait_applied(change.index)).await;
        applied.map_err(|_| DatacenterError::ChangeNotApplied)?;
        let state = self.registry().store.current();
        let Some(place) = state.place() else { return Ok(None) };
        let mut topics = named(&state, change);
        let mut primary_index = state.primary_index();
        if place.is_secondary() {
            primary_index = state.cursor(&Feed::Primary(place.primary.clone())).source_index;
            // No other datacenter copies the CA of a secondary.
            if topics.remove(&Topic::Ca) && topics.is_empty() {
                return Ok(None);
            }
        }
        let cut = is_cut(&state, change).then(|| self.cut_id(change.index));
        Ok(Some(Question {
            primary: place.primary.clone(),
            primary_index,
            topics,
            cut,
            timeout_ms: 0,
            callers_of: None,
        }))
    }

    async fn ask_member(
        &self,
        name: &Datacenter,
        mut question: Question,
        token: &Secret,
        deadline: Instant,
    ) -> Result<VisibleEnforcement, DatacenterError> {
        loop {
            let begun = Instant::now();
            let round = deadline.saturating_duration_since(begun).min(ROUND_MAX);
            question.timeout_ms = u64::try_from(round.as_millis()).unwrap_or_default();
            let link = self.link(name).ok_or(DatacenterError::Unknown)?;
            let answer = link.ask(ROLLOUT, &question, token, round + TRANSIT).await.map_err(DatacenterError::Request);
            if answer.as_ref().is_ok_and(|answer| answer.is_decided) || Instant::now() + ROUND_MIN >= deadline {
                return answer;
            }
            tokio::select! {
                () = sleep_until(begun + ROUND_MIN) => {}
                () = self.registry().store.waits_ended() => return answer,
            }
        }
    }

    /// Answers [`ROLLOUT`]. The token decides which proxies the answer names.
    pub(super) async fn answer_rollout(
        &self,
        caller: &Datacenter,
        question: &Question,
        token: &Secret,
    ) -> Result<VisibleEnforcement, String> {
        let deadline = Instant::now() + question.max_wait();
        let state = self.state_with_change(caller, question).await?;
        if question.cut.is_some_and(|id| !state.has_applied(id)) {
            return Err("it has not confirmed the cut".to_owned());
        }

        let changed_at =
            |topic: &Topic| if *topic == Topic::Ca { state.trust_changed_at() } else { state.touched_at(topic) };
        let indexes = || question.topics.iter().map(changed_at).filter(|index| *index > 0);
        let change = indexes().max().zip(indexes().min()).map(|(index, since)| Change { index, since });
        let enforcement = match change {
            Some(change) => {
                self.0.parts.rollouts.of_policy(change, deadline.saturating_duration_since(Instant::now())).await
            }
            None => Enforcement::default(),
        };

        if let Some(service) = &question.callers_of
            && *caller == question.primary
        {
            let view = StateView::untracked(&state);
            let mesh = &self.0.parts.mesh;
            return Ok(weft_host::canary::of_callers(enforcement, &view, mesh, service).visible(|_| true));
        }

        let acl = &self.0.parts.acl;
        let bearer = acl.enabled().then(|| acl.bearer(token, &self.registry().store.current()));
        Ok(enforcement.visible(|need| match &bearer {
            None => true,
            Some(Ok(bearer)) => bearer.authorizer.allows(&OPERATOR) || bearer.authorizer.allows(need),
            Some(Err(_)) => false,
        }))
    }

    /// Waits until the state of this server has the change of a question.
    async fn state_with_change(&self, caller: &Datacenter, question: &Question) -> Result<Arc<State>, String> {
        let registry = self.registry();
        let primary = &question.primary;
        let state = registry.store.current();
        if !state.other_members().contains(caller) || state.place().is_none_or(|place| place.primary != *primary) {
            return Err(format!("it does not know {caller} as a datacenter with the primary {primary}"));
        }
        // Another server may have committed the change or the cut.
        if !state.is_secondary() || question.cut.is_some() {
            registry.raft.read_index().await.map_err(|error| error.to_string())?;
        }
        if state.is_secondary() {
            let within = question.max_wait().max(COPY_MIN);
            let copied = async {
                self.is_copied(primary, question.primary_index, within).await
                    && (!question.topics.contains(&Topic::Ca) || self.follows_roots().await)
            };
            if timeout(within, copied).await != Ok(true) {
                return Err(format!("it has not copied the change from {primary} yet"));
            }
        }
        Ok(registry.store.current())
    }

    /// Waits until the leader has added the copied roots to the CA of this secondary. `false` without a copy.
    async fn follows_roots(&self) -> bool {
        let store = &self.registry().store;
        let mut changes = store.subscribe(BTreeSet::from([Topic::Ca, Topic::Replication]));
        loop {
            let state = store.current();
            let Some((own, copied)) = StateView::new(&state).ca().zip(StateView::new(&state).primary_roots()) else {
                return false;
            };
            let is_known = |root: &CaRoot| own.value.roots.iter().any(|known| known.id == root.id);
            if copied.roots.iter().all(is_known) && copied.revoked.keys().all(|key| own.value.revoked.contains_key(key))
            {
                return true;
            }
            changes.changed().await;
        }
    }

    /// Sends a cut to all other members, and returns those that have not confirmed it. These get it again for a while.
    pub(super) async fn cut_members(&self, rules: Change, index: u64, services: Vec<ServiceName>) -> Vec<Datacenter> {
        let members = self.registry().store.current().other_members();
        let Ok(Some(rules)) = self.question(rules, Duration::ZERO).await else { return members };
        let request = Arc::new(CutRequest { rules, id: self.cut_id(index), services });
        let confirmed = join_all(members.iter().map(|name| self.send_cut(name, &request))).await;
        let open = members.into_iter().zip(confirmed).filter(|(_, is_confirmed)| !is_confirmed);
        let open: Vec<_> = open.map(|(name, _)| name).collect();
        for name in &open {
            self.keep_sending_cut(name.clone(), Arc::clone(&request));
        }
        open
    }

    async fn send_cut(&self, name: &Datacenter, request: &CutRequest) -> bool {
        let Some(link) = self.link(name) else { return false };
        let no_token = Secret::default();
        link.ask(CUT, request, &no_token, COPY_MIN + TRANSIT).await.is_ok()
    }

    /// The task ends with the confirmation, after [`CUT_RETRY_MAX`], or when the server stops.
    fn keep_sending_cut(&self, name: Datacenter, request: Arc<CutRequest>) {
        let Ok(permit) = Arc::clone(&self.0.cut_retries).try_acquire_owned() else { return };
        let datacenters = self.clone();
        weft_tasks::spawn(async move {
            let sending = async {
                while !datacenters.send_cut(&name, &request).await {
                    sleep(CUT_PAUSE).await;
                }
            };
            tokio::select! {
                () = sending => {}
                () = sleep(CUT_RETRY_MAX) => tracing::warn!(datacenter = %name, "a datacenter has not confirmed a cut"),
                () = datacenters.registry().store.waits_ended() => {}
            }
            drop(permit);
        });
    }

    /// Answers [`CUT`]. The cut follows the copy of the rules, so that a caller who connects again meets them.
    pub(super) async fn answer_cut(&self, caller: &Datacenter, request: CutRequest) -> Result<(), String> {
        let CutRequest { rules, id, services } = request;
        self.state_with_change(caller, &Question { cut: None, ..rules }).await?;
        let author = Author { accessor: String::new(), name: format!("datacenter {caller}") };
        let command = Command::Once { id, command: Box::new(Command::ConnectionsCut(services)) };
        let proposed = self.registry().store.propose_as(author, String::new(), command).await;
        proposed.map(drop).map_err(|error| error.to_string())
    }

    /// The request ID with which other datacenters repeat the cut at a log index of this cluster. After a recovery,
    /// an index may be used again.
    fn cut_id(&self, index: u64) -> Uuid {
        let status = self.registry().formation.status();
        let cluster = status.cluster.unwrap_or_default();
        let digest = Sha256::digest(format!("cut {index} of {cluster}{}", status.incarnation));
        Uuid::from_bytes(std::array::from_fn(|at| digest[at]))
    }
}

impl Question {
    fn max_wait(&self) -> Duration {
        Duration::from_millis(self.timeout_ms).min(ROUND_MAX)
    }
}

/// The topics of the single objects that a change may name, by which another datacenter finds its copy of the change.
fn named(state: &State, change: Change) -> BTreeSet<Topic> {
    if let Some(revision) = change.revision(state) {
        return revision.subjects().map(Subject::topic).collect();
    }
    let is_cut = is_cut(state, change);
    let is_named =
        |topic: &&Topic| matches!(topic, Topic::ConfigEntry(..)) || (is_cut && matches!(topic, Topic::Cut(_)));
    let policy = Some(Topic::DefaultPolicy).filter(|topic| state.touched_at(topic) >= change.since);
    // The topic of the CA also stands for the revocations, whose topics older servers do not know.
    let trust = (state.trust_changed_at() >= change.index).then_some(Topic::Ca);
    state.touched_since(change.since).filter(is_named).cloned().chain(policy).chain(trust).collect()
}

/// Whether a change may be a cut of connections. The state has only the last cut of each service, so a log entry counts too
/// if a cut has followed it and nothing else is known about it.
fn is_cut(state: &State, change: Change) -> bool {
    let (cuts, others): (Vec<_>, Vec<_>) =
        state.touched_since(change.index).partition(|topic| matches!(topic, Topic::Cut(_)));
    let is_at_change = |topic: &&Topic| state.touched_at(topic) == change.index;
    let is_in_history = state.history_floor().is_some_and(|floor| floor.index < change.index);
    state.revision(change.index).is_none()
        && state.touched_at(&weft_state::revoked::OWN_REVOCATIONS) != change.index
        && !others.iter().any(is_at_change)
        && (cuts.iter().any(is_at_change) || (is_in_history && !cuts.is_empty()))
}
