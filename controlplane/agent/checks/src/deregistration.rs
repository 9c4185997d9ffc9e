//! `DeregisterCriticalServiceAfter`: deregisters a service whose check stays critical for this time.

use std::time::Duration;

use weft_model::CheckId;
use weft_model::health::{Check, CheckStatus};

use super::runner::Runner;
use super::timers::TimerKey;

/// The minimum `DeregisterCriticalServiceAfter`, as in Consul.
pub(super) const MIN: Duration = Duration::from_secs(60);

impl Runner {
    /// Sets or cancels the timer of `DeregisterCriticalServiceAfter`.
    pub(super) fn schedule_deregistration(&mut self, check: &Check) {
        let after = check.definition.deregister_critical_service_after;
        let timer_key = TimerKey::DeregisterCritical(check.id.clone());
        if after.is_zero() || check.service_id.is_empty() || check.status != CheckStatus::Critical {
            self.timers.cancel(&timer_key);
        } else if !self.timers.is_set(&timer_key) {
            self.timers.set(timer_key, after.0.max(self.deregister_min));
        }
    }

    pub(super) fn deregister_critical(&mut self, id: &CheckId) {
        let Some(check) = self.stored(id).filter(|check| check.status == CheckStatus::Critical) else { return };
        if self.writes.has_recovered(id) {
            return self.schedule_deregistration(&check);
        }
        let service = &check.service_id;
        tracing::info!(check = %id, %service, "deregistering the service: its check was critical for too long");
        self.writes.deregister(check.service_id.clone());
    }
}
