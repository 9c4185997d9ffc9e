//! Logging to standard error, to files if configured, and to clients of `/v1/agent/monitor`.

mod audit;
mod monitor;
mod rotation;

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::Level;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, reload};
use weft_settings::{KeptFiles, Log, LogFile};

pub(crate) use audit::AuditWriter;
pub(crate) use monitor::Monitors;
use rotation::Files;
pub(crate) use rotation::{directory, existing_files};

/// The size of the rotated files that the setting `limit_log_files` keeps.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// A log filter that can be changed at run time.
type Filter = reload::Handle<Targets, Registry>;

/// A handle on the process's log. The default value has no log: changing its level has no effect.
#[derive(Clone, Default)]
pub(crate) struct Logging {
    filters: Vec<Filter>,
    pub(crate) monitors: Monitors,
    file: Option<LogFile>,
    /// The cluster's setting `limit_log_files`; off until it is known.
    limits_files: Arc<AtomicBool>,
}

impl Logging {
    pub(crate) fn set_limits_files(&self, limits_files: bool) {
        self.limits_files.store(limits_files, Ordering::Relaxed);
    }

    /// Deletes the oldest log files, if the cluster limits them and the agent has no limit of its own. Blocks.
    pub(crate) fn sweep(&self) {
        if let Some(file) = &self.file
            && file.kept == KeptFiles::Unset
            && self.limits_files.load(Ordering::Relaxed)
            && let Err(error) = rotation::trim(file, FILE_BYTES_MAX)
        {
            tracing::warn!(%error, "cannot delete old log files");
        }
    }

    /// Changes the log level of standard error and of the log files.
    pub(crate) fn set(&self, level: Level) {
        for handle in &self.filters {
            if let Err(error) = handle.reload(filter(level)) {
                tracing::warn!(%error, "cannot change the log level");
            }
        }
    }
}

/// Sets up logging for the process. A second call changes nothing.
///
/// # Errors
/// The log file cannot be opened.
pub(crate) fn init(config: &Log, is_consul: bool) -> io::Result<Logging> {
    let (stderr, handle) = reload::Layer::new(filter(config.level));
    let layer = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    let layer =
        if config.json { layer.json().boxed() } else { layer.with_ansi(std::io::stderr().is_terminal()).boxed() };
    let monitors = Monitors::default();
    let mut layers = monitors.layers(is_consul);
    layers.push(layer.with_filter(stderr).boxed());
    let mut filters = vec![handle];
    if let Some(settings) = &config.file {
        let (level, handle) = reload::Layer::new(filter(config.level));
        let layer = tracing_subscriber::fmt::layer().with_writer(Arc::new(Files::open(settings)?)).with_ansi(false);
        let layer = if config.json { layer.json().boxed() } else { layer.boxed() };
        layers.push(layer.with_filter(level).boxed());
        filters.push(handle);
    }
    // Setting the subscriber fails if the process already has one, for example in tests: keep that one.
    match tracing_subscriber::registry().with(layers).try_init() {
        Ok(()) => Ok(Logging { filters, monitors, file: config.file.clone(), limits_files: Arc::default() }),
        Err(_) => Ok(Logging::default()),
    }
}

fn filter(level: Level) -> Targets {
    // Libraries log internal details: show those only at the level TRACE.
    let others = if level == Level::TRACE { Level::DEBUG } else { Level::WARN };
    // At every start, openraft warns about conditions that it resolves itself.
    let raft = if level >= Level::DEBUG { others } else { Level::ERROR };
    // openraft logs each request to a stopped Raft core; the callers handle and report that error themselves.
    let asked = if level >= Level::DEBUG { LevelFilter::from_level(others) } else { LevelFilter::OFF };
    Targets::new()
        .with_default(others)
        .with_target("openraft", raft)
        .with_target("openraft::raft::raft_inner", asked)
        .with_target("openraft::raft::stream_append", asked)
        .with_target("weft", level)
}

/// A log filter that disables all lines.
fn disabled() -> Targets {
    Targets::new().with_default(LevelFilter::OFF)
}
