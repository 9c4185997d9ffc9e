//! Duties of the leader for the mesh's certificate authority.

use weft_ca::CaKey;
use weft_ca::rotation::{self, Activation, PlanInputs};
use weft_ca::seal;
use weft_model::Command;
use weft_model::ca::CaState;
use weft_model::catalog::Indexed;
use weft_state::{State, StateView};

use super::PlanContext;

/// Encrypts the CA's private keys that are in clear text or not encrypted with the first key of the keyring.
pub(super) fn seal_keys(state: &State, context: PlanContext<'_>) -> anyhow::Result<Option<Command>> {
    let Some(ca) = StateView::new(state).ca() else { return Ok(None) };
    Ok(seal::state::reseal(context.keys, &ca.value)?.map(|next| update(&ca, next)))
}

/// Replaces a generated root before it expires, or if it is not valid yet. Operators replace their own roots.
pub(super) fn replace_ageing(state: &State, context: PlanContext<'_>) -> anyhow::Result<Option<Command>> {
    let Some(ca) = own_roots(state) else { return Ok(None) };
    if !rotation::is_replacement_due(&ca.value, context.now)? {
        return Ok(None);
    }
    let open = seal::state::open(context.keys, &ca.value);
    let next = rotation::rotate(&open, Activation::Later, &PlanInputs::new(context.now), &mut CaKey::generate)?;
    Ok(Some(update(&ca, seal::state::seal(context.keys, &ca.value, next)?)))
}

pub(super) fn prune(state: &State, context: PlanContext<'_>) -> anyhow::Result<Option<Command>> {
    let Some(ca) = own_roots(state) else { return Ok(None) };
    Ok(rotation::prune(&ca.value, context.now)?.map(|next| update(&ca, next)))
}

/// The CA, unless its roots are those of a primary datacenter.
fn own_roots(state: &State) -> Option<Indexed<CaState>> {
    if state.is_secondary() {
        return None;
    }
    StateView::new(state).ca()
}

fn update(planned_on: &Indexed<CaState>, next: CaState) -> Command {
    Command::CaUpdate { expected_modify_index: planned_on.modify_index, ca: Box::new(next) }
}
