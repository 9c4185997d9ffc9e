//! Starts and ends the trial of intentions. Each namespace has one at a time.

use weft_model::catalog::Indexed;
use weft_model::trial::Trial;
use weft_model::{ApplyError, Reply, Topic};

use super::Txn;

impl Txn {
    pub(super) fn trial_start(&mut self, trial: &Trial) -> Result<Reply, ApplyError> {
        let is_in_the_way =
            |running: &&Indexed<Trial>| self.state.level < weft_model::feature::TEAMS || running.value.overlaps(trial);
        if let Some(running) = crate::StateView::untracked(&self.state).trials().find(is_in_the_way) {
            let id = running.create_index;
            return Err(ApplyError::Refused(format!(
                "trial {id} is still running: wait for its end, or end it with DELETE /v1/weft/trial/{id}"
            )));
        }

        let started = Indexed::written(trial.clone(), None, self.index);
        match self.state.trial {
            None => self.state.trial = Some(started),
            Some(_) => drop(self.state.further_trials.insert(self.index, started)),
        }
        self.touch(Topic::Trial);
        Ok(Reply::Done)
    }

    pub(super) fn trial_end(&mut self, id: u64) -> Reply {
        let first_trial = self.state.trial.take_if(|trial| trial.create_index == id);
        let ended = first_trial.or_else(|| self.state.further_trials.remove(&id));
        if ended.is_some() {
            self.touch(Topic::Trial);
        }
        Reply::Done
    }
}
