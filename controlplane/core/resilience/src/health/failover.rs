//! Chooses between a target and its failover targets.

use std::time::Duration;

use super::Symptom;

/// How the serving instances of one target do together.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Condition {
    /// `None` if the target is well, or takes a probe.
    pub symptom: Option<Symptom>,
    pub(super) loss_share: f64,
    /// Zero if it is not known.
    pub(super) response_time: Duration,
}

/// The position of the target that gets the next call. The first one keeps its calls unless another does clearly better,
/// because a symptom that all targets share comes from the calls themselves.
#[must_use]
pub fn choose_target(targets: &[Condition]) -> usize {
    let mut chosen = 0;
    for (position, target) in targets.iter().enumerate().skip(1) {
        let best = &targets[chosen];
        let is_better = match best.symptom {
            None => break,
            Some(Symptom::Slow) => target.loss_share == 0.0 && target.response_time < best.response_time / 2,
            Some(Symptom::Unreachable) => target.symptom != best.symptom,
            Some(Symptom::Failing | Symptom::Hanging) => target.loss_share * 2.0 < best.loss_share,
        };
        if is_better {
            chosen = position;
        }
    }
    chosen
}
