//! The refusals that a trial may have.

use weft_policy::observed::JudgedRequests;
use weft_state::{State, StateView};

use crate::call::Call;
use crate::error::ApiError;
use crate::query::go_uint;

const REQUESTS_USUAL: u64 = 1000;

/// The conditions under which a trial passes.
pub(super) struct Budget {
    refused_max: Limit,
    /// Whether `refused_max` applies to each pair of services, instead of all together.
    is_per_pair: bool,
    pub(super) requests_min: u64,
    /// Whether a trial may pass although secondary datacenters enforce the intentions too.
    is_primary_only: bool,
}

#[derive(Clone, Copy)]
enum Limit {
    Count(u64),
    Percent(f64),
}

impl Budget {
    /// Parses the parameters `max-refused`, `per-pair`, `min-requests` and `primary-only`.
    pub(super) fn of(call: &Call) -> Result<Self, ApiError> {
        let invalid = |name: &str, expected: &str| {
            ApiError::bad_request(format!("{name} {:?} is invalid: expected {expected}", call.query.text(name)))
        };
        let refused_max = call.query.get("max-refused").map_or(Some(Limit::Count(0)), Limit::parse);
        let requests_min = call.query.get("min-requests").map_or(Ok(REQUESTS_USUAL), go_uint);
        Ok(Self {
            refused_max: refused_max.ok_or_else(|| invalid("max-refused", "a number, or a share from 0% to 100%"))?,
            is_per_pair: call.flag("per-pair")?,
            requests_min: requests_min.map_err(|_| invalid("min-requests", "a number"))?,
            is_primary_only: call.flag("primary-only")?,
        })
    }

    /// Why a trial cannot pass with the datacenters of this state, if that is so.
    pub(super) fn unjudged_datacenters(&self, state: &State) -> Option<String> {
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
        let (refused, whose) = match self.is_per_pair {
            true => (pairs.find(|judged| exceeds(judged))?.refused, " for one pair"),
            false => (exceeds(total).then_some(total.refused)?, ""),
        };
        let limit = match self.refused_max {
            Limit::Count(count) => count.to_string(),
            Limit::Percent(percent) => format!("{percent}%"),
        };
        Some(format!("{refused} would be refused, and the budget{whose} is {limit}"))
    }
}

impl Limit {
    fn parse(text: &str) -> Option<Self> {
        match text.strip_suffix('%') {
            Some(percent) => {
                percent.parse::<f64>().ok().filter(|percent| (0.0..=100.0).contains(percent)).map(Self::Percent)
            }
            None => text.parse().ok().map(Self::Count),
        }
    }
}
