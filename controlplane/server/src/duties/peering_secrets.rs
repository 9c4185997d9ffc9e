//! A duty of the leader: encrypts the stream secrets of peerings, one at a time.

use weft_model::Command;
use weft_model::peering::PeeringOp;
use weft_state::{State, StateView};

use super::PlanContext;

/// Encrypts a stream secret that is in clear text or not encrypted with the first key of the keyring.
pub(super) fn seal(state: &State, context: PlanContext<'_>) -> anyhow::Result<Option<Command>> {
    for peering in StateView::new(state).peerings() {
        let Some(dialer) = peering.value.dialer() else { continue };
        if let Some(sealed) = context.keys.reseal_peering(dialer.peer_id, &dialer.secret)? {
            return Ok(Some(
                PeeringOp::Reseal { id: peering.value.id, expected: dialer.secret.clone(), sealed }.into(),
            ));
        }
    }
    Ok(None)
}
