//! What the clients have seen after the warm-up.

use std::collections::BTreeMap;

#[derive(Clone, Copy)]
pub(crate) struct Finished {
    pub(crate) at: f64,
    pub(crate) took: f64,
    /// The position of its load in the day.
    pub(crate) load: usize,
    pub(crate) session: Option<usize>,
    /// `None` if the call has failed.
    pub(crate) served_by: Option<usize>,
}

pub(crate) struct Results(pub(crate) Vec<Finished>);

impl Results {
    pub(crate) fn only(&self, is_wanted: impl Fn(&Finished) -> bool) -> Self {
        Self(self.0.iter().copied().filter(is_wanted).collect())
    }

    pub(crate) fn since(&self, start: f64) -> Self {
        self.only(|call| call.at >= start)
    }

    pub(crate) fn calls(&self) -> f64 {
        self.0.len() as f64
    }

    pub(crate) fn failed(&self) -> f64 {
        self.only(|call| call.served_by.is_none()).calls()
    }

    pub(crate) fn failed_percent(&self) -> f64 {
        100.0 * self.failed() / self.calls().max(1.0)
    }

    /// The end of the last second with a failed call, or with five calls that took longer than `slow`.
    pub(crate) fn healed(&self, slow: f64) -> f64 {
        let failed = self.only(|call| call.served_by.is_none()).per_second();
        let mut late = self.only(|call| call.took > slow).per_second();
        late.retain(|_, calls| *calls >= 5);

        failed.keys().chain(late.keys()).max().map_or(0.0, |second| f64::from(second + 1))
    }

    pub(crate) fn per_second(&self) -> BTreeMap<u32, u32> {
        let mut counts = BTreeMap::new();
        for call in &self.0 {
            *counts.entry(call.at as u32).or_default() += 1;
        }
        counts
    }
}
