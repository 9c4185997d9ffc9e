//! Counts what goes wrong during a step.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Step,
    Write,
    Stream,
    Report,
    Call,
}

/// The number of faults of each kind, and the text of the first.
pub(super) type Counts = BTreeMap<Fault, (usize, String)>;

/// Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Faults(Arc<Mutex<Counts>>);

impl Fault {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Step => "failed step",
            Self::Write => "failed writes",
            Self::Stream => "lost streams",
            Self::Report => "failed reports",
            Self::Call => "failed calls",
        }
    }
}

impl Faults {
    pub(super) fn add(&self, fault: Fault, error: &anyhow::Error) {
        self.0.lock().entry(fault).or_insert_with(|| (0, format!("{error:#}"))).0 += 1;
    }

    pub(super) fn take(&self) -> Counts {
        std::mem::take(&mut self.0.lock())
    }
}
