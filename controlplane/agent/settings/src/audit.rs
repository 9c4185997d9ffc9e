//! The `audit` block: whether the agent keeps an audit log, and where.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Map, Value};
use weft_model::Faults;
use weft_model::decode::{spelling_hint, unknown_key};

use super::log::{KeptFiles, LogFile};
use super::{read, unix_sockets};

const FILE: &str = "audit.json";
const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";

/// Together with the current file, 512 MiB.
const ROTATE_BYTES: u64 = 32 << 20;
const ROTATED_FILES: usize = 15;

/// `rpc_enabled` has no effect: the writes of client agents are always recorded.
const KEYS: [&str; 3] = ["enabled", "rpc_enabled", "sink"];
const SINK_KEYS: [&str; 9] = [
    "delivery_guarantee",
    "format",
    "mode",
    "name",
    "path",
    "rotate_bytes",
    "rotate_duration",
    "rotate_max_files",
    "type",
];

/// Where the audit log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditSink {
    File {
        file: LogFile,
        mode: u32,
    },
    /// The socket of systemd's journal.
    Journal(PathBuf),
    Stdout,
}

/// The `audit` blocks of all sources, merged. Their content is only checked if the log is on, as in earlier releases.
#[derive(Debug, Default)]
pub(super) struct AuditDraft {
    keys: Map<String, Value>,
    sinks: Map<String, Value>,
}

impl AuditDraft {
    /// Adds the block of one source, and returns a remark about a value that is none.
    pub(super) fn add(&mut self, value: &Value) -> Option<&'static str> {
        for (key, value) in entries(value) {
            if key == "sink" {
                self.sinks.extend(entries(&value));
            }
            self.keys.insert(key, value);
        }
        (read::boolean(value) == Ok(true)).then_some("has no effect: write audit { enabled = true }")
    }

    /// The sinks; none if the log is off.
    pub(super) fn sinks(&self, data_dir: Option<&Path>, faults: &mut Faults) -> Vec<AuditSink> {
        self.read(data_dir).map_err(|fault| faults.say(format!("audit.{fault}"))).unwrap_or_default()
    }

    fn read(&self, data_dir: Option<&Path>) -> Result<Vec<AuditSink>, String> {
        let is_on = |value: &Value| if *value == 0 { Ok(false) } else { read::boolean(value) };
        if get(&self.keys, "enabled", is_on)? != Some(true) {
            return Ok(Vec::new());
        }
        check_keys(&self.keys, &KEYS)?;
        if self.keys.get("sink").is_some_and(|sink| !sink.is_object() && !sink.is_array()) {
            return Err("sink: expected a block with a name".to_owned());
        }

        if self.sinks.is_empty() {
            return Ok(vec![sink(&Map::new(), data_dir).map_err(|fault| format!("sink.{fault}"))?]);
        }
        let mut sinks = Vec::new();
        for (name, block) in &self.sinks {
            read::map(block).map_err(|_| format!("sink.{name}: expected one block, as in sink \"NAME\" {{ ... }}"))?;
            sinks.push(sink(&entries(block).collect(), data_dir).map_err(|fault| format!("sink.{name}.{fault}"))?);
        }
        Ok(sinks)
    }
}

fn sink(block: &Map<String, Value>, data_dir: Option<&Path>) -> Result<AuditSink, String> {
    check_keys(block, &SINK_KEYS)?;
    for (key, only) in [("format", "json"), ("delivery_guarantee", "best-effort")] {
        if let Some(other) = get(block, key, read::text)?.filter(|value| value != only) {
            return Err(format!("{key}: expected {only:?}, found {other:?}"));
        }
    }

    let path = get(block, "path", read::path)?;
    let path = match (get(block, "type", read::text)?.as_deref().unwrap_or("file"), path.as_deref()) {
        ("journal", path) => return Ok(AuditSink::Journal(path.unwrap_or(JOURNAL_SOCKET).into())),
        ("file", Some("/dev/stdout")) => return Ok(AuditSink::Stdout),
        ("file", Some(directory)) if directory.ends_with('/') => Path::new(directory).join(FILE),
        ("file", Some(path)) => path.into(),
        ("file", None) => data_dir.ok_or("path: an agent without data_dir needs one")?.join("audit").join(FILE),
        (other, _) => return Err(format!("type: expected \"file\" or \"journal\", found {other:?}")),
    };

    let bytes = get(block, "rotate_bytes", read::number::<u64>)?.filter(|bytes| *bytes > 0).unwrap_or(ROTATE_BYTES);
    let every =
        get(block, "rotate_duration", read::duration)?.filter(|every| !every.is_zero()).unwrap_or(Duration::MAX);
    let kept = get(block, "rotate_max_files", read::integer)?.map_or(KeptFiles::Newest(ROTATED_FILES), KeptFiles::of);
    let mode = get(block, "mode", unix_sockets::mode)?.unwrap_or(0o600);
    Ok(AuditSink::File { file: LogFile { path, bytes: Some(bytes), every, kept }, mode })
}

/// The keys of a block, or of a list of blocks, in lower case and without those that are not set.
fn entries(value: &Value) -> impl Iterator<Item = (String, Value)> {
    let blocks = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let entries = blocks.iter().filter_map(Value::as_object).flatten();
    let set = entries.filter(|(_, value)| !value.is_null() && value.as_str() != Some(""));
    set.map(|(key, value)| (key.to_ascii_lowercase(), value.clone()))
}

fn get<T>(block: &Map<String, Value>, key: &str, read: fn(&Value) -> Result<T, String>) -> Result<Option<T>, String> {
    block.get(key).map(read).transpose().map_err(|fault| format!("{key}: {fault}"))
}

fn check_keys(block: &Map<String, Value>, known: &[&'static str]) -> Result<(), String> {
    match block.keys().find(|key| !known.contains(&key.as_str())) {
        Some(key) => Err(format!("{key}: {}", unknown_key(spelling_hint(key, known.iter().copied())))),
        None => Ok(()),
    }
}
