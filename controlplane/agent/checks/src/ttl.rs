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
        // Sending a reply fails if the client has disconnected.
        let Some(stored) = self.stored(&check) else {
            drop(reply.send(Err(HeartbeatError::Unknown(check.as_str().to_owned()))));
            return;
        };
        let Some(Method::Ttl(ttl)) = Method::of(&stored, &self.settings) else {
            drop(reply.send(Err(HeartbeatError::NotTtl(check.as_str().to_owned()))));
            return;
        };

        let result = shortened(result, method::output_max(&stored.definition, &self.settings));
        self.timers.set(TimerKey::TtlExpired(check.clone()), ttl);
        self.write(check, result, Some(reply));
    }

    /// Makes a check critical whose TTL expired without a heartbeat.
    pub(super) fn expire(&mut self, id: &CheckId) {
        const EXPIRED: &str = "TTL expired";
        let Some(check) = self.stored(id) else { return };
        if !matches!(Method::of(&check, &self.settings), Some(Method::Ttl(_))) {
            return;
        }

        self.writes.settle(id);
        if check.status == CheckStatus::Critical && check.output.starts_with(EXPIRED) {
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
