//! Raises the cluster's feature level, which allows new data formats, once every server supports it.

use weft_model::Command;
use weft_state::State;

use super::PlanContext;

pub(super) fn raise(state: &State, context: PlanContext<'_>) -> anyhow::Result<Option<Command>> {
    Ok((context.level > state.level()).then_some(Command::Level(context.level)))
}
