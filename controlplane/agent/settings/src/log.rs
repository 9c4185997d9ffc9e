//! The `log_*` keys: the log level, format and files.

use std::path::PathBuf;
use std::time::Duration;

use super::draft::Draft;

/// Consul's default of `log_rotate_duration`.
const ROTATED_EVERY: Duration = Duration::from_secs(24 * 3600);

/// The log settings.
#[derive(Clone, Debug)]
pub struct Log {
    pub level: tracing::Level,
    pub json: bool,
    /// Log files, in addition to standard error.
    pub file: Option<LogFile>,
}

/// Log files and their rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFile {
    /// The path of the log files, whose names also contain the time of creation. If it is a directory, the files get
    /// the default name.
    pub path: PathBuf,
    /// Rotate the log file at this size in bytes; `None`: no limit.
    pub bytes: Option<u64>,
    /// Rotate at this age.
    pub every: Duration,
    pub kept: KeptFiles,
}

/// How many rotated log files are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptFiles {
    /// All, unless the cluster's setting `limit_log_files` limits their size.
    Unset,
    All,
    Newest(usize),
}

impl KeptFiles {
    /// As in Consul, 0 keeps all rotated files, and a negative number none.
    pub(super) fn of(files_max: i64) -> Self {
        match files_max {
            0 => Self::All,
            count => Self::Newest(usize::try_from(count).unwrap_or(0)),
        }
    }
}

/// The configured values of the `log_*` keys; `None`: the key is not set.
#[derive(Debug, Default)]
pub(super) struct LogDraft {
    pub(super) level: Option<tracing::Level>,
    pub(super) json: Option<bool>,
    pub(super) file: Option<PathBuf>,
    pub(super) bytes: Option<i64>,
    pub(super) every: Option<Duration>,
    pub(super) files_max: Option<i64>,
}

pub(super) fn settings(draft: &mut Draft) -> Log {
    let LogDraft { level, json, file, bytes, every, files_max } = &draft.log;
    let rotates = bytes.is_some() || every.is_some() || files_max.is_some();
    if file.is_none() && rotates {
        let keys = "log_rotate_bytes, log_rotate_duration, log_rotate_max_files";
        draft.notes.push(format!("{keys}: have no effect without log_file"));
    }

    let kept = files_max.map_or(KeptFiles::Unset, KeptFiles::of);
    let file = file.clone().map(|path| LogFile {
        path,
        bytes: bytes.and_then(|bytes| u64::try_from(bytes).ok()).filter(|bytes| *bytes > 0),
        every: every.filter(|every| !every.is_zero()).unwrap_or(ROTATED_EVERY),
        kept,
    });
    Log { level: level.unwrap_or(tracing::Level::INFO), json: *json == Some(true), file }
}
