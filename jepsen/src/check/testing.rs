//! Helpers that build histories for the tests of the checkers.

use serde_json::Value;

use super::verdict::Verdict;
use crate::history::{Dump, Op, OpResult, RunConfig, RunData};

/// A history of operations that a test builds. All operations go to the server `s1`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Script {
    pub(crate) ops: Vec<Op>,
}

impl Script {
    pub(crate) fn ok(&mut self, from: u64, to: u64, kind: &str, key: &str, input: Value, value: Value) -> &mut Op {
        self.push(from, Some(to), kind, key, input, OpResult::Ok(value))
    }

    pub(crate) fn fail(&mut self, from: u64, to: u64, kind: &str, key: &str, input: Value) -> &mut Op {
        self.push(from, Some(to), kind, key, input, OpResult::Fail("refused".to_owned()))
    }

    pub(crate) fn info(&mut self, from: u64, kind: &str, key: &str, input: Value) -> &mut Op {
        self.push(from, None, kind, key, input, OpResult::Info("timeout".to_owned()))
    }

    fn push(
        &mut self,
        invoke_ns: u64,
        return_ns: Option<u64>,
        kind: &str,
        key: &str,
        input: Value,
        outcome: OpResult,
    ) -> &mut Op {
        let index = self.ops.len() as u64;
        self.ops.push(Op {
            index,
            process: index,
            kind: kind.to_owned(),
            key: key.to_owned(),
            input,
            invoke_ns,
            return_ns,
            outcome,
            server: "s1".to_owned(),
            term: None,
            log_index: None,
        });
        let at = self.ops.len() - 1;
        &mut self.ops[at]
    }

    pub(crate) fn run(&self, servers: &[&str]) -> RunData {
        let mut history = self.ops.clone();
        history.sort_by_key(|op| (op.invoke_ns, op.index));
        let servers = servers.iter().map(|server| (*server).to_owned()).collect();
        RunData { history, config: RunConfig { servers, ..RunConfig::default() }, ..RunData::default() }
    }
}

/// The names of a verdict's findings.
pub(crate) fn anomalies(verdict: &Verdict) -> Vec<&str> {
    match verdict {
        Verdict::False(findings) => findings.iter().map(|finding| finding.what.as_str()).collect(),
        Verdict::True | Verdict::Unknown(_) => Vec::new(),
    }
}

/// A test run that consists only of the raft states that servers reported: server, time, number of the process start,
/// state.
pub(crate) fn dumped(dumps: &[(&str, u64, u64, Value)]) -> RunData {
    let mut run = RunData::default();
    for (server, ns, boot, body) in dumps {
        let server = (*server).to_owned();
        let body = body.clone();
        let dump = Dump { ns: *ns, server: server.clone(), boot: *boot, body, ..Dump::default() };
        run.dumps.entry(server).or_default().push(dump);
    }
    run
}
