//! The results of a test run: the checkers' verdicts, and the numbers of operations.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::check::slowness::Slowness;
use crate::check::{CheckerResult, exit_code};
use crate::history::{FaultRecord, Marker, OpResult, RunConfig, RunData};

/// `results.json`.
#[derive(Clone, Debug, Serialize)]
pub struct Results {
    /// The exit code of the test run: 0 if all verdicts are true, 1 if one is false, otherwise 2.
    pub exit: u8,
    pub config: RunConfig,
    pub verdicts: Vec<CheckerResult>,
    /// How slow the machine was during the faults and after them. The checkers' time limits were extended accordingly.
    pub slowness: [Slowness; 2],
    /// Number of operations, by kind.
    pub operations: BTreeMap<String, Count>,
    pub faults: Vec<FaultRecord>,
    pub markers: Vec<Marker>,
}

/// Number of operations of one kind, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Count {
    pub ok: u64,
    pub fail: u64,
    pub info: u64,
    /// Successful operations that began during the faults.
    pub ok_under_faults: u64,
}

impl Results {
    /// Creates the results from the record of a test run and the checkers' verdicts.
    #[must_use]
    pub fn of(run: &RunData, checked: &[CheckerResult]) -> Self {
        let mut operations: BTreeMap<String, Count> = BTreeMap::new();
        for op in &run.history {
            let count = operations.entry(op.kind.clone()).or_default();
            match op.outcome {
                OpResult::Ok(_) => {
                    count.ok += 1;
                    let under = (run.config.faults_ns..run.config.heal_ns).contains(&op.invoke_ns);
                    count.ok_under_faults += u64::from(under);
                }
                OpResult::Fail(_) => count.fail += 1,
                OpResult::Info(_) => count.info += 1,
            }
        }
        Self {
            exit: exit_code(checked),
            config: run.config.clone(),
            verdicts: checked.to_vec(),
            slowness: slowness(run),
            operations,
            faults: run.nemesis.clone(),
            markers: run.markers.clone(),
        }
    }
}

/// How slow the machine was during the faults of a test run and after them.
#[must_use]
pub fn slowness(run: &RunData) -> [Slowness; 2] {
    let config = &run.config;
    [(config.faults_ns, config.heal_ns), (config.heal_ns, config.end_ns)].map(|(from, to)| Slowness::of(run, from, to))
}
