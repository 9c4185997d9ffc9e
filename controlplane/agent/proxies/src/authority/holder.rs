//! For whom a leaf is.

use uuid::Uuid;
use weft_model::ServiceName;
use weft_state::{State, StateView};

/// A service, with the accessor ID of the token that has asked if leaves can be revoked. Each has a key of its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeafKey {
    pub(crate) service: ServiceName,
    pub(crate) holder: Option<Uuid>,
}

/// Whether a leaf belongs to a token that no longer exists.
pub(super) fn is_deleted(holder: Option<Uuid>, state: &State) -> bool {
    holder.is_some_and(|accessor| StateView::untracked(state).token(accessor).is_none())
}
