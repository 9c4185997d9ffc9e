//! TTL checks: a check passes while heartbeats arrive within its TTL.

use weft_host::HeartbeatError;
use weft_model::CheckId;
use weft_model::health::CheckStatus;

use super::check_result::CheckResult;
use super::method::{self, Method};
use super::runner::Runner;
use super::timers::TimerKey;
use super::write::Reply;

impl Runner {
    /// Handles the heartbeat of a TTL check. Looks up the check in the state, not in `running`: a heartbeat may arrive
    /// before the pass that starts the check.
    pub(super) fn heartbeat(&mut self, check: CheckId, result: CheckResult, reply: Reply) {
        let stored = self.stored(&check);
        let refusal = match stored.as_ref().map(|check| Method::of(check, &self.settings)) {
            None => HeartbeatError::Unknown(check.as_str().to_owned()),
            Some(Some(Method::Ttl(ttl))) => {
                let max = stored.map_or(0, |stored| method::output_max(&stored.definition, &self.settings));
                let result = shortened(result, max);
                self.timers.set(TimerKey::TtlExpired(check.clone()), ttl);
                return self.write(check, result, Some(reply));
            }
            Some(_) => HeartbeatError::NotTtl(check.as_str().to_owned()),
        };
        // Sending the reply fails if the client has disconnected.
        drop(reply.send(Err(refusal)));
    }

    /// Makes a check critical whose TTL expired without a heartbeat.
    pub(super) fn expire(&mut self, id: &CheckId) {
        const EXPIRED: &str = "TTL expired";
        let Some(check) = self.stored(id) else { return };
        let is_ttl = matches!(Method::of(&check, &self.settings), Some(Method::Ttl(_)));
        if is_ttl {
            self.writes.settle(id);
        }
        if !is_ttl || (check.status == CheckStatus::Critical && check.output.starts_with(EXPIRED)) {
            return;
        }
        let output = if check.output.is_empty() {
            EXPIRED.to_owned()
        } else {
            format!("{EXPIRED} (last output before timeout follows): {}", check.output)
        };
        tracing::warn!(check = %id, "no heartbeat within the TTL, check is now critical");
        self.write(id.clone(), CheckResult::critical(output), None);
    }
}

/// Cuts the output in a TTL check's heartbeat to `max` bytes, with a note.
fn shortened(result: CheckResult, max: usize) -> CheckResult {
    let length = result.output.len();
    if length <= max {
        return result;
    }
    let cut = result.cut(max);
    let note = format!(" ... (captured {} of {length} bytes)", cut.output.len());
    CheckResult { output: cut.output + &note, ..cut }
}
