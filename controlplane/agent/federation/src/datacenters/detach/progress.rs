//! Drives the retirement of CA roots on either side of a detachment, and then ends the connection between the two.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use uuid::Uuid;
use weft_ca::{config, retirement};
use weft_calls::Call;
use weft_host::detach::Straggler;
use weft_host::now;
use weft_model::ca::CaState;
use weft_model::datacenter::{DetachOp, FederationOp};
use weft_model::retirement::{Retirement, Stage};
use weft_model::{Datacenter, GoDuration, Topic};
use weft_state::{State, StateView};

use super::{Datacenters, needs_operator};

/// Asks a secondary what holds up its primary's retirement of roots.
pub(in crate::datacenters) const STRAGGLERS: Call<Retiring, Vec<Straggler>> = Call::new("/weft/datacenter/stragglers");

/// Asks the former primary what its retirement of roots waits for.
pub(in crate::datacenters) const WAITS: Call<(), Vec<String>> = Call::new("/weft/datacenter/detach-waits");

/// Tells the former primary that both sides are done.
pub(in crate::datacenters) const PART: Call<(), ()> = Call::new("/weft/datacenter/part");

/// The pause between two attempts to take a step, and the longer one after [`PATIENCE`].
const PAUSE: Duration = Duration::from_millis(250);
const LONG_PAUSE: Duration = Duration::from_secs(3);

/// How long a stage may take before it counts as a problem. A forced retirement then continues.
const PATIENCE: Duration = Duration::from_secs(60);

/// The number of stragglers that an answer names.
const NAMED_MAX: usize = 10;

const SUBJECT: &str = "detachment";

/// What a primary tells its remaining secondaries while it retires its roots.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::datacenters) struct Retiring {
    retirement: Retirement,
    released_tokens: BTreeSet<Uuid>,
}

impl Datacenters {
    /// On the leader: takes each step of a detachment when it is due. Runs forever.
    pub(in crate::datacenters) async fn keep_detaching(&self) {
        let store = &self.registry().store;
        let mut changes = store.subscribe(BTreeSet::from([Topic::Ca, Topic::Datacenters]));

        loop {
            let state = store.current();
            let retirement = StateView::untracked(&state).ca().and_then(|ca| ca.value.retirement.clone());
            if retirement.is_none() && state.former_primary().is_none() {
                self.report(SUBJECT, Ok(()));
                drop(state);
                changes.changed().await;
                continue;
            }

            let leads = self.registry().raft.leads();
            if leads && let Err(error) = self.take_step(&state).await {
                tracing::debug!("a detachment cannot take its next step: {error:#}");
            }

            let is_late =
                retirement.is_none_or(|current| retirement::has_lasted(&current, PATIENCE + current.drain, now()));
            let waits = if leads && is_late { self.waits_of_both_sides().await } else { Vec::new() };
            self.report(SUBJECT, if waits.is_empty() { Ok(()) } else { Err(waits.join("; ")) });

            sleep(PAUSE).await;
            if is_late {
                drop(timeout(LONG_PAUSE, changes.changed()).await);
            }
        }
    }

    async fn take_step(&self, state: &State) -> anyhow::Result<()> {
        let Some(ca) = StateView::untracked(state).ca() else { return Ok(()) };
        if let Some(next) = retirement::advance(&ca.value, now())?
            && self.stragglers(state, &ca.value).await.is_empty()
        {
            return self.write_ca(ca.modify_index, next).await;
        }

        match state.former_primary() {
            Some(primary) if ca.value.retiring().is_none() => self.part_from(state, primary).await,
            Some(_) | None => Ok(()),
        }
    }

    /// Ends the connection to the former primary once that has retired its roots too.
    async fn part_from(&self, state: &State, primary: &Datacenter) -> anyhow::Result<()> {
        // The primary no longer answers once it has forgotten this datacenter, so the next leader could not ask it.
        if !is_finished(state) {
            if !self.ask_datacenter(primary, WAITS, &()).await.is_ok_and(|waits| waits.is_empty()) {
                return Ok(());
            }
            self.write_detachment(DetachOp::Finish).await.map_err(anyhow::Error::msg)?;
        }

        if let Err(why) = self.ask_datacenter(primary, PART, &()).await {
            anyhow::ensure!(self.ask_datacenter(primary, WAITS, &()).await.is_err(), why);
            tracing::warn!(%primary, "the former primary may still list this datacenter: `weft datacenter forget` removes it");
        }
        self.registry().propose(FederationOp::Forget(primary.clone())).await.map_err(anyhow::Error::msg)
    }

    /// The proxies and secondaries for which the current stage waits.
    async fn stragglers(&self, state: &State, ca: &CaState) -> Vec<Straggler> {
        let Some(current) = ca.retiring() else { return Vec::new() };
        // Until a new root signs, every proxy has a leaf of a retiring one.
        let mut asked = current.clone();
        if ca.signs_with_retiring_root() {
            asked.roots.clear();
        }

        let mut stragglers = self.rollouts().stragglers(&asked.roots, asked.since).await;
        let members = state.other_members();
        let asked = Retiring { retirement: asked, released_tokens: state.released_tokens() };
        let answers = join_all(members.iter().map(|name| self.ask_datacenter(name, STRAGGLERS, &asked))).await;
        for (name, answer) in members.iter().zip(answers) {
            // A silent secondary keeps renewing its leaves, so only an operator ends the wait for it.
            let silent =
                |why| vec![Straggler { reason: format!("no server answers: {why}"), is_connected: !current.is_forced }];
            let placed = |theirs: Straggler| Straggler { reason: format!("in {name}, {}", theirs.reason), ..theirs };
            stragglers.extend(answer.unwrap_or_else(silent).into_iter().map(placed));
        }

        // The leaf of a proxy that has been away for its whole lifetime has expired anyway.
        let leaf_ttl = config::settings(&ca.config).unwrap_or_default().leaf_cert_ttl.0;
        let activated = ca.roots.iter().filter_map(|root| root.rotated_out_at).max().unwrap_or(current.since);
        let counts_absent = !current.is_forced && (ca.signs_with_retiring_root() || now().since(activated) < leaf_ttl);
        let counts_connected = !current.is_forced || !retirement::has_lasted(current, PATIENCE, now());
        stragglers.retain(|straggler| if straggler.is_connected { counts_connected } else { counts_absent });
        stragglers
    }

    /// What the retirement of this datacenter's roots waits for.
    async fn waits(&self, state: &State) -> Vec<String> {
        let Some(ca) = StateView::untracked(state).ca().map(|ca| ca.value) else { return Vec::new() };
        let Some(current) = ca.retiring() else { return Vec::new() };

        let name = self.registry().name();
        let step = match current.stage {
            _ if retirement::lacks_successor(&ca) && needs_operator(&ca) => {
                "needs a new CA root from you: use `weft connect ca install`, `set-config` or `rotate` there".to_owned()
            }
            _ if ca.signs_with_retiring_root() && retirement::has_lasted(current, PATIENCE, now()) => {
                "still distributes a new CA root: `weft connect ca rotation` there lists the proxies and peers that lack it".to_owned()
            }
            _ if ca.signs_with_retiring_root() => "distributes a new CA root".to_owned(),
            Stage::Renewing | Stage::Renaming => "renews its certificates".to_owned(),
            Stage::Draining => format!("gives running calls {} to finish", GoDuration(current.drain)),
            Stage::Distrusting | Stage::Done => "removes the previous CA roots".to_owned(),
        };

        // A connected proxy is normally behind for only a moment.
        let mut stragglers = self.stragglers(state, &ca).await;
        stragglers.retain(|straggler| !straggler.is_connected || retirement::has_lasted(current, PATIENCE, now()));
        let delays = reasons(stragglers).map(|reason| format!("{name} waits, because {reason}"));
        std::iter::once(format!("{name} {step}")).chain(delays).collect()
    }

    /// What this datacenter and its former primary wait for; empty when the detachment has finished.
    pub(in crate::datacenters) async fn waits_of_both_sides(&self) -> Vec<String> {
        let state = self.registry().store.current();
        let mut waits = self.waits(&state).await;
        let Some(primary) = state.former_primary() else { return waits };

        match self.ask_datacenter(primary, WAITS, &()).await {
            Ok(theirs) => waits.extend(theirs),
            Err(_) if is_finished(&state) => {}
            Err(_) => waits.push(format!(
                "{primary} does not answer; `weft datacenter forget --force {primary}` stops waiting for it"
            )),
        }
        if waits.is_empty() {
            waits.push(format!("{} disconnects from {primary}", self.registry().name()));
        }
        waits
    }

    /// Answers [`STRAGGLERS`].
    pub(in crate::datacenters) async fn answer_stragglers(
        &self,
        caller: &Datacenter,
        Retiring { retirement: asked, released_tokens }: Retiring,
    ) -> Result<Vec<Straggler>, String> {
        let state = self.registry().store.current();
        if state.place().is_none_or(|place| place.primary != *caller) {
            return Err(format!("datacenter {caller} is not the primary"));
        }
        if !released_tokens.is_subset(&state.released_tokens()) {
            self.write_detachment(DetachOp::Remember { tokens: released_tokens }).await?;
        }

        let ca = StateView::untracked(&state).ca().map(|ca| ca.value).unwrap_or_default();
        let mut retiring = ca.roots.iter().filter(|root| asked.roots.contains(&root.id));
        if retiring.any(|root| root.active || asked.stage >= Stage::Distrusting) {
            return Ok(vec![Straggler {
                reason: "the servers still have the previous root".to_owned(),
                is_connected: true,
            }]);
        }

        // Connected proxies come first, because a forced retirement waits only for them.
        let mut stragglers = self.rollouts().stragglers(&asked.roots, asked.since).await;
        stragglers.sort_by_key(|straggler| !straggler.is_connected);
        stragglers.truncate(NAMED_MAX);
        Ok(stragglers)
    }

    /// Answers [`WAITS`].
    pub(in crate::datacenters) async fn answer_waits(&self, caller: &Datacenter) -> Result<Vec<String>, String> {
        let state = self.registry().store.current();
        if !state.has_released(caller) {
            return Err(format!("datacenter {caller} has not left this one"));
        }
        if let Some(place) = state.place().filter(|place| place.is_secondary()) {
            return Ok(vec![format!(
                "{0} has become the primary: run `weft connect ca rotate --distrust-old` in {0}, and let {1} and {caller} forget each other",
                place.primary, place.own
            )]);
        }
        Ok(self.waits(&state).await)
    }

    /// Answers [`PART`].
    pub(in crate::datacenters) async fn part(&self, caller: &Datacenter) -> Result<(), String> {
        if !self.registry().store.current().has_released(caller) {
            return Err(format!("datacenter {caller} has not left this one"));
        }
        self.write_detachment(DetachOp::Part { secondary: caller.clone(), used_token: self.configured_token() }).await
    }
}

fn is_finished(state: &State) -> bool {
    state.detachment().is_some_and(|detachment| detachment.is_finished)
}

/// The reasons of the first stragglers, and the number of the others.
pub(super) fn reasons(stragglers: Vec<Straggler>) -> impl Iterator<Item = String> {
    let unnamed = stragglers.len().saturating_sub(NAMED_MAX);
    let named = stragglers.into_iter().take(NAMED_MAX).map(|straggler| straggler.reason);
    named.chain((unnamed > 0).then(|| format!("{unnamed} more proxies are behind")))
}
