//! What a primary does after it has succeeded another one, by a promotion or from a snapshot, so that no certificate in use
//! becomes invalid.
//!
//! ```text
//! before its first copy, a secondary tells its roots and members ─> the primary adds those that it has missed
//! promoted primary: stages a root of its own ─> the former primary cross-signs it, whenever it can be reached
//! ```

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use weft_ca::rotation::{self, Activation, PlanInputs};
use weft_ca::{CaError, CaKey, config, seal, succession};
use weft_calls::Call;
use weft_host::now;
use weft_model::Datacenter;
use weft_model::ca::{CaRoot, CaState};
use weft_model::catalog::Indexed;
use weft_model::datacenter::{FederationOp, OtherDatacenter};
use weft_model::replication::Feed;
use weft_model::secret::Secret;
use weft_state::{State, StateView};

use super::Datacenters;
use super::introduction::check_description;

/// Asks a datacenter to cross-sign a root certificate of its primary. The answer is empty unless it has the key of a root.
pub(super) const CROSS_SIGN: Call<String, Vec<String>> = Call::new("/weft/datacenter/cross-sign");

const CROSS_SIGN_MAX: Duration = Duration::from_secs(3);

/// What a secondary knows of the federation when it asks a primary for the first copy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Knowledge {
    trust_domain: String,
    roots: Vec<CaRoot>,
    members: Vec<OtherDatacenter>,
}

impl Knowledge {
    /// `None` if this secondary has a copy from the present cluster of its primary, or has no CA.
    pub(super) fn of(state: &State, primary: &Datacenter) -> Option<Self> {
        let view = StateView::new(state);
        let ca = view.ca()?.value;
        let has_copy = state.cursor(&Feed::Primary(primary.clone())).source_index != 0;
        if has_copy {
            return None;
        }

        let members = view.datacenters().values().filter(|other| other.is_member()).cloned().collect();
        Some(Self { trust_domain: ca.trust_domain.clone(), roots: succession::public_roots(&ca), members })
    }
}

impl Datacenters {
    /// In a primary: stores what a secondary knows, and what the first copy would otherwise remove there.
    pub(super) async fn learn(&self, secondary: &Datacenter, theirs: Knowledge) -> anyhow::Result<()> {
        let registry = self.registry();
        let feed = Feed::Primary(secondary.clone());
        let state = registry.store.current();
        let is_awaited = state.awaited().any(|awaited| *awaited == feed);

        let ca = StateView::new(&state).ca().filter(|ca| ca.value.trust_domain == theirs.trust_domain);
        if let Some(ca) = ca.filter(|ca| is_awaited || succession::lacks_root_key(&ca.value))
            && let Some(mut updated_ca) = succession::with_later_roots(&ca.value, &theirs.roots, now())
        {
            tracing::warn!(%secondary, "a secondary has a later CA root than this primary: the root stays trusted");
            // The active root was replaced once, perhaps because its key was exposed.
            if rotation::replaces_itself(&updated_ca) && rotation::staged(&updated_ca).is_none() {
                updated_ca = self.with_staged_root(Arc::new(updated_ca.clone())).await.unwrap_or(updated_ca);
            }
            self.write_ca(ca.modify_index, updated_ca).await?;
        }

        if !is_awaited {
            return Ok(());
        }

        let is_new = |other: &OtherDatacenter| {
            other.name != *registry.name()
                && !state.has_forgotten(&other.cluster)
                && !registry.others().contains_key(&other.name)
        };
        for member in theirs.members.into_iter().filter(|other| is_new(other) && check_description(other).is_ok()) {
            tracing::warn!(%secondary, datacenter = %member.name, "a secondary knows a datacenter that the snapshot lacks");
            registry.propose(FederationOp::Add(member)).await.map_err(anyhow::Error::msg)?;
        }

        registry.propose(FederationOp::CaughtUp(feed)).await.map_err(anyhow::Error::msg)
    }

    /// After a promotion, the key of the active root is in another datacenter. So a new root is staged; the
    /// intermediate signs until that is active.
    pub(super) async fn replace_root_of_former_primary(&self, ca: &Indexed<CaState>) -> anyhow::Result<()> {
        if let Some(next) = rotation::retire_foreign(&ca.value, now()) {
            return self.write_ca(ca.modify_index, next).await;
        }
        if !succession::lacks_root_key(&ca.value) {
            return Ok(());
        }
        let staged = match rotation::staged(&ca.value) {
            Some(_) => CaState::clone(&ca.value),
            None => self.with_staged_root(Arc::clone(&ca.value)).await?,
        };
        let next = self.cross_signed(&staged).await.unwrap_or(staged);
        if next == *ca.value { Ok(()) } else { self.write_ca(ca.modify_index, next).await }
    }

    async fn with_staged_root(&self, present: Arc<CaState>) -> anyhow::Result<CaState> {
        let keys = self.0.parts.ca_seal_keys.clone();
        let staging = move || -> Result<CaState, CaError> {
            let open = seal::state::open(&keys, &present);
            let next = rotation::rotate(&open, Activation::Later, &PlanInputs::new(now()), &mut CaKey::generate)?;
            Ok(seal::state::seal(&keys, &present, next)?)
        };
        Ok(weft_tasks::spawn_blocking(staging).await??)
    }

    /// The CA after a former primary has cross-signed the staged root; `None` if none has now.
    async fn cross_signed(&self, ca: &CaState) -> Option<CaState> {
        let is_wanted = |root: &&CaRoot| root.intermediate_certs.is_empty() && !ca.config.force_without_cross_signing;
        let root = rotation::staged(ca).filter(is_wanted)?;
        let asking = self.registry().store.current().other_members().into_iter().map(async |name| {
            let answer = self.link(&name)?.ask(CROSS_SIGN, &root.root_cert, &Secret::default(), CROSS_SIGN_MAX).await;
            succession::with_cross_certs(ca, answer.ok()?).ok()
        });
        join_all(asking).await.into_iter().flatten().next()
    }

    /// Cross-signs a root of the primary, or of the secondary to which this primary is handing over.
    pub(super) fn cross_sign(&self, caller: &Datacenter, root_cert: String) -> Result<Vec<String>, String> {
        let state = self.registry().store.current();
        if state.place().is_none_or(|place| place.primary != *caller && place.successor.as_ref() != Some(caller)) {
            return Err(format!("datacenter {caller} is not the primary"));
        }

        let Some(ca) = StateView::new(&state).ca().filter(|ca| !succession::lacks_root_key(&ca.value)) else {
            return Ok(Vec::new());
        };

        let sign = || -> Result<Vec<String>, CaError> {
            let active = ca.value.active_root().ok_or(CaError::NoActiveRoot)?;
            let active = seal::state::open_root(&self.0.parts.ca_seal_keys, active)?;
            let successor = CaRoot { root_cert, ..CaRoot::default() };
            let settings = config::settings(&ca.value.config)?;
            rotation::cross_certs(
                &successor,
                &active,
                &ca.value.trust_domain.parse()?,
                &settings,
                &PlanInputs::new(now()),
            )
        };
        sign().map_err(|error| error.to_string())
    }
}
