//! Checker C9: servers at the same applied index have the same state, also after restarts.
//!
//! Two versions of weft may compute the state hash in different ways, so hashes are compared only between servers of
//! one version. A wrong state that the released version has produced is still found: the server keeps it after its
//! upgrade.

use std::collections::BTreeMap;

use super::verdict::{Checker, Finding, Verdict};
use crate::history::RunData;

/// The checker C9.
#[derive(Clone, Copy, Debug, Default)]
pub struct StateHash;

impl Checker for StateHash {
    fn name(&self) -> &'static str {
        "C9-state-hash"
    }

    fn concerns(&self, run: &RunData) -> bool {
        let has_single_servers = run.config.datacenters.first().is_some_and(|servers| servers.len() == 1);
        (run.config.system.is_empty() || run.config.system == "weft") && !has_single_servers
    }

    fn per_datacenter(&self) -> bool {
        true
    }

    fn check(&self, run: &RunData) -> Verdict {
        let mut hashes: BTreeMap<(bool, u64), BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
        for (server, dumps) in &run.dumps {
            for dump in dumps {
                let Some((index, hash)) = dump.state_hash() else { continue };
                let servers = hashes.entry((dump.released, index)).or_default().entry(hash).or_default();
                if !servers.contains(&server.as_str()) {
                    servers.push(server);
                }
            }
        }
        let differing = hashes.iter().filter(|(_, by_hash)| by_hash.len() > 1);
        let findings: Vec<Finding> = differing
            .map(|((_, index), by_hash)| {
                Finding::new("states-differ", "", format!("at index {index}: {by_hash:?}"), [])
            })
            .collect();
        let compared = hashes.values().filter(|by_hash| by_hash.values().any(|servers| servers.len() > 1)).count();
        if findings.is_empty() && compared == 0 {
            return Verdict::Unknown("no two servers reported a state hash for the same index".to_owned());
        }
        Verdict::of(findings)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::check::testing::{anomalies, dumped};

    fn at(index: u64, hash: &str) -> Value {
        json!({"StateIndex": index, "StateHash": hash})
    }

    #[test]
    fn one_index_has_one_hash() {
        let same = dumped(&[("a", 1, 1, at(5, "x")), ("b", 2, 1, at(5, "x")), ("b", 3, 1, at(6, "y"))]);
        assert_eq!(StateHash.check(&same), Verdict::True);
        let other = dumped(&[("a", 1, 1, at(5, "x")), ("b", 2, 1, at(5, "z"))]);
        assert_eq!(anomalies(&StateHash.check(&other)), ["states-differ"]);
        let restarted = dumped(&[("a", 1, 1, at(5, "x")), ("a", 2, 2, at(5, "z"))]);
        assert_eq!(anomalies(&StateHash.check(&restarted)), ["states-differ"]);
    }

    #[test]
    fn two_versions_are_not_compared() {
        let mut run = dumped(&[("a", 1, 1, at(5, "x")), ("b", 2, 1, at(5, "z")), ("c", 3, 1, at(5, "z"))]);
        let dumps = run.dumps.get_mut("a").into_iter().flatten();
        dumps.for_each(|dump| dump.released = true);
        assert_eq!(StateHash.check(&run), Verdict::True);
    }

    #[test]
    fn a_run_without_two_equal_indexes_is_unknown() {
        assert!(matches!(StateHash.check(&dumped(&[("a", 1, 1, at(5, "x"))])), Verdict::Unknown(_)));
    }
}
