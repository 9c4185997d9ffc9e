//! `/v1/weft/backups`: the outcomes that backup jobs report.

use weft_model::Command;
use weft_model::backup::BackupOp;
use weft_model::feature::BACKUPS;

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::wire::backups::{BackupReport, Backups, ERROR_BYTES_MAX, NAME_BYTES_MAX};

pub(crate) async fn list(call: ApiCall) -> ApiResult {
    let state = call.caught_up().await?;
    Ok(Answer::json(Backups::new(&state, weft_host::now())))
}

pub(crate) async fn report(call: ApiCall) -> ApiResult {
    let job = call.path_name("Missing job name")?.to_owned();
    let BackupReport { error, max_age } = call.decode()?;
    for (field, length, most) in [("job name", job.len(), NAME_BYTES_MAX), ("Error", error.len(), ERROR_BYTES_MAX)] {
        if length > most {
            return Err(ApiError::bad_request(format!("{field}: expected at most {most} bytes, found {length}")));
        }
    }
    if call.caught_up().await?.level() < BACKUPS {
        return Err(call.too_early("records of backups", BACKUPS));
    }

    let error = (!error.is_empty()).then_some(error);
    let max_age = (!max_age.is_zero()).then_some(max_age);
    call.propose(Command::Backup(Box::new(BackupOp::Report { job, error, max_age }))).await?;
    Ok(Answer::json(true))
}

pub(crate) async fn forget(call: ApiCall) -> ApiResult {
    let job = call.path_name("Missing job name")?.to_owned();
    if call.caught_up().await?.backups().all(|(name, _)| *name != job) {
        return Err(ApiError::not_found(format!("No backup job has the name {job:?}: see `weft snapshot jobs`")));
    }

    call.propose(Command::Backup(Box::new(BackupOp::Forget { job }))).await?;
    Ok(Answer::json(true))
}
