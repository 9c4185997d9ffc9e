//! One trust domain for all datacenters of a federation: the primary signs an intermediate CA for each secondary, and
//! activates a new root only after the proxies of the secondaries trust it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use weft_api::host::Change;
use weft_backoff::Backoff;
use weft_ca::cross_sign::CrossSignParams;
use weft_ca::rotation::{self, Activation, PlanInputs};
use weft_ca::{CaError, CaKey, config, intermediate, seal};
use weft_calls::Call;
use weft_clock::now;
use weft_model::ca::CaState;
use weft_model::catalog::Indexed;
use weft_model::secret::Secret;
use weft_model::{Command, Datacenter, Topic};
use weft_state::StateView;

use super::feeds::check_secondary;
use super::{Datacenters, LEADER_CHECK, RETRY_MIN};

/// Asks the primary to sign an intermediate. The question is the public key, the answer the certificate.
pub(super) const INTERMEDIATE: Call<Vec<u8>, String> = Call::new("/weft/datacenter/intermediate");

/// Asks a secondary to wait until its proxies trust a root. The question is the root's ID; the answer says
/// whether all do.
pub(super) const ROOT_ROLLOUT: Call<String, bool> = Call::new("/weft/datacenter/root-rollout");

const SIGNING_MAX: Duration = Duration::from_secs(5);

/// How often the leader checks the age of the intermediate, and the longest pause after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// How long a secondary waits for its proxies before it answers [`ROOT_ROLLOUT`]. The primary asks again.
const PROXIES_MAX: Duration = Duration::from_secs(2);

/// The time that a secondary gets to copy a new root, besides the time for its proxies.
const COPY_MAX: Duration = Duration::from_secs(2);

impl Datacenters {
    /// On the leader: keeps the CA in line with the place of this datacenter. Runs forever.
    pub(super) async fn keep_certificates(&self) {
        let (store, raft) = (&self.registry().store, &self.registry().raft);
        let mut changes = store.subscribe(BTreeSet::from([Topic::Ca, Topic::Replication]));
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let state = store.current();
            let Some(place) = state.place() else {
                changes.changed().await;
                continue;
            };
            let (view, leads) = (StateView::new(&state), raft.leads());
            let outcome = match (view.ca(), view.primary_roots()) {
                _ if !leads => Ok(()),
                (ca, Some(roots)) if place.is_secondary() => self.follow_roots(&place.primary, ca, &roots).await,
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
            drop(timeout(pause, changes.changed()).await);
        }
    }

    /// Gives the CA of this secondary the roots of the primary, and an intermediate if it needs a new one.
    async fn follow_roots(
        &self,
        primary: &Datacenter,
        ca: Option<Indexed<CaState>>,
        roots: &CaState,
    ) -> anyhow::Result<()> {
        let first = || CaState { config: self.0.parts.ca.clone(), ..CaState::default() };
        let own = ca.as_ref().map_or_else(|| Arc::new(first()), |ca| Arc::clone(&ca.value));
        let mut next = intermediate::follow(&own, roots)?;
        let mut renewed = Ok(());
        if intermediate::is_wanted(&next, roots, now()) {
            renewed = self.with_intermediate(primary, &next, roots).await.map(|signing| next = signing);
        }
        // A CA that signs is not replaced by one that cannot.
        if next != *own && next.active_root().is_some() {
            self.write_ca(ca.map_or(0, |ca| ca.modify_index), next).await?;
        }
        renewed.map_err(|error| error.context(format!("cannot get an intermediate certificate from {primary}")))
    }

    async fn with_intermediate(&self, primary: &Datacenter, own: &CaState, roots: &CaState) -> anyhow::Result<CaState> {
        let link = self.link(primary).filter(|link| link.servers.is_connected());
        let link = link.ok_or_else(|| anyhow::anyhow!("no server can be reached"))?;
        let spec = config::key_spec(&config::settings(&own.config)?)?;
        let key = tokio::task::spawn_blocking(move || CaKey::generate(spec)).await??;
        let (public_key, no_token) = (key.public_key(), Secret::default());
        let signed = link.ask(INTERMEDIATE, &public_key, &no_token, SIGNING_MAX).await;
        let next = intermediate::install(own, roots, &key, &signed.map_err(anyhow::Error::msg)?)?;
        tracing::info!(%primary, "the primary datacenter has signed a new intermediate certificate");
        Ok(seal::state::seal(&self.0.parts.ca_seal_keys, own, next)?)
    }

    /// After a promotion, the key of the active root is in another datacenter. So a new root is staged; the
    /// intermediate signs until that is active.
    async fn replace_root_of_former_primary(&self, ca: &Indexed<CaState>) -> anyhow::Result<()> {
        if let Some(next) = rotation::retire_foreign(&ca.value, now()) {
            return self.write_ca(ca.modify_index, next).await;
        }
        if ca.value.active_root().and_then(intermediate::of_root).is_none() || rotation::staged(&ca.value).is_some() {
            return Ok(());
        }
        let (present, keys) = (Arc::clone(&ca.value), self.0.parts.ca_seal_keys.clone());
        let staging = move || -> Result<CaState, CaError> {
            let next = rotation::rotate(&present, Activation::Later, &PlanInputs::new(now()), &mut CaKey::generate)?;
            Ok(seal::state::seal(&keys, &present, next)?)
        };
        self.write_ca(ca.modify_index, tokio::task::spawn_blocking(staging).await??).await
    }

    async fn write_ca(&self, expected_modify_index: u64, ca: CaState) -> anyhow::Result<()> {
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
            let (inputs, ttl) = (PlanInputs::new(now()), config::settings(&ca.config)?.intermediate_cert_ttl.0);
            let params = CrossSignParams { serial_number: inputs.cross_serial, now: inputs.now, ttl };
            intermediate::sign(&root, &ca.trust_domain.parse()?, secondary, public_key, params)
        };
        sign().map_err(|error| error.to_string())
    }

    /// Waits until the proxies of all secondaries trust a root, for a limited time. Returns the secondaries that have not
    /// confirmed it.
    pub async fn distribute_root(&self, root_id: &str) -> Vec<Datacenter> {
        let others = self.registry().others();
        let asking = others.values().filter(|other| other.is_member()).map(async |other| {
            let (link, no_token) = (self.link(&other.name)?, Secret::default());
            let confirmed = link.ask(ROOT_ROLLOUT, &root_id.to_owned(), &no_token, PROXIES_MAX + 2 * COPY_MAX).await;
            (confirmed != Ok(true)).then(|| other.name.clone())
        });
        join_all(asking).await.into_iter().flatten().collect()
    }

    /// Waits until the proxies of this secondary trust a root of the primary. Returns whether all do.
    pub(super) async fn root_rollout(&self, root_id: &str) -> bool {
        let store = &self.registry().store;
        let mut changes = store.subscribe(BTreeSet::from([Topic::Ca]));
        let copied = async {
            loop {
                let ca = StateView::new(&store.current()).ca();
                if let Some(ca) = ca.filter(|ca| ca.value.roots.iter().any(|root| root.id == root_id)) {
                    return ca.modify_index;
                }
                changes.changed().await;
            }
        };
        let Ok(index) = timeout(COPY_MAX, copied).await else { return false };
        self.0.parts.rollouts.of_change(Change::at(index), PROXIES_MAX).await.open.is_empty()
    }
}
