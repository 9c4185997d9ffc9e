//! Takes a secondary out of its federation.
//!
//! ```text
//! secondary: plan ─RELEASE─┬─> leaves ─> retires the federation's roots and trust domain ─┬─PART─> forgets the primary
//! primary:                 └─> ends the membership ─> retires its roots ─────WAITS────────┘        forgets the secondary
//! ```
//!
//! In between, the two are independent datacenters, so that one command can follow both.

mod progress;
mod tokens;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use weft_ca::rotation::{self, PlanInputs};
use weft_ca::{CaError, CaKey, retirement, seal};
use weft_calls::{Call, Message};
use weft_host::detach::{DetachOptions, DetachPlan};
use weft_host::pool::Queue;
use weft_host::{ClusterError, now};
use weft_model::acl::SecretHash;
use weft_model::ca::CaState;
use weft_model::datacenter::{DetachOp, Detachment, FederationOp, Leave};
use weft_model::feature::DETACHMENT;
use weft_model::secret::Secret;
use weft_model::{Datacenter, ErrorCode};
use weft_names::TrustDomain;
use weft_state::{StateView, secret_hash};

use super::Datacenters;
pub(super) use progress::{PART, STRAGGLERS, WAITS};

/// Asks a member which of these global tokens it uses, and what would delay a detachment there.
pub(super) const SURVEY: Call<BTreeSet<Uuid>, Survey> = Call::new("/weft/datacenter/detach-survey");

/// Asks the primary to end the caller's membership.
pub(super) const RELEASE: Call<Release, ()> = Call::new("/weft/datacenter/release");

const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The longest time for which a secondary can ask its primary to keep trusting it.
const DRAIN_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Survey {
    used: BTreeSet<Uuid>,
    delays: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Release {
    tokens: BTreeSet<Uuid>,
    drain: Duration,
}

impl Datacenters {
    pub(super) async fn plan_leaving(&self, options: &DetachOptions) -> Result<DetachPlan, ClusterError> {
        let registry = self.registry();
        registry.raft.read_index().await.map_err(|error| ClusterError::Unavailable(error.to_string()))?;
        let state = registry.store.current();
        let primary = state.check_detachment().map_err(|error| ClusterError::Refused(error.to_string()))?;
        if options.drain > DRAIN_MAX {
            return Err(ClusterError::Refused("Drain: expected a duration of at most 1h".to_owned()));
        }

        let global = state.global_tokens().map(|token| token.accessor).collect();
        let here = self.survey(registry.name(), &global).await;
        let mut notes = here.delays;

        // Without an answer, a datacenter may use each of the tokens.
        let mut used_elsewhere = if options.is_forced { here.used.clone() } else { BTreeSet::new() };
        let members = if options.is_forced { Vec::new() } else { state.other_members() };
        let candidates = &here.used | &tokens::managing(&state, registry.name());
        let answers = join_all(members.iter().map(|name| self.ask_datacenter(name, SURVEY, &candidates))).await;
        for (name, answer) in members.iter().zip(answers) {
            match answer {
                Ok(there) => {
                    used_elsewhere.extend(there.used);
                    notes.extend(there.delays);
                }
                Err(why) if ErrorCode::of(&why) == Some(ErrorCode::Unsupported) => {
                    return Err(ClusterError::Refused(format!("upgrade the servers of {name} first")));
                }
                Err(why) if name == primary => {
                    return Err(ClusterError::Unavailable(format!(
                        "the primary {name} does not answer: {why}. If it is lost, detach with --force"
                    )));
                }
                Err(why) => {
                    used_elsewhere.extend(&here.used);
                    notes.push(format!(
                        "the new CA root of {primary} will wait for {name}, which does not answer: {why}"
                    ));
                }
            }
        }

        if StateView::new(&state).ca().is_some_and(|ca| ca.value.config.is_vault()) {
            notes.push("the CA changes to the built-in provider: configure Vault again afterwards".to_owned());
        }
        if !registry.config.retry_join_wan.is_empty()
            || (!registry.config.primary_gateways.is_empty() && registry.config.token.is_none())
        {
            notes.push(
                "the servers share a join secret or a CA with the federation: replace it, and remove retry_join_wan and \
                 primary_gateways on both sides, or they keep accepting each other".to_owned(),
            );
        }

        let mut plan = tokens::divide(&state, registry.name(), options, &here.used, &used_elsewhere);
        plan.notes.extend(notes);
        Ok(plan)
    }

    pub(super) async fn leave(&self, options: DetachOptions) -> Result<(), ClusterError> {
        let plan = self.plan_leaving(&options).await?;
        if !plan.obstacles.is_empty() {
            return Err(ClusterError::Refused(plan.obstacles.join("\n")));
        }

        // The request may have come through the primary, whose connection must not cancel the second half.
        let datacenters = self.clone();
        let (done, leaving) = tokio::sync::oneshot::channel();
        weft_tasks::spawn(async move { drop(done.send(datacenters.release_and_leave(options, plan.taken).await)) });
        leaving.await.map_err(|error| error.to_string()).flatten().map_err(ClusterError::Unavailable)
    }

    /// The primary acts first, because it accepts the deletion of tokens only from a member.
    async fn release_and_leave(&self, options: DetachOptions, tokens: BTreeSet<Uuid>) -> Result<(), String> {
        let DetachOptions { is_forced, drain, management, .. } = options;
        let store = &self.registry().store;
        let primary = store.current().check_detachment()?.clone();
        if !is_forced {
            let release = Release { tokens: tokens.clone(), drain };
            self.ask_datacenter(&primary, RELEASE, &release)
                .await
                .map_err(|why| format!("datacenter {primary}: {why}"))?;
        }

        let present = StateView::new(&store.current()).ca().ok_or("CA is uninitialized")?;
        let ca_index = present.modify_index;
        let detachment = Detachment {
            former_domain: Some(present.value.trust_domain.clone()),
            former_primary: if is_forced { None } else { Some(primary.clone()) },
            used_token: self.configured_token(),
            is_finished: false,
        };

        let keys = self.0.parts.ca_seal_keys.clone();
        let staging = move || -> Result<CaState, CaError> {
            let domain = TrustDomain::of_cluster(&Uuid::new_v4().to_string())?;
            let open = seal::state::open(&keys, &present.value);
            let next =
                retirement::with_new_domain(&open, &domain, drain, &PlanInputs::new(now()), &mut CaKey::generate)?;
            Ok(seal::state::seal(&keys, &present.value, next)?)
        };
        let ca = weft_tasks::spawn_blocking(staging).await.map_err(|error| error.to_string())?;
        let ca = ca.map_err(|error| error.to_string())?;

        let leave = DetachOp::Leave(Box::new(Leave { ca, ca_index, tokens, management, detachment }));
        self.write_detachment(leave).await.map_err(|why| format!("{why}: run the command again"))?;
        tracing::info!(%primary, "this datacenter has left its federation");
        Ok(())
    }

    /// Answers [`SURVEY`].
    pub(super) async fn answer_survey(&self, caller: &Datacenter, tokens: BTreeSet<Uuid>) -> Result<Survey, String> {
        let registry = self.registry();
        let state = registry.store.current();
        if !registry.is_member(caller) && !state.has_released(caller) {
            return Err(format!("datacenter {caller} does not belong to a federation with this one"));
        }
        if state.level() < DETACHMENT {
            return Err(format!(
                "datacenter {} {} {}: upgrade its servers",
                registry.name(),
                ErrorCode::Unsupported,
                SURVEY.name
            ));
        }
        Ok(self.survey(caller, &tokens).await)
    }

    async fn survey(&self, leaving: &Datacenter, tokens: &BTreeSet<Uuid>) -> Survey {
        let state = self.registry().store.current();
        let name = self.registry().name();
        let mut survey = Survey::default();
        if self.registry().has_acls {
            let acl = &self.0.parts.acl;
            let configured = [acl.default_token(), acl.dns_token(), acl.agent_token(), acl.registration_token()];
            let users = tokens::Users { datacenter: name, leaving, configured: configured.each_ref().map(secret_hash) };
            survey.used = Queue::Duties.run(|| tokens::used(&state, &users, tokens, now())).await;

            let holders = self.rollouts().holders().await;
            survey
                .used
                .extend(tokens.iter().filter(|accessor| holders.contains(&weft_state::holders::holder(**accessor))));
        }

        let mut absent = self.rollouts().stragglers(&BTreeSet::new(), now()).await;
        absent.retain(|proxy| !proxy.is_connected);
        survey.delays.extend(progress::reasons(absent).map(|reason| format!("{name} will wait, because {reason}")));

        if !state.is_secondary() && StateView::new(&state).ca().is_some_and(|ca| needs_operator(&ca.value)) {
            survey.delays.push(format!("{name} trusts the detached datacenter until you give it a new CA root"));
        }
        survey
    }

    /// Answers [`RELEASE`].
    pub(super) async fn release(&self, secondary: &Datacenter, release: Release) -> Result<(), String> {
        let drain = release.drain.min(DRAIN_MAX);
        self.write_detachment(DetachOp::Release { secondary: secondary.clone(), tokens: release.tokens, drain })
            .await?;
        tracing::info!(%secondary, "a datacenter has left the federation, so the CA root is replaced");
        Ok(())
    }

    /// The hash of the join token in this server's configuration.
    pub(super) fn configured_token(&self) -> Option<SecretHash> {
        self.registry().config.token.as_ref().map(|token| secret_hash(&token.secret))
    }

    async fn write_detachment(&self, op: DetachOp) -> Result<(), String> {
        self.registry().propose(FederationOp::Detach(Box::new(op))).await
    }

    async fn ask_datacenter<Q: Message, A: Message>(
        &self,
        name: &Datacenter,
        call: Call<Q, A>,
        question: &Q,
    ) -> Result<A, String> {
        self.link(name).ok_or("it is not known")?.ask(call, question, &Secret::default(), ANSWER_MAX).await
    }
}

/// Whether only the operator can provide the next root.
fn needs_operator(ca: &CaState) -> bool {
    !rotation::replaces_itself(ca) && !ca.config.is_vault() && rotation::staged(ca).is_none()
}
