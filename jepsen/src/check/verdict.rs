//! The interface of the checkers, which judge the record of a test run, and their verdicts.

use serde::{Deserialize, Serialize};

use crate::history::RunData;

/// The result of a checker for a test run. Unknown is not a pass.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The checker found no violation in this test run.
    True,
    /// The violations that were found.
    False(Vec<Finding>),
    /// The test run does not contain enough evidence, for the given reason.
    Unknown(String),
}

/// One violation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Finding {
    /// A short name of the anomaly, e.g. `not-linearizable`, `G1c`, `lost`.
    pub what: String,
    pub key: String,
    /// A description of the violation, with the values that contradict each other.
    pub text: String,
    /// Indexes of the operations that show the violation, the decisive one last.
    pub ops: Vec<u64>,
}

/// The name of a finding about a missed time limit for which a slow machine may be to blame as well as the server.
pub const INCONCLUSIVE: &str = "inconclusive";

/// A checker reads the record of a test run and decides whether one guarantee of the servers was kept.
pub trait Checker: Send + Sync {
    /// The checker's number in `jepsen/README.md` and its subject, e.g. `C1-linearizable`.
    fn name(&self) -> &'static str;
    /// Whether the test run has anything that this checker can check.
    fn concerns(&self, run: &RunData) -> bool;
    /// Whether the guarantee is about one raft cluster, so that each datacenter is checked by itself.
    fn per_datacenter(&self) -> bool {
        false
    }
    /// Checks the run.
    fn check(&self, run: &RunData) -> Verdict;
}

/// The verdict of one checker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckerResult {
    pub checker: String,
    pub verdict: Verdict,
    pub took_ms: u64,
}

/// Runs every checker that applies to the test run and that its config allows.
#[must_use]
pub fn run_checkers(run: &RunData, checkers: &[Box<dyn Checker>]) -> Vec<CheckerResult> {
    let wanted = &run.config.checkers;
    let asked = |name: &str| wanted.is_empty() || wanted.iter().any(|prefix| name.starts_with(prefix.as_str()));
    let heard = checkers.iter().filter(|checker| asked(checker.name()) && checker.concerns(run));
    heard
        .map(|checker| {
            let begin = std::time::Instant::now();
            let verdict = verdict_of(&**checker, run);
            let took_ms = u64::try_from(begin.elapsed().as_millis()).unwrap_or(u64::MAX);
            CheckerResult { checker: checker.name().to_owned(), verdict, took_ms }
        })
        .collect()
}

fn verdict_of(checker: &dyn Checker, run: &RunData) -> Verdict {
    if !checker.per_datacenter() || run.config.datacenters.len() < 2 {
        return checker.check(run);
    }
    let parts = run.config.datacenters.iter().flat_map(|servers| run.raft_clusters(servers));
    let findings = parts.flat_map(|part| match checker.check(&part) {
        Verdict::True => Vec::new(),
        Verdict::False(findings) => findings,
        Verdict::Unknown(why) => vec![Finding::new(INCONCLUSIVE, &part.config.servers.join(" "), why, [])],
    });
    Verdict::of(findings.collect())
}

/// The exit code for the verdicts of a test run: 0 if all verdicts are true, 1 if one is false, 2 if none is false but
/// one is unknown or there are none.
#[must_use]
pub fn exit_code(checked: &[CheckerResult]) -> u8 {
    if checked.iter().any(|checked| matches!(checked.verdict, Verdict::False(_))) {
        return 1;
    }
    u8::from(checked.is_empty() || checked.iter().any(|checked| matches!(checked.verdict, Verdict::Unknown(_)))) * 2
}

impl Verdict {
    /// The verdict for a checker's findings: true without findings, false with findings. Unknown if all findings are
    /// [`INCONCLUSIVE`].
    #[must_use]
    pub fn of(findings: Vec<Finding>) -> Self {
        let (inconclusive, findings): (Vec<_>, Vec<_>) =
            findings.into_iter().partition(|finding| finding.what == INCONCLUSIVE);
        match inconclusive.into_iter().next() {
            Some(first) if findings.is_empty() => Self::Unknown(format!("{}: {}", first.key, first.text)),
            None if findings.is_empty() => Self::True,
            Some(_) | None => Self::False(findings),
        }
    }
}

impl Finding {
    /// A violation that a checker found, with the key that it concerns.
    #[must_use]
    pub fn new(what: &str, key: &str, text: impl Into<String>, ops: impl IntoIterator<Item = u64>) -> Self {
        Self { what: what.to_owned(), key: key.to_owned(), text: text.into(), ops: ops.into_iter().collect() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::check::hash::StateHash;
    use crate::check::testing::{anomalies, dumped};

    fn said(verdict: Verdict) -> CheckerResult {
        CheckerResult { checker: "C0".to_owned(), verdict, took_ms: 0 }
    }

    #[test]
    fn unknown_is_not_a_pass_and_false_beats_unknown() {
        assert_eq!(exit_code(&[said(Verdict::True)]), 0);
        assert_eq!(exit_code(&[said(Verdict::True), said(Verdict::Unknown(String::new()))]), 2);
        assert_eq!(exit_code(&[said(Verdict::Unknown(String::new())), said(Verdict::False(Vec::new()))]), 1);
        assert_eq!(exit_code(&[]), 2);
    }

    #[test]
    fn each_datacenter_is_checked_by_itself() {
        let verdict = |hashes: &[(&str, &str)]| {
            let dump = |(server, hash)| (server, 1, 1, json!({"StateIndex": 5, "StateHash": hash}));
            let mut run = dumped(&hashes.iter().copied().map(dump).collect::<Vec<_>>());
            run.config.datacenters = [["a", "b"], ["c", "d"]].map(|names| names.map(str::to_owned).into()).into();
            verdict_of(&StateHash, &run)
        };
        assert_eq!(verdict(&[("a", "x"), ("b", "x"), ("c", "y"), ("d", "y")]), Verdict::True);
        assert_eq!(anomalies(&verdict(&[("a", "x"), ("b", "x"), ("c", "y"), ("d", "x")])), ["states-differ"]);
        assert!(matches!(verdict(&[("a", "x"), ("b", "x"), ("c", "x")]), Verdict::Unknown(_)));
    }

    #[test]
    fn inconclusive_findings_are_unknown_and_hide_no_others() {
        let inconclusive = || Finding::new(INCONCLUSIVE, "k", "late", []);
        assert_eq!(Verdict::of(vec![inconclusive()]), Verdict::Unknown("k: late".to_owned()));
        let lost = Finding::new("lost", "k", "gone", []);
        assert_eq!(Verdict::of(vec![inconclusive(), lost.clone()]), Verdict::False(vec![lost]));
        assert_eq!(Verdict::of(Vec::new()), Verdict::True);
    }
}
