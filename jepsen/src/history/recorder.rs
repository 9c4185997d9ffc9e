//! Writes the history of a test run while it goes on. The recorder owns the only clock of the run.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;

use super::dump::{Marker, MarkerKind};
use super::event::Event;
use super::op::OpResult;

/// A file of JSON lines that several tasks can append to.
#[derive(Debug)]
pub struct JsonLines {
    file: Mutex<BufWriter<File>>,
}

impl JsonLines {
    /// Creates an empty file, and its directory if necessary.
    ///
    /// # Errors
    /// When the file cannot be created.
    pub fn create(path: &Path) -> Result<Self> {
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
        }
        let file = File::create(path).with_context(|| format!("create {}", path.display()))?;
        Ok(Self { file: Mutex::new(BufWriter::new(file)) })
    }

    /// Appends one line and flushes it at once, so that the record survives a crash of the harness.
    ///
    /// # Errors
    /// When the line cannot be written.
    pub fn write(&self, line: &impl Serialize) -> Result<()> {
        let mut bytes = serde_json::to_vec(line)?;
        bytes.push(b'\n');
        let mut file = self.file.lock();
        file.write_all(&bytes)?;
        file.flush()?;
        Ok(())
    }
}

/// Records the history of a test run. Clones share the same files and clock.
#[derive(Clone, Debug)]
pub struct Recorder {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    zero: Instant,
    next_op: AtomicU64,
    next_process: AtomicU64,
    history: JsonLines,
    markers: JsonLines,
    broken: Mutex<Option<String>>,
    failed: AtomicBool,
}

/// The raft term and the index that a response reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    pub term: Option<u64>,
    pub log_index: Option<u64>,
}

/// An operation in progress. If it is dropped without an end, it stays indeterminate.
#[derive(Debug)]
#[must_use]
pub struct Pending {
    recorder: Recorder,
    index: u64,
}

impl Recorder {
    /// Creates `history.jsonl` and `markers.jsonl` in the run's folder and starts the clock.
    ///
    /// # Errors
    /// When the files cannot be created.
    pub fn create(dir: &Path) -> Result<Self> {
        let shared = Shared {
            zero: Instant::now(),
            next_op: AtomicU64::new(0),
            next_process: AtomicU64::new(0),
            history: JsonLines::create(&dir.join("history.jsonl"))?,
            markers: JsonLines::create(&dir.join("markers.jsonl"))?,
            broken: Mutex::new(None),
            failed: AtomicBool::new(false),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Nanoseconds since the recorder was created. All timestamps of a run come from here.
    #[must_use]
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.shared.zero.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// A new process id.
    #[must_use]
    pub fn new_process(&self) -> u64 {
        self.shared.next_process.fetch_add(1, Ordering::Relaxed)
    }

    /// The number of operations that clients have begun so far in the test run.
    #[must_use]
    pub fn invoked(&self) -> u64 {
        self.shared.next_op.load(Ordering::Relaxed)
    }

    /// Records the invocation of an operation. Call it before the first byte of the request is sent.
    pub fn invoke(&self, process: u64, server: &str, kind: &str, key: &str, input: Value) -> Pending {
        let index = self.shared.next_op.fetch_add(1, Ordering::Relaxed);
        let event = Event::Invoke {
            index,
            process,
            kind: kind.to_owned(),
            key: key.to_owned(),
            input,
            ns: self.now_ns(),
            server: server.to_owned(),
        };
        self.keep(self.shared.history.write(&event));
        Pending { recorder: self.clone(), index }
    }

    /// Records an event that is not the outcome of an operation: a failure of the harness, or a response in an unknown
    /// format.
    pub fn mark(&self, kind: MarkerKind, what: impl Into<String>) {
        if kind == MarkerKind::Harness {
            self.shared.failed.store(true, Ordering::Relaxed);
        }
        let marker = Marker { ns: self.now_ns(), kind, what: what.into(), detail: Default::default() };
        self.keep(self.shared.markers.write(&marker));
    }

    /// Whether the harness itself has failed. Then load and faults should end.
    #[must_use]
    pub fn failed(&self) -> bool {
        self.shared.failed.load(Ordering::Relaxed)
    }

    /// Why the record of the test run is incomplete; `None`: no write to its files has failed. A run with an incomplete
    /// record must not pass.
    #[must_use]
    pub fn broken(&self) -> Option<String> {
        self.shared.broken.lock().clone()
    }

    fn keep(&self, written: Result<()>) {
        if let Err(error) = written {
            self.shared.broken.lock().get_or_insert_with(|| format!("{error:#}"));
        }
    }
}

impl Pending {
    /// Records the end of the operation. Call it after the last byte of the response was read.
    pub fn end(self, outcome: OpResult, meta: Meta) {
        let event = Event::Return {
            index: self.index,
            ns: self.recorder.now_ns(),
            outcome,
            term: meta.term,
            log_index: meta.log_index,
        };
        self.recorder.keep(self.recorder.shared.history.write(&event));
    }
}
