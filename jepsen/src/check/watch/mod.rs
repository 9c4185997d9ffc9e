//! Checker C4: blocking queries. A response shows the state at its index, no change is missed, and the index is never
//! below the requested one.
//!
//! An operation `watch.wait` (or `catalog.wait`, `modes.wait`) has the input `{"target", "index", "wait_ms", "mode"}`
//! and the output `{"index", "body"}`. The bodies are compared with the replayed journal.

pub mod target;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use self::target::{States, Target, states};
use super::journal::Journal;
use super::slowness::Slowness;
use super::verdict::{Checker, Finding, INCONCLUSIVE, Verdict};
use crate::history::{FaultRecord, FaultState, Op, RunData};

/// The checker C4.
#[derive(Clone, Copy, Debug)]
pub struct Watch {
    /// How long after its acknowledgement a change may take to end a blocking query, if no fault is in force.
    pub wake_ns: u64,
}

impl Default for Watch {
    fn default() -> Self {
        Self { wake_ns: 3_000_000_000 }
    }
}

impl Checker for Watch {
    fn name(&self) -> &'static str {
        "C4-blocking-query"
    }

    fn concerns(&self, run: &RunData) -> bool {
        run.history.iter().any(|op| op.call() == "wait")
    }

    fn check(&self, run: &RunData) -> Verdict {
        let mut findings = Vec::new();
        let mut checked = 0_u64;
        for workload in ["watch", "catalog", "modes"] {
            if run.of(workload).next().is_none() {
                continue;
            }
            let journal = match Journal::of(run, workload) {
                Ok(journal) => journal,
                Err(why) => return Verdict::Unknown(why),
            };
            findings.extend(journal.findings.clone());
            let acks = acks(run, workload);
            let mut replayed: BTreeMap<Target, States> = BTreeMap::new();
            for wait in run.of(workload).filter_map(Wait::parse) {
                let states = replayed.entry(wait.target.clone()).or_insert_with(|| states(&journal, &wait.target));
                findings.extend(self.check_wait(run, &wait, states, &acks));
                checked += 1;
            }
        }
        if checked == 0 && findings.is_empty() {
            return Verdict::Unknown("no blocking query was ever answered".to_owned());
        }
        Verdict::of(findings)
    }
}

/// A blocking query with its response.
struct Wait<'a> {
    op: &'a Op,
    target: Target,
    asked: u64,
    wait_ns: u64,
    stale: bool,
    index: u64,
    body: BTreeMap<String, Value>,
}

impl<'a> Wait<'a> {
    fn parse(op: &'a Op) -> Option<Self> {
        if op.call() != "wait" {
            return None;
        }
        let answer = op.ok()?;
        let body = answer.get("body")?.as_object()?;
        Some(Self {
            op,
            target: Target::parse(op.input.get("target")?.as_str()?, &op.key)?,
            asked: op.input.get("index")?.as_u64()?,
            wait_ns: op.input.get("wait_ms")?.as_u64()? * 1_000_000,
            stale: op.input.get("mode").is_some_and(|mode| mode == "stale"),
            index: answer.get("index")?.as_u64()?,
            body: body.iter().map(|(key, value)| (key.clone(), value.clone())).collect(),
        })
    }

    fn finding(&self, what: &str, text: String, because: Option<u64>) -> Finding {
        let text = format!(
            "query from index {} on {}, answered with index {}: {text}",
            self.asked, self.op.server, self.index
        );
        Finding::new(what, &self.op.key, text, because.into_iter().chain([self.op.index]))
    }
}

/// For each index, when the change at this index was acknowledged, and the index of the operation in the history that
/// made the change.
fn acks(run: &RunData, workload: &str) -> BTreeMap<u64, (u64, u64)> {
    let acked = run.of(workload).filter(|op| op.input.get("id").is_some());
    acked.filter_map(|op| Some((op.ok()?.get("index")?.as_u64()?, (op.return_ns?, op.index)))).collect()
}

impl Watch {
    fn check_wait(
        &self,
        run: &RunData,
        wait: &Wait<'_>,
        states: &States,
        acks: &BTreeMap<u64, (u64, u64)>,
    ) -> Option<Finding> {
        let above = wait.index.max(wait.asked);
        self.goes_below(run, wait)
            .or_else(|| differs(wait, states))
            .or_else(|| stale(wait, states, acks, above))
            .or_else(|| self.missed_change(run, wait, states, acks, above))
            .or_else(|| if wait.asked > 1 { self.missed_change(run, wait, states, acks, wait.asked) } else { None })
    }

    /// Finds a response whose index is too low. An index below the requested one is allowed only for stale queries to a
    /// server that is behind, after the whole wait time or when that server shuts down.
    fn goes_below(&self, run: &RunData, wait: &Wait<'_>) -> Option<Finding> {
        let waited =
            wait.op.end_ns().saturating_sub(wait.op.invoke_ns) >= wait.wait_ns || is_ended_by_shutdown(run, wait.op);
        let below = wait.index == 0 || (wait.index < wait.asked && !(wait.stale && waited));
        below.then(|| wait.finding("index-below-asked", "the index is below the requested one".to_owned(), None))
    }

    /// Finds a change that was acknowledged long before a blocking query ended, whether the response shows the change
    /// or not: a query that ends by its wait time also shows the change that should have ended it.
    fn missed_change(
        &self,
        run: &RunData,
        wait: &Wait<'_>,
        states: &States,
        acks: &BTreeMap<u64, (u64, u64)>,
        above: u64,
    ) -> Option<Finding> {
        let (next, acked_ns, writer) = change_above(states, acks, above)?;
        // A change that was acknowledged before the blocking query began does not end it.
        if acked_ns < wait.op.invoke_ns && next <= wait.index {
            return None;
        }
        let since = acked_ns.max(wait.op.invoke_ns);
        let late = wait.op.end_ns().saturating_sub(since);
        let allowed = self.wake_ns + run.config.election_ms * 1_000_000;
        if late <= allowed
            || late <= extended_limit(run, &wait.op.server, since, wait.op.end_ns(), allowed)
            || hit_by_fault(run, &wait.op.server, since, wait.op.end_ns())
        {
            return None;
        }
        let text = format!("the query ended {} ms after the change at index {next}", late / 1_000_000);
        let inconclusive = too_slow(run, &wait.op.server, since, wait.op.end_ns());
        Some(wait.finding(if inconclusive { INCONCLUSIVE } else { "lost-wake-up" }, text, Some(writer)))
    }
}

/// The first acknowledged change above an index: its index, the time of its acknowledgement, and its operation. Changes
/// whose writer got no response are skipped, because they may have taken effect at any time.
fn change_above(states: &States, acks: &BTreeMap<u64, (u64, u64)>, above: u64) -> Option<(u64, u64, u64)> {
    states.range(above + 1..).find_map(|(next, _)| acks.get(next).map(|(acked_ns, writer)| (*next, *acked_ns, *writer)))
}

/// A response must show every change that was acknowledged before the blocking query began, unless the query allows
/// stale results.
fn stale(wait: &Wait<'_>, states: &States, acks: &BTreeMap<u64, (u64, u64)>, above: u64) -> Option<Finding> {
    let (next, acked_ns, writer) = change_above(states, acks, above)?;
    (acked_ns < wait.op.invoke_ns && !wait.stale).then(|| {
        let text =
            format!("the change at index {next} was acknowledged before the query began, but the response lacks it");
        wait.finding("stale-answer", text, Some(writer))
    })
}

/// The body of the response to a blocking query must be the state at the index of the response, which is that of the
/// last change at or below the index.
fn differs(wait: &Wait<'_>, states: &States) -> Option<Finding> {
    let (since, state) = states.range(..=wait.index).next_back()?;
    (*state != wait.body).then(|| {
        let text = format!("the state at this index (since {since}) is {state:?}, but the body is {:?}", wait.body);
        wait.finding("body-differs", text, None)
    })
}

/// Extends the time within which a change must end a blocking query, because the machine was slow, but by at most
/// `SLOWEST_FACTOR` times the duration of the slowest other request to the same server between `since` and `end`.
fn extended_limit(run: &RunData, server: &str, since: u64, end: u64, allowed: u64) -> u64 {
    let by_waiting = Slowness::of(run, since, end).extend_limit(allowed);
    let slowest = slowest_request(run, server, since, end);
    slowest.map_or(by_waiting, |slowest| by_waiting.min(allowed + SLOWEST_FACTOR * slowest))
}

/// Whether the machine was too slow to check how soon a change ended a blocking query, and the server answered too few
/// other requests meanwhile to judge its speed.
fn too_slow(run: &RunData, server: &str, since: u64, end: u64) -> bool {
    Slowness::of(run, since, end).too_slow() && slowest_request(run, server, since, end).is_none()
}

/// The longest duration of the other requests that this server answered between `since` and `end`; `None`: there were
/// too few.
fn slowest_request(run: &RunData, server: &str, since: u64, end: u64) -> Option<u64> {
    let prompt = run.history.iter().filter(|op| op.server == server && op.call() != "wait" && op.ok().is_some());
    // Requests that were still open at `end` count as well: a server that has stopped responds to them only later.
    let meanwhile = prompt.filter(|op| op.invoke_ns < end && op.end_ns() > since);
    let took: Vec<u64> = meanwhile.map(|op| op.end_ns().min(end) - op.invoke_ns.max(since)).collect();
    if took.len() < REQUESTS {
        return None;
    }
    took.iter().max().copied()
}

/// The number of responses that are needed to tell how fast a server was.
const REQUESTS: usize = 3;
/// The time within which a change must end a blocking query is extended by at most this multiple of the duration of the
/// slowest other request.
const SLOWEST_FACTOR: u64 = 4;

/// Whether a query was answered by a process that had received SIGTERM, which ends blocking queries as their timeout does.
fn is_ended_by_shutdown(run: &RunData, query: &Op) -> bool {
    let mut orderly = run.exits.iter().filter(|exit| exit.server == query.server && exit.code == Some(0));
    // The client may read the response only after the exit.
    orderly.any(|exit| query.invoke_ns <= exit.ns && exit.sigterm_ns.is_some_and(|sent| sent <= query.end_ns()))
}

/// Whether a fault between `from` and `to` targeted this server (or no particular server), or so many others at once
/// that there was no quorum.
fn hit_by_fault(run: &RunData, server: &str, from: u64, to: u64) -> bool {
    // Stalled readers (F17) do not excuse a blocking query that misses a change, because they must not affect other
    // clients.
    let counts = |record: &&FaultRecord| !matches!(record.state, FaultState::Skipped(_)) && record.fault != "F17";
    let aimed = |record: &FaultRecord| {
        record.targets.iter().any(|target| target == server)
            || record.cut.iter().any(|link| link.from == server || link.to == server)
            || (record.targets.is_empty() && record.cut.is_empty())
    };
    let records: Vec<&FaultRecord> =
        run.nemesis.iter().filter(counts).filter(|record| is_felt(record, from, to)).collect();
    records.iter().any(|record| aimed(record) || lacks_quorum(run, &records, record.start_ns.max(from)))
}

/// Whether the fault was in force between `from` and `to`, or had ended less than a second before `from`.
fn is_felt(record: &FaultRecord, from: u64, to: u64) -> bool {
    record.start_ns <= to && record.end_ns.is_none_or(|end| end.saturating_add(1_000_000_000) >= from)
}

/// Whether the faults in force at this time left less than a majority of the servers untouched.
fn lacks_quorum(run: &RunData, records: &[&FaultRecord], at: u64) -> bool {
    let felt = records.iter().filter(|record| is_felt(record, at, at));
    let hit: BTreeSet<&String> = felt.flat_map(|record| &record.targets).collect();
    hit.len() * 2 >= run.config.servers.len()
}
