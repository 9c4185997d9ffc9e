//! Records the outcomes of backups.

use weft_model::Reply;
use weft_model::backup::{BackupJob, BackupOp, JOBS_MAX};

use super::Txn;

impl Txn {
    pub(super) fn backup(&mut self, op: &BackupOp) -> Reply {
        let jobs = &mut self.state.backups;
        match op {
            BackupOp::Forget { job } => {
                jobs.remove(job);
            }
            BackupOp::Report { job, error, max_age } => {
                let former = jobs.remove(job).unwrap_or_default();
                if jobs.len() >= JOBS_MAX {
                    // A job that has failed or can become overdue goes last, because its alert would end with it.
                    let oldest = jobs
                        .iter()
                        .min_by_key(|(_, job)| (job.max_age.is_some(), job.error.is_some(), job.last_attempt));
                    let name = oldest.map(|(name, _)| name.clone()).unwrap_or_default();
                    jobs.remove(&name);
                }

                let last_success = if error.is_none() { Some(self.at) } else { former.last_success };
                let record = BackupJob { last_attempt: self.at, last_success, error: error.clone(), max_age: *max_age };
                jobs.insert(job.clone(), record);
            }
        }
        Reply::Done
    }
}
