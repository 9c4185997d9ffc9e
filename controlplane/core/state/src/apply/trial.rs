//! Starts and ends the trial of intentions. A datacenter has one at a time.

use weft_model::catalog::Indexed;
use weft_model::trial::Trial;
use weft_model::{ApplyError, Reply, Topic};

use super::Txn;

impl Txn {
    pub(super) fn trial_start(&mut self, trial: &Trial) -> Result<Reply, ApplyError> {
        if let Some(running) = &self.state.trial {
            let id = running.create_index;
            return Err(ApplyError::Refused(format!(
                "trial {id} is still running: wait for its end, or end it with DELETE /v1/weft/trial/{id}"
            )));
        }
        self.state.trial = Some(Indexed::written(trial.clone(), None, self.index));
        self.touch(Topic::Trial);
        Ok(Reply::Done)
    }

    pub(super) fn trial_end(&mut self, id: u64) -> Reply {
        if self.state.trial.take_if(|trial| trial.create_index == id).is_some() {
            self.touch(Topic::Trial);
        }
        Reply::Done
    }
}
