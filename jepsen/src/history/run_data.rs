//! Loads the folder of a test run. All of its files except `config.json` may be missing.
//!
//! ```text
//! config.json  history.jsonl  nemesis.jsonl  markers.jsonl  samples.jsonl  exits.jsonl
//! dumps/<server>.jsonl  logs/<server>.log
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;

use super::config::RunConfig;
use super::dump::{Dump, Exit, Marker, Sample};
use super::event::pair;
use super::fault_record::FaultRecord;
use super::op::Op;

/// The record of a test run, which is everything that the checkers read.
#[derive(Clone, Debug, Default)]
pub struct RunData {
    pub dir: PathBuf,
    pub config: RunConfig,
    /// The operations of all workloads, in the order of invocation.
    pub history: Vec<Op>,
    pub nemesis: Vec<FaultRecord>,
    /// The raft states of each server, in time order.
    pub dumps: BTreeMap<String, Vec<Dump>>,
    pub samples: Vec<Sample>,
    pub exits: Vec<Exit>,
    pub markers: Vec<Marker>,
    /// The server logs by file name. Checkers read them line by line.
    pub logs: BTreeMap<String, PathBuf>,
}

impl RunData {
    /// Loads the folder of a test run.
    ///
    /// # Errors
    /// When `config.json` is missing or a line cannot be parsed. An incomplete last line is ignored: the harness may
    /// have been killed.
    pub fn load(dir: &Path) -> Result<Self> {
        let config = fs::read(dir.join("config.json"))
            .with_context(|| format!("{} is not the folder of a run: cannot read config.json", dir.display()))?;
        let mut dumps = BTreeMap::new();
        for (name, path) in files(&dir.join("dumps"))? {
            let server = name.trim_end_matches(".jsonl").to_owned();
            dumps.insert(server, lines(&path)?);
        }
        Ok(Self {
            dir: dir.to_owned(),
            config: serde_json::from_slice(&config).context("config.json")?,
            history: pair(lines(&dir.join("history.jsonl"))?),
            nemesis: lines(&dir.join("nemesis.jsonl"))?,
            dumps,
            samples: lines(&dir.join("samples.jsonl"))?,
            exits: lines(&dir.join("exits.jsonl"))?,
            markers: lines(&dir.join("markers.jsonl"))?,
            logs: files(&dir.join("logs"))?,
        })
    }

    /// The operations of a workload, in the order of invocation.
    pub fn of<'a>(&'a self, workload: &'a str) -> impl Iterator<Item = &'a Op> + 'a {
        self.history.iter().filter(move |op| op.workload() == workload)
    }

    /// The part of the record that concerns these servers: their operations, raft states and samples.
    fn restricted_to(&self, servers: &[String]) -> Self {
        let mut part = self.clone();
        part.config.servers.retain(|server| servers.contains(server));
        part.config.servers_at_end.retain(|server| servers.contains(server));
        part.history.retain(|op| servers.contains(&op.server));
        part.dumps.retain(|server, _| servers.contains(server));
        part.samples.retain(|sample| servers.contains(&sample.server));
        part
    }

    /// The record of each raft cluster that the servers of a datacenter have formed: one, and another one after each
    /// loss of all their data.
    pub fn raft_clusters<'a>(&'a self, servers: &'a [String]) -> impl Iterator<Item = Self> + 'a {
        let losses_before = |server: &str, boot: u64| {
            let losses = self.exits.iter().filter(|exit| exit.why == Exit::CLUSTER_LOST);
            losses.filter(|exit| exit.server == server && exit.boot < boot).count()
        };
        (0..=servers.first().map_or(0, |server| losses_before(server, u64::MAX))).map(move |losses| {
            let mut part = self.restricted_to(servers);
            for (server, dumps) in &mut part.dumps {
                dumps.retain(|dump| losses_before(server, dump.boot) == losses);
            }
            part
        })
    }

    /// The latest time in the record of the test run.
    #[must_use]
    pub fn last_ns(&self) -> u64 {
        let ops = self.history.iter().map(|op| op.return_ns.unwrap_or(op.invoke_ns)).max();
        ops.unwrap_or_default().max(self.config.end_ns)
    }
}

fn files(dir: &Path) -> Result<BTreeMap<String, PathBuf>> {
    if !dir.is_dir() {
        return Ok(BTreeMap::new());
    }
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).with_context(|| format!("read {}", dir.display()))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            found.insert(entry.file_name().to_string_lossy().into_owned(), entry.path());
        }
    }
    Ok(found)
}

fn lines<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>> {
    if !path.exists() {
        return Ok(Vec::new());
    }
    let file = fs::File::open(path).with_context(|| format!("open {}", path.display()))?;
    let texts = BufReader::new(file).split(b'\n').collect::<Result<Vec<_>, _>>()?;
    let mut parsed = Vec::with_capacity(texts.len());
    for (at, text) in texts.iter().enumerate() {
        match serde_json::from_slice(text) {
            Ok(value) => parsed.push(value),
            Err(_) if at + 1 == texts.len() => {}
            Err(error) => return Err(error).with_context(|| format!("{}:{}", path.display(), at + 1)),
        }
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;
    use crate::history::{Meta, OpResult, Recorder};

    #[test]
    fn a_recorded_run_can_be_loaded_despite_an_incomplete_last_line() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("config.json"), r#"{"scenario":"S1","seed":7}"#).unwrap();
        let recorder = Recorder::create(dir.path()).unwrap();
        let process = recorder.new_process();
        let op = recorder.invoke(process, "s1", "register.write", "k", json!(1));
        op.end(OpResult::Ok(json!(true)), Meta { term: None, log_index: Some(9) });
        let _lost = recorder.invoke(process, "s1", "register.write", "k", json!(2));
        let path = dir.path().join("history.jsonl");
        let mut text = fs::read_to_string(&path).unwrap();
        text.push_str("{\"event\":\"ret");
        fs::write(&path, text).unwrap();

        let run = RunData::load(dir.path()).unwrap();
        assert_eq!(run.config.seed, 7);
        assert_eq!(run.history.len(), 2);
        assert_eq!(run.history[0].log_index, Some(9));
        assert!(run.history[1].doubtful());
    }
}
