//! Ends a trial of intentions whose client has not ended it in time.

use weft_model::Command;
use weft_state::{State, StateView};

use super::PlanContext;

pub(super) fn end(state: &State, context: PlanContext<'_>) -> anyhow::Result<Option<Command>> {
    let ended = StateView::new(state).trials().find(|trial| trial.value.until <= context.now);
    Ok(ended.map(|trial| Command::TrialEnd(trial.create_index)))
}
