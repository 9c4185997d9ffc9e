//! The IO of canaries; [`weft_policy::canary`] decides.
//!
//! ```text
//! reports ─> counts of each server ─> Observation of each datacenter ─┬─> leader: Decision ─> transaction
//!                                       ledgers: is the step enforced ─┴─> any server: status
//! ```

mod observe;

pub use observe::{
    Reporter, STEP_COUNTS, StepCounts, StepQuestion, UnhealthyVersion, check_return, confirm, observe, observe_here,
    of_callers, unconfirmed,
};

use weft_model::config_entry::Canary;
use weft_policy::canary::{Observation, Situation};
use weft_state::StateView;

use crate::Host;

/// The number of canaries that can run at a time.
pub const RUNNING_MAX: usize = 100;

pub fn situation<'a>(
    host: &Host,
    view: &'a StateView<'a>,
    canary: &'a Canary,
    observed: &'a Observation,
) -> Situation<'a> {
    Situation { view, default: host.mesh.scope().default_policy, canary, observed, now: crate::now() }
}
