//! A thread that writes access log lines to one destination. The data path only appends lines to a bounded queue; those
//! that do not fit are dropped and counted.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::settings::Sink;

/// The maximum size of the queue of unwritten access log lines.
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// How long the writer thread collects lines before it writes them, so that a busy proxy does not wake it for each
/// line.
const GATHER: Duration = Duration::from_millis(10);

/// The shortest time between two warnings about access log lines that were not written.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Writes access log lines to one destination. Its thread ends after the `Writer` is dropped.
pub(super) struct Writer(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    /// Wakes the thread that writes the access log: the queue has new lines, or is closed.
    filled: Condvar,
    /// Wakes [`Writer::finish`]: all queued access log lines are written.
    emptied: Condvar,
}

#[derive(Default)]
struct Queue {
    /// The queued log lines, one after the other.
    lines: Vec<u8>,
    /// The number of log lines that were dropped because the queue was full.
    lost: u64,
    /// The writer thread has taken access log lines from the queue, and has not written them yet.
    is_writing: bool,
    is_closed: bool,
}

impl Writer {
    /// # Errors
    /// The writer thread cannot be started.
    pub(super) fn start(sink: Sink) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let of_thread = Arc::clone(&shared);
        std::thread::Builder::new().name("access-log".to_owned()).spawn(move || run(&of_thread, &sink))?;
        Ok(Self(shared))
    }

    /// Adds an access log line to the queue, without waiting for it to be written.
    pub(super) fn write(&self, line: &[u8]) {
        let mut queue = self.0.queue.lock();
        if queue.lines.len() + line.len() > QUEUE_BYTES_MAX {
            queue.lost += 1;
            return;
        }
        let was_empty = queue.lines.is_empty();
        queue.lines.extend_from_slice(line);
        drop(queue);
        if was_empty {
            self.0.filled.notify_one();
        }
    }

    /// Waits until all queued access log lines are written, or until the time `until`. Blocks.
    pub(super) fn finish(&self, until: Instant) {
        let mut queue = self.0.queue.lock();
        while queue.is_writing || !queue.lines.is_empty() {
            if self.0.emptied.wait_until(&mut queue, until).timed_out() {
                return;
            }
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.filled.notify_one();
    }
}

/// The writer thread: writes access log lines until the queue is closed and empty.
fn run(shared: &Shared, sink: &Sink) {
    let mut target = Target::new(sink);
    let mut missing = Missing::default();
    while let Some((lines, lost)) = next(shared) {
        missing.add(lost, "the queue is full");
        if let Err(error) = target.write(&lines) {
            missing.add(count(&lines), &error.to_string());
        }
        missing.log(sink);
    }
    missing.logged_at = None;
    missing.log(sink);
}

fn count(lines: &[u8]) -> u64 {
    lines.iter().map(|byte| u64::from(*byte == b'\n')).sum()
}

/// Waits for queued access log lines, and returns them with the number of dropped ones; `None`: the queue is closed and
/// empty.
fn next(shared: &Shared) -> Option<(Vec<u8>, u64)> {
    let mut queue = shared.queue.lock();
    queue.is_writing = false;
    if queue.lines.is_empty() {
        shared.emptied.notify_all();
    }
    while queue.lines.is_empty() && !queue.is_closed {
        shared.filled.wait(&mut queue);
    }
    if !queue.is_closed {
        // During this wait, more lines collect in the queue. Only dropping the `Writer` interrupts it.
        shared.filled.wait_for(&mut queue, GATHER);
    }
    if queue.lines.is_empty() {
        return None;
    }
    queue.is_writing = true;
    Some((std::mem::take(&mut queue.lines), std::mem::take(&mut queue.lost)))
}

/// The number of log lines that were not written, the reason, and when a warning last reported them.
#[derive(Default)]
struct Missing {
    lines: u64,
    why: String,
    logged_at: Option<Instant>,
}

impl Missing {
    fn add(&mut self, lines: u64, why: &str) {
        if lines > 0 {
            self.lines += lines;
            why.clone_into(&mut self.why);
        }
    }

    fn log(&mut self, sink: &Sink) {
        if self.lines > 0 && self.logged_at.is_none_or(|logged_at| logged_at.elapsed() > LOG_EVERY) {
            tracing::warn!(lines = self.lines, "access log lines were not written to {sink}: {}", self.why);
            *self = Self { logged_at: Some(Instant::now()), ..Self::default() };
        }
    }
}

/// The opened destination of the access log lines.
enum Target<'a> {
    Stdout,
    Stderr,
    File {
        path: &'a Path,
        /// The open access log file, with its device and inode numbers.
        open: Option<(File, (u64, u64))>,
    },
}

impl<'a> Target<'a> {
    fn new(sink: &'a Sink) -> Self {
        match sink {
            Sink::Stdout => Self::Stdout,
            Sink::Stderr => Self::Stderr,
            Sink::File(path) => Self::File { path, open: None },
        }
    }

    /// Appends `lines` to the log. A file is opened on first use, and again after it was renamed or deleted.
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        match self {
            Self::Stdout => {
                let mut stdout = io::stdout().lock();
                stdout.write_all(lines)?;
                stdout.flush()
            }
            Self::Stderr => io::stderr().lock().write_all(lines),
            Self::File { path, open } => {
                // If the inode at the path differs from that of the open file, log rotation has renamed the file:
                // create a new one.
                let identity = |metadata: std::fs::Metadata| (metadata.dev(), metadata.ino());
                let at_path = std::fs::metadata(*path).map(identity).ok();
                let needs_opening = open.as_ref().is_none_or(|(_, opened)| Some(*opened) != at_path);
                if needs_opening {
                    *open = None;
                    let file = OpenOptions::new().create(true).append(true).open(*path)?;
                    let opened = identity(file.metadata()?);
                    *open = Some((file, opened));
                }

                open.as_mut().map_or(Ok(()), |(file, _)| file.write_all(lines))
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;

    use super::*;

    /// A directory that is removed when the test ends.
    struct Directory(std::path::PathBuf);

    impl Directory {
        fn new(name: &str) -> Self {
            let path = std::env::temp_dir().join(format!("weft-access-log-{name}-{}", std::process::id()));
            fs::create_dir_all(&path).unwrap();
            Self(path)
        }
    }

    impl Drop for Directory {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(30)
    }

    #[test]
    fn lines_are_appended_and_follow_a_rotation() {
        let directory = Directory::new("rotation");
        let path = directory.0.join("access.log");
        let old = directory.0.join("access.log.1");
        fs::write(&path, "before\n").unwrap();
        let writer = Writer::start(Sink::File(path.clone())).unwrap();
        writer.write(b"one\n");
        writer.write(b"two\n");
        writer.finish(soon());
        fs::rename(&path, &old).unwrap();
        writer.write(b"three\n");
        writer.finish(soon());
        assert_eq!(fs::read_to_string(old).unwrap(), "before\none\ntwo\n");
        assert_eq!(fs::read_to_string(path).unwrap(), "three\n");
    }

    #[test]
    fn lines_that_do_not_fit_are_counted_without_waiting() {
        // This `Writer` has no thread that would empty the queue.
        let writer = Writer(Arc::default());
        let line = vec![b'x'; QUEUE_BYTES_MAX / 2];
        for _ in 0..5 {
            writer.write(&line);
        }
        let queue = writer.0.queue.lock();
        assert_eq!((queue.lines.len(), queue.lost), (QUEUE_BYTES_MAX, 3));
    }

    #[test]
    fn lines_are_written_before_the_thread_ends() {
        let directory = Directory::new("end");
        let path = directory.0.join("access.log");
        let writer = Writer::start(Sink::File(path.clone())).unwrap();
        writer.write(b"last\n");
        let shared = Arc::clone(&writer.0);
        drop(writer);
        Writer(shared).finish(soon());
        assert_eq!(fs::read_to_string(path).unwrap(), "last\n");
    }
}
