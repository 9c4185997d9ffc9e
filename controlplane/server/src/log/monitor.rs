//! `/v1/agent/monitor`: streams the log to clients. For a client that reads too slowly, lines that do not fit into its
//! queue are dropped, and it receives their number.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{Event, Level, Metadata};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::{self, FmtContext, FormatEvent, FormatFields as _, MakeWriter};
use tracing_subscriber::layer::Layer;
use tracing_subscriber::{Registry, reload};
use weft_host::{Logs, TooManyLogStreams};
use weft_metrics::limits::{Limit, Measure, Usage, watched};

use super::{Filter, disabled, filter};

/// The maximum number of queued log lines per client of `/v1/agent/monitor`, as in Consul.
const QUEUE: usize = 512;
/// The maximum number of concurrent clients of `/v1/agent/monitor`: each needs a queue, and debug logging costs CPU
/// time.
const FOLLOWERS_MAX: usize = 32;

/// Serializes changes of log filters. `tracing` has one maximum level for the process, and concurrent changes could
/// leave a wrong one.
static CHANGING: Mutex<()> = Mutex::new(());

/// All clients of `/v1/agent/monitor`. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Monitors {
    text: FormatMonitors,
    json: FormatMonitors,
}

/// The clients of `/v1/agent/monitor` that get the log in one format, text or JSON.
#[derive(Clone)]
struct FormatMonitors(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The log filter for the most verbose client; `None`: logging is not set up.
    filter: Mutex<Option<Filter>>,
    followers: Mutex<Vec<Follower>>,
}

#[derive(Clone)]
struct Follower {
    level: Level,
    filter: Targets,
    lines: mpsc::Sender<Bytes>,
    dropped: Arc<Mutex<usize>>,
}

impl Monitors {
    /// The `tracing` layers for both formats of `/v1/agent/monitor`. They are disabled while there is no client.
    pub(super) fn layers(&self, is_consul: bool) -> Vec<Box<dyn Layer<Registry> + Send + Sync>> {
        let text = fmt::layer().with_ansi(false).with_writer(self.text.clone());
        let text = if is_consul { text.event_format(ConsulLine).boxed() } else { text.boxed() };
        let json = fmt::layer().json().with_writer(self.json.clone());
        vec![text.with_filter(self.text.reloadable()).boxed(), json.with_filter(self.json.reloadable()).boxed()]
    }
}

/// A line of the log with its level in brackets, which Consul's tools search for.
struct ConsulLine;

impl FormatEvent<Registry, DefaultFields> for ConsulLine {
    fn format_event(
        &self,
        context: &FmtContext<'_, Registry, DefaultFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        SystemTime.format_time(&mut writer)?;
        write!(writer, " [{}] {}: ", event.metadata().level(), event.metadata().target())?;
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

impl Logs for Monitors {
    fn follow(&self, level: Level, json: bool) -> Result<BoxStream<'static, Bytes>, TooManyLogStreams> {
        let monitors = if json { &self.json } else { &self.text };
        monitors.follow(level, json)
    }
}

impl Default for FormatMonitors {
    fn default() -> Self {
        Self(watched(Shared::default()))
    }
}

impl Measure for Shared {
    fn measure(&self) -> Vec<Usage> {
        vec![Limit::LogFollowers.usage(self.followers.lock().len(), FOLLOWERS_MAX)]
    }
}

impl FormatMonitors {
    fn reloadable(&self) -> reload::Layer<Targets, Registry> {
        let (layer, handle) = reload::Layer::new(disabled());
        *self.0.filter.lock() = Some(handle);
        layer
    }

    fn follow(&self, level: Level, json: bool) -> Result<BoxStream<'static, Bytes>, TooManyLogStreams> {
        if self.0.filter.lock().is_none() {
            return Ok(stream::empty().boxed());
        }

        let (lines, receiver) = mpsc::channel(QUEUE);
        let follower = Follower { level, filter: filter(level), lines, dropped: Arc::default() };
        let dropped = Arc::clone(&follower.dropped);
        {
            let mut followers = self.0.followers.lock();
            if followers.len() >= FOLLOWERS_MAX {
                return Err(TooManyLogStreams);
            }
            followers.push(follower);
        }
        self.update_filter();

        let guard = FollowerGuard { monitors: self.clone(), dropped };
        let lines = ReceiverStream::new(receiver).flat_map(move |line| {
            let message = match std::mem::take(&mut *guard.dropped.lock()) {
                0 => None,
                count => Some(dropped_lines_message(count, json)),
            };
            stream::iter([Some(line), message].into_iter().flatten())
        });
        Ok(lines.boxed())
    }

    /// Sets the log filter to the most verbose level that a client requested.
    fn update_filter(&self) {
        let _alone = CHANGING.lock();
        let level = self.0.followers.lock().iter().map(|follower| follower.level).max();
        let Some(handle) = self.0.filter.lock().clone() else { return };
        if let Err(error) = handle.reload(level.map_or_else(disabled, filter)) {
            tracing::warn!(%error, "cannot change the log level of /v1/agent/monitor");
        }
    }
}

/// Removes a client of `/v1/agent/monitor` when dropped.
struct FollowerGuard {
    monitors: FormatMonitors,
    dropped: Arc<Mutex<usize>>,
}

impl Drop for FollowerGuard {
    fn drop(&mut self) {
        self.monitors.0.followers.lock().retain(|follower| !Arc::ptr_eq(&follower.dropped, &self.dropped));
        self.monitors.update_filter();
    }
}

fn dropped_lines_message(count: usize, json: bool) -> Bytes {
    let text = format!("{count} log lines were dropped: the client reads too slowly");
    let line = if json { serde_json::json!({"level": "WARN", "fields": {"message": text}}).to_string() } else { text };
    Bytes::from(line + "\n")
}

/// Writes one log line to all clients of `/v1/agent/monitor` that requested its level.
pub(crate) struct FollowerWriter(Vec<Follower>);

impl io::Write for FollowerWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let bytes = Bytes::copy_from_slice(line);
        for follower in &self.0 {
            if follower.lines.try_send(bytes.clone()).is_err() {
                *follower.dropped.lock() += 1;
            }
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for FormatMonitors {
    type Writer = FollowerWriter;

    fn make_writer(&'a self) -> FollowerWriter {
        FollowerWriter(self.0.followers.lock().clone())
    }

    fn make_writer_for(&'a self, meta: &Metadata<'_>) -> FollowerWriter {
        let followers = self.0.followers.lock();
        FollowerWriter(
            followers
                .iter()
                .filter(|follower| follower.filter.would_enable(meta.target(), meta.level()))
                .cloned()
                .collect(),
        )
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures::FutureExt as _;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    fn text(line: Option<Option<Bytes>>) -> String {
        String::from_utf8(line.unwrap().unwrap().to_vec()).unwrap()
    }

    /// Runs one test at a time, because the maximum level of `tracing` is global.
    fn logged(monitors: &Monitors, what: impl FnOnce()) {
        static ALONE: Mutex<()> = Mutex::new(());
        let _alone = ALONE.lock();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(monitors.layers(false)), what);
    }

    #[test]
    fn each_follower_gets_new_lines_of_its_level_in_its_format() {
        let monitors = Monitors::default();
        logged(&monitors, || {
            tracing::error!(target: "weft", "before");
            let mut quiet = monitors.follow(Level::WARN, false).unwrap();
            let mut curious = monitors.follow(Level::DEBUG, true).unwrap();
            tracing::debug!(target: "weft", "small");
            tracing::warn!(target: "weft", "big");
            assert!(text(quiet.next().now_or_never()).ends_with(" WARN weft: big\n"));
            assert_eq!(quiet.next().now_or_never(), None);
            let line: serde_json::Value = serde_json::from_str(&text(curious.next().now_or_never())).unwrap();
            assert_eq!((&line["level"], &line["fields"]["message"]), (&"DEBUG".into(), &"small".into()));
            drop(curious);
            assert!(!tracing::enabled!(target: "weft", Level::DEBUG), "no client needs this level any more");
        });
    }

    #[test]
    fn a_slow_follower_receives_the_number_of_dropped_lines() {
        let monitors = Monitors::default();
        logged(&monitors, || {
            let mut slow = monitors.follow(Level::INFO, false).unwrap();
            for _ in 0..QUEUE + 7 {
                tracing::info!(target: "weft", "line");
            }
            assert!(text(slow.next().now_or_never()).ends_with(" INFO weft: line\n"));
            assert_eq!(text(slow.next().now_or_never()), "7 log lines were dropped: the client reads too slowly\n");
            assert!(text(slow.next().now_or_never()).ends_with(" INFO weft: line\n"));
        });
    }

    #[test]
    fn a_dropped_follower_makes_room_for_another() {
        let monitors = Monitors::default();
        logged(&monitors, || {
            let mut all: Vec<_> = (0..FOLLOWERS_MAX).map(|_| monitors.follow(Level::INFO, false).unwrap()).collect();
            assert!(monitors.follow(Level::INFO, false).is_err());
            all.pop();
            assert!(monitors.follow(Level::INFO, false).is_ok());
        });
    }
}
