//! The thread that writes the audit log to files, the journal or standard output.

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use weft_host::audit::{Audit, AuditLog, Record};
use weft_settings::{AuditSink, LogFile};

use super::rotation;

/// The records of this time share their system calls. A killed agent loses them.
const INTERVAL: Duration = Duration::from_millis(100);

/// How long a sink may block a record for the journal, or the end of the agent.
const SINK_WAIT_MAX: Duration = Duration::from_secs(2);

/// Writes the audit log until it is dropped, and then the rest.
pub(crate) struct AuditWriter {
    stop: SyncSender<()>,
    /// Closed when the thread ends.
    running: Mutex<Receiver<()>>,
}

impl AuditWriter {
    pub(crate) fn start(log: AuditLog, sinks: &[AuditSink]) -> io::Result<Self> {
        let (stop, stopped) = mpsc::sync_channel(1);
        let (alive, running) = mpsc::sync_channel(0);
        let mut sinks = Vec::from_iter(sinks.iter().cloned().map(Sink::new));
        log.record(&event("start"));

        std::thread::Builder::new().name("audit".to_owned()).spawn(move || {
            let _alive = alive;
            let mut lines = Vec::new();
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                log.take(Some(Instant::now()), &mut lines);
                sinks.iter_mut().for_each(|sink| sink.deliver(&log, &lines));
            }

            log.take(None, &mut lines);
            log.encode(&event("stop"), &mut lines);
            sinks.iter_mut().for_each(|sink| sink.deliver(&log, &lines));
        })?;
        Ok(Self { stop, running: Mutex::new(running) })
    }
}

impl Drop for AuditWriter {
    fn drop(&mut self) {
        let _ = self.stop.try_send(());
        if self.running.get_mut().recv_timeout(SINK_WAIT_MAX) == Err(RecvTimeoutError::Timeout) {
            tracing::error!("the last records of the audit log are lost, because a sink blocks");
        }
    }
}

fn event(verb: &'static str) -> Record {
    Record { kind: Audit::Log, verb, object: "audit log".to_owned(), ..Record::default() }
}

struct Sink {
    settings: AuditSink,
    /// The open file, with its device and inode.
    open: Option<(File, (u64, u64))>,
    /// The age of the current file counts from here if its file system keeps no time of creation.
    rotated: SystemTime,
    /// The number of lost records of which this sink has been told.
    reported_lost: u64,
    is_failing: bool,
}

impl Sink {
    fn new(settings: AuditSink) -> Self {
        Self { settings, open: None, rotated: SystemTime::now(), reported_lost: 0, is_failing: false }
    }

    /// Writes lines, and counts those that the sink does not take. After a loss, the next lines are followed by its size.
    fn deliver(&mut self, log: &AuditLog, mut lines: &[u8]) {
        if lines.is_empty() {
            return;
        }

        if let Err(error) = self.write(&mut lines) {
            log.add_lost(split(lines).count() as u64);
            if !self.is_failing {
                tracing::error!(%error, sink = %self.path().display(), "cannot write the audit log: records are lost");
            }
            self.is_failing = true;
            return;
        }
        self.is_failing = false;

        let lost = log.lost();
        if lost > self.reported_lost {
            let mut line = Vec::new();
            log.encode(&Record { count: Some(lost - self.reported_lost), ..event("lost") }, &mut line);
            if self.write(&mut line.as_slice()).is_ok() {
                self.reported_lost = lost;
            }
        }
    }

    fn path(&self) -> &Path {
        match &self.settings {
            AuditSink::File { file, .. } => &file.path,
            AuditSink::Journal(socket) => socket,
            AuditSink::Stdout => Path::new("/dev/stdout"),
        }
    }

    /// After an error, `lines` holds those that were not written.
    fn write(&mut self, lines: &mut &[u8]) -> io::Result<()> {
        match &self.settings {
            AuditSink::File { file, mode } => {
                let mut found = fs::metadata(&file.path).ok();
                if found.as_ref().is_some_and(|found| is_due(file, found, self.rotated, lines.len())) {
                    rotation::move_aside(file)?;
                    self.rotated = SystemTime::now();
                    found = None;
                }

                // No record may go into a file that somebody has deleted or moved.
                let (mut output, found) = match (self.open.take(), found) {
                    (Some((output, id)), Some(found)) if id == (found.dev(), found.ino()) => (output, found),
                    _ => {
                        let output = open(file, *mode)?;
                        let found = output.metadata()?;
                        (output, found)
                    }
                };

                // Half a line on a full disk would spoil the next record too.
                let written = output.write_all(lines).inspect_err(|_| drop(output.set_len(found.len())));
                self.open = Some((output, (found.dev(), found.ino())));
                written
            }
            AuditSink::Journal(socket) => send_to_journal(socket, lines),
            AuditSink::Stdout => print(&mut io::stdout(), lines),
        }
    }
}

/// Whether the file must be rotated before it takes more bytes. Devices, pipes and links never are.
fn is_due(settings: &LogFile, file: &Metadata, rotated: SystemTime, more_bytes: usize) -> bool {
    let is_full = settings.bytes.is_some_and(|bytes| file.len() + more_bytes as u64 > bytes);
    let is_old = file.created().unwrap_or(rotated).elapsed().is_ok_and(|age| age >= settings.every);
    file.is_file() && file.len() > 0 && (is_full || is_old) && !settings.path.is_symlink()
}

fn open(settings: &LogFile, mode: u32) -> io::Result<File> {
    match OpenOptions::new().append(true).open(&settings.path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        opened => return opened,
    }

    fs::create_dir_all(rotation::directory(settings))?;
    let file = OpenOptions::new().append(true).create(true).mode(mode).open(&settings.path)?;
    // The umask of the service would keep a log shipper out.
    file.set_permissions(Permissions::from_mode(mode))?;
    Ok(file)
}

/// Writes whole lines in pieces that a pipe does not split, because the agent's own log may use the same pipe.
fn print(output: &mut io::Stdout, lines: &mut &[u8]) -> io::Result<()> {
    const PIPE_BUF: usize = 4096;

    while !lines.is_empty() {
        let mut length = 0;
        for line in split(lines) {
            if length > 0 && length + line.len() > PIPE_BUF {
                break;
            }
            length += line.len();
        }
        output.write_all(&lines[..length])?;
        *lines = &lines[length..];
    }
    Ok(())
}

/// Sends each line as an entry in the journal's native protocol.
fn send_to_journal(path: &Path, lines: &mut &[u8]) -> io::Result<()> {
    const FIELDS: &[u8] = b"SYSLOG_IDENTIFIER=weft-audit\nPRIORITY=6\nMESSAGE=";

    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SINK_WAIT_MAX))?;
    socket.connect(path)?;

    let all: &[u8] = lines;
    for line in split(all) {
        socket.send(&[FIELDS, line].concat())?;
        *lines = &lines[line.len()..];
    }
    Ok(())
}

fn split(lines: &[u8]) -> impl Iterator<Item = &[u8]> {
    lines.split_inclusive(|byte| *byte == b'\n')
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use tempfile::TempDir;
    use weft_settings::KeptFiles;

    use super::*;

    fn log() -> AuditLog {
        AuditLog::new("dc1".into(), "n1".into())
    }

    #[test]
    fn files_stay_within_their_limits_and_a_restart_rotates_none() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("new/audit.json");
        let file = LogFile { path: path.clone(), bytes: Some(4), every: Duration::MAX, kept: KeptFiles::Newest(1) };
        for line in ["1\n", "2\n", "3\n", "4\n", "5\n"] {
            Sink::new(AuditSink::File { file: file.clone(), mode: 0o660 }).deliver(&log(), line.as_bytes());
        }

        let rotated = rotation::existing_files(&file).into_iter().map(|path| fs::read_to_string(path).unwrap());
        assert_eq!(Vec::from_iter(rotated), ["3\n4\n"]);
        assert_eq!(fs::read_to_string(&path).unwrap(), "5\n");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o660);
    }

    #[test]
    fn a_file_that_is_moved_or_replaced_gets_no_further_records() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("audit.json");
        let moved = dir.path().join("moved");
        let file = LogFile { path: path.clone(), bytes: None, every: Duration::MAX, kept: KeptFiles::All };
        let mut sink = Sink::new(AuditSink::File { file, mode: 0o600 });
        sink.deliver(&log(), b"1\n");

        fs::rename(&path, &moved).unwrap();
        sink.deliver(&log(), b"2\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), "2\n");

        fs::rename(&moved, &path).unwrap();
        sink.deliver(&log(), b"3\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), "1\n3\n");
    }

    #[test]
    fn lost_records_are_counted_and_reported_when_the_sink_is_back() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("socket");
        let log = log();
        let mut sink = Sink::new(AuditSink::Journal(path.clone()));
        sink.deliver(&log, b"1\n2\n");
        assert_eq!(log.lost(), 2);

        let journal = UnixDatagram::bind(path).unwrap();
        journal.set_nonblocking(true).unwrap();
        sink.deliver(&log, b"3\n");
        let receive = || {
            let mut entry = [0; 1024];
            let length = journal.recv(&mut entry).unwrap();
            String::from_utf8_lossy(&entry[..length]).into_owned()
        };
        assert_eq!(receive(), "SYSLOG_IDENTIFIER=weft-audit\nPRIORITY=6\nMESSAGE=3\n");
        let report = receive();
        assert!(report.contains(r#""verb":"lost""#) && report.contains(r#""count":2"#), "{report}");
    }
}
