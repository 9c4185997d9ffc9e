//! The refusals that a trial may have.

use weft_state::{State, StateView};

use crate::observed::JudgedRequests;

/// The conditions under which a trial passes.
pub struct Budget {
    pub refused_max: Limit,
    /// Whether `refused_max` applies to each pair of services, instead of all together.
    pub is_per_pair: bool,
    pub requests_min: u64,
    /// Whether a trial may pass although secondary datacenters enforce the intentions too.
    pub is_primary_only: bool,
}

#[derive(Clone, Copy)]
pub enum Limit {
    Count(u64),
    Percent(f64),
}

impl Budget {
    /// The default of `requests_min`.
    pub const REQUESTS_USUAL: u64 = 1000;

    /// Why a trial cannot pass with the datacenters of this state, if that is so.
    pub fn unjudged_datacenters(&self, state: &State) -> Option<String> {
        let has_secondaries = StateView::new(state).datacenters().values().any(|other| other.is_member());
        let reason = "the calls in secondary datacenters are not judged, which --primary-only accepts";
        (has_secondaries && !self.is_primary_only).then(|| reason.to_owned())
    }

    /// Why the requests exceed the budget; `None` if they do not.
    pub(super) fn excess<'a>(
        &self,
        total: &JudgedRequests,
        mut pairs: impl Iterator<Item = &'a JudgedRequests>,
    ) -> Option<String> {
        let exceeds = |judged: &JudgedRequests| match self.refused_max {
            Limit::Count(count) => judged.refused > count,
            Limit::Percent(percent) => judged.refused as f64 * 100.0 > judged.requests as f64 * percent,
        };

        let (refused, whose) = if self.is_per_pair {
            (pairs.find(|judged| exceeds(judged))?.refused, " for one pair")
        } else {
            (exceeds(total).then_some(total.refused)?, "")
        };

        let limit = match self.refused_max {
            Limit::Count(count) => count.to_string(),
            Limit::Percent(percent) => format!("{percent}%"),
        };
        Some(format!("{refused} would be refused, and the budget{whose} is {limit}"))
    }
}

impl Limit {
    pub fn parse(text: &str) -> Option<Self> {
        match text.strip_suffix('%') {
            Some(percent) => {
                percent.parse::<f64>().ok().filter(|percent| (0.0..=100.0).contains(percent)).map(Self::Percent)
            }
            None => text.parse().ok().map(Self::Count),
        }
    }
}
