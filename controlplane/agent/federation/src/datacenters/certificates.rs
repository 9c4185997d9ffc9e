//! One trust domain for all datacenters of a federation: the primary signs an intermediate CA for each secondary.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use weft_base::backoff::Backoff;
use weft_base::clock_jumps::ClockJumps;
use weft_ca::cross_sign::CrossSignParams;
use weft_ca::rotation::PlanInputs;
use weft_ca::{CaError, CaKey, config, intermediate, seal};
use weft_calls::Call;
use weft_host::{Change, now};
use weft_model::ca::CaState;
use weft_model::datacenter::FederationOp;
use weft_model::replication::Feed;
use weft_model::secret::Secret;
use weft_model::{Command, Datacenter, Topic};
use weft_state::{State, StateView};

use super::feeds::check_secondary;
use super::{Datacenters, LEADER_CHECK, RETRY_MIN};

/// Asks the primary to sign an intermediate. The question is the public key, the answer the certificate.
pub(super) const INTERMEDIATE: Call<Vec<u8>, String> = Call::new("/weft/datacenter/intermediate");

const SIGNING_MAX: Duration = Duration::from_secs(5);

/// How often the leader checks the age of the intermediate, and the longest pause after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// How long a secondary waits for its proxies before it signs below a root that was activated without it.
const LATE_ROOT_MAX: Duration = Duration::from_secs(30);

impl Datacenters {
    /// On the leader: keeps the CA consistent with this datacenter's role as a primary or secondary. Runs forever.
    pub(super) async fn keep_certificates(&self) {
        let store = &self.registry().store;
        let raft = &self.registry().raft;
        let mut changes = store.subscribe(BTreeSet::from([Topic::Ca, Topic::Replication, Topic::Datacenters]));
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut clock = ClockJumps::subscribe();

        loop {
            let state = store.current();
            let Some(place) = state.place() else {
                changes.changed().await;
                continue;
            };

            let view = StateView::new(&state);
            let leads = raft.leads();
            let outcome = match (view.ca(), view.primary_roots()) {
                _ if !leads => Ok(()),
                (_, Some(roots)) if place.is_secondary() => self.follow_roots(&state, &place.primary, &roots).await,
                (Some(ca), _) if !place.is_secondary() => self.replace_root_of_former_primary(&ca).await,
                _ => Ok(()),
            };

            let pause = match (&outcome, leads) {
                (Err(_), _) => backoff.pause(),
                (Ok(()), true) => {
                    backoff.reset();
                    CHECK_INTERVAL
                }
                (Ok(()), false) => LEADER_CHECK,
            };
            self.report("certificate authority", outcome.map_err(|error| format!("{error:#}")));

            tokio::select! {
            () = clock.sleep(pause) => {}
            _ = changes.changed() => {}
            }
        }
    }

    /// Gives the CA of this secondary the roots of the primary, and an intermediate if it needs a new one.
    async fn follow_roots(&self, state: &State, primary: &Datacenter, roots: &CaState) -> anyhow::Result<()> {
        let ca = StateView::new(state).ca();
        let feed = Feed::Primary(primary.clone());
        let index = ca.as_ref().map_or(0, |ca| ca.modify_index);
        let is_awaited = state.awaited().any(|awaited| *awaited == feed);
        let first = || CaState { config: self.0.parts.ca.clone(), ..CaState::default() };
        let current = ca.as_ref().map_or_else(|| Arc::new(first()), |ca| Arc::clone(&ca.value));

        let mut next = intermediate::follow(&current, roots)?;
        // Apply keeps these anyway.
        let lasting = current.revoked.iter().filter(|(_, revocation)| revocation.until > weft_host::now());
        next.revoked.extend(lasting.map(|(key, revocation)| (key.clone(), revocation.clone())));
        if state.level() < weft_model::feature::REVOCABLE_LEAVES {
            next.revoked.clear();
        }

        let is_late = roots.active_root().is_some_and(|active| current.roots.iter().all(|root| root.id != active.id));
        if is_late && current.trust_domain == roots.trust_domain && !is_awaited {
            // The proxies here must trust the root before they meet its leaves. The write begins the next round.
            self.write_ca(index, next).await?;
            let written = Change::at(self.registry().store.current().touched_at(&Topic::Ca));
            self.0.parts.rollouts.of_change(written, LATE_ROOT_MAX).await;
            return Ok(());
        }

        let mut renewed = Ok(());
        if intermediate::is_wanted(&next, roots, now()) {
            renewed = self.with_intermediate(primary, &next, roots).await.map(|signing| next = signing);
        }

        // A CA that signs is not replaced by one that cannot.
        if next != *current && next.active_root().is_some() {
            self.write_ca(index, next).await?;
        }
        if is_awaited && state.cursor(&feed).source_index > 0 {
            self.registry().store.propose(FederationOp::CaughtUp(feed).into()).await?;
        }

        renewed.map_err(|error| error.context(format!("cannot get an intermediate certificate from {primary}")))
    }

    /// Generates a key and has the primary sign it. Returns the sealed CA state with the new intermediate.
    async fn with_intermediate(&self, primary: &Datacenter, own: &CaState, roots: &CaState) -> anyhow::Result<CaState> {
        let link = self.link(primary).filter(|link| link.servers.is_connected());
        let link = link.ok_or_else(|| anyhow::anyhow!("no server can be reached"))?;

        let spec = config::key_spec(&config::settings(&own.config)?)?;
        let key = weft_tasks::spawn_blocking(move || CaKey::generate(spec)).await??;
        let public_key = key.public_key();

        let no_token = Secret::default();
        let signed = link.ask(INTERMEDIATE, &public_key, &no_token, SIGNING_MAX).await;
        let next = intermediate::install(own, roots, &key, &signed.map_err(anyhow::Error::msg)?)?;

        let is_still_early = intermediate::is_early(own, now()) && intermediate::is_early(&next, now());
        anyhow::ensure!(!is_still_early, "its certificates are not valid yet: compare the clocks of both datacenters");

        tracing::info!(%primary, "the primary datacenter has signed a new intermediate certificate");
        Ok(seal::state::seal(&self.0.parts.ca_seal_keys, own, next)?)
    }

    pub(super) async fn write_ca(&self, expected_modify_index: u64, ca: CaState) -> anyhow::Result<()> {
        self.registry().store.propose(Command::CaUpdate { expected_modify_index, ca: Box::new(ca) }).await?;
        Ok(())
    }

    /// Signs the intermediate of a secondary.
    pub(super) async fn sign_intermediate(&self, secondary: &Datacenter, public_key: &[u8]) -> Result<String, String> {
        let registry = self.registry();
        registry.raft.read_index().await.map_err(|error| error.to_string())?;
        let state = registry.store.current();
        check_secondary(&state, secondary)?;

        let sign = || -> Result<String, CaError> {
            let ca = StateView::new(&state).ca().ok_or(CaError::NoActiveRoot)?.value;
            let root =
                seal::state::open_root(&self.0.parts.ca_seal_keys, ca.active_root().ok_or(CaError::NoActiveRoot)?)?;

            let inputs = PlanInputs::new(now());
            let ttl = config::settings(&ca.config)?.intermediate_cert_ttl.0;
            let params = CrossSignParams { serial_number: inputs.cross_serial, now: inputs.now, ttl };
            intermediate::sign(&root, &ca.trust_domain.parse()?, secondary, public_key, params)
        };
        sign().map_err(|error| error.to_string())
    }
}
