//! Log files with rotation by size and age: `NAME-NANOSECONDS.log`. The oldest files are deleted.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use weft_raft::disk::is_no_space;
use weft_settings::{KeptFiles, LogFile};

/// The file name if `log_file` is a directory.
const NAME: &str = "weft";

/// Writes the log to files.
pub(super) struct Files {
    settings: LogFile,
    directory: PathBuf,
    /// The parts of a log file's name before and after the time.
    name: (String, String),
    /// `None` until the disk has had space for a file.
    open: Mutex<Option<Open>>,
}

struct Open {
    file: File,
    written: u64,
    since: Instant,
}

impl Files {
    /// Opens the first log file.
    pub(super) fn open(settings: &LogFile) -> io::Result<Self> {
        let (directory, name) = parts(&settings.path);
        let files = Self { settings: settings.clone(), directory, name, open: Mutex::new(None) };
        // An agent that restarts often never rotates. An old file that cannot be deleted must not prevent the start.
        drop(prune(settings));

        *files.open.lock() = match create(&files.directory, &files.name) {
            Err(error) if is_no_space(&error) => None,
            created => Some(created?),
        };
        Ok(files)
    }

    fn is_full(&self, open: &Open) -> bool {
        let full = self.settings.bytes.is_some_and(|bytes| open.written >= bytes);
        full || open.since.elapsed() >= self.settings.every
    }
}

/// Deletes the oldest log files beyond the configured number.
fn prune(settings: &LogFile) -> io::Result<()> {
    let keep = match settings.kept {
        KeptFiles::Unset | KeptFiles::All => return Ok(()),
        KeptFiles::Newest(count) => count,
    };
    let (directory, name) = parts(&settings.path);
    let files = list(&directory, &name)?;
    let stale = files.len().saturating_sub(keep);
    files.iter().take(stale).try_for_each(|(_, path)| fs::remove_file(path))
}

/// Rotates a log that is always written under the configured name.
pub(super) fn move_aside(settings: &LogFile) -> io::Result<()> {
    let (directory, name) = parts(&settings.path);
    fs::rename(&settings.path, next_path(&directory, &name))?;
    prune(settings)
}

/// Deletes the rotated log files beyond the newest `bytes_max`. The open file and the one before it always stay.
pub(super) fn trim(settings: &LogFile, bytes_max: u64) -> io::Result<()> {
    let mut newer_bytes = 0;
    for path in existing_files(settings).iter().rev().skip(1) {
        if newer_bytes >= bytes_max {
            fs::remove_file(path)?;
        } else {
            newer_bytes += fs::metadata(path)?.len();
        }
    }
    Ok(())
}

/// The directory in which the log files are created.
pub(crate) fn directory(settings: &LogFile) -> PathBuf {
    parts(&settings.path).0
}

/// The log files that an agent has created with these settings.
pub(crate) fn existing_files(settings: &LogFile) -> Vec<PathBuf> {
    let (directory, name) = parts(&settings.path);
    list(&directory, &name).unwrap_or_default().into_iter().map(|(_, path)| path).collect()
}

/// The log files with the times in their names, oldest first.
fn list(directory: &Path, (before, behind): &(String, String)) -> io::Result<Vec<(u128, PathBuf)>> {
    let time = |path: &Path| {
        let time = path.file_name()?.to_str()?.strip_prefix(before.as_str())?.strip_suffix(behind.as_str())?;
        time.strip_prefix('-').filter(|time| time.bytes().all(|byte| byte.is_ascii_digit()))?.parse().ok()
    };
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        files.extend(time(&path).map(|time| (time, path)));
    }
    files.sort();
    Ok(files)
}

/// `tracing` writes each event with one call, so that rotation never splits a line.
impl Write for &Files {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut open = self.open.lock();
        let open = match &mut *open {
            Some(open) => open,
            none @ None => none.insert(create(&self.directory, &self.name)?),
        };
        if self.is_full(open) {
            // If no new file can be created, continue with the old one.
            match prune(&self.settings).and_then(|()| create(&self.directory, &self.name)) {
                Ok(next) => *open = next,
                // Wait for the next rotation, instead of trying to create a file with every line.
                Err(_) => {
                    open.written = 0;
                    open.since = Instant::now();
                }
            }
        }
        open.file.write_all(line)?;
        open.written += line.len() as u64;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.open.lock().as_mut().map_or(Ok(()), |open| open.file.flush())
    }
}

/// The directory of the log files, and the parts of their names before and after the time.
fn parts(path: &Path) -> (PathBuf, (String, String)) {
    if path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
        return (path.to_owned(), (NAME.to_owned(), ".log".to_owned()));
    }

    let text = |part: Option<&std::ffi::OsStr>| part.map(|part| part.to_string_lossy().into_owned());
    let stem = text(path.file_stem()).unwrap_or_else(|| NAME.to_owned());
    let ending = text(path.extension()).unwrap_or_else(|| "log".to_owned());
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    (directory.to_owned(), (stem, format!(".{ending}")))
}

fn next_path(directory: &Path, name: &(String, String)) -> PathBuf {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_nanos();
    // After the clock was set back, the new file must still be the last one that is deleted.
    let newest = list(directory, name).unwrap_or_default().pop();
    let time = newest.map_or(now, |(time, _)| now.max(time.saturating_add(1)));
    let (before, behind) = name;
    directory.join(format!("{before}-{time}{behind}"))
}

fn create(directory: &Path, name: &(String, String)) -> io::Result<Open> {
    let path = next_path(directory, name);
    let file = OpenOptions::new().append(true).create(true).mode(0o640).open(path)?;
    Ok(Open { written: file.metadata()?.len(), file, since: Instant::now() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn settings(path: PathBuf, bytes: Option<u64>, kept: KeptFiles) -> LogFile {
        LogFile { path, bytes, every: Duration::from_secs(3600), kept }
    }

    #[test]
    fn a_file_from_before_the_clock_was_set_back_is_deleted_first() {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("a-9000000000000000000.log"), "early\n").unwrap();
        let files = Files::open(&settings(dir.path().join("a.log"), Some(1), KeptFiles::Newest(1))).unwrap();
        for line in ["one\n", "two\n"] {
            (&files).write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(texts(&dir), ["one\n", "two\n"]);
    }

    /// The contents of all log files, sorted by name.
    fn texts(dir: &TempDir) -> Vec<String> {
        let mut files: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.sort();
        files.iter().map(|file| fs::read_to_string(file).unwrap()).collect()
    }

    #[test]
    fn a_full_file_is_rotated_and_the_oldest_are_deleted() {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("a-mine.log"), "not the log's").unwrap();
        let files = Files::open(&settings(dir.path().join("a.log"), Some(4), KeptFiles::Newest(2))).unwrap();
        for line in ["one\n", "two\n", "three\n", "four\n"] {
            (&files).write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(texts(&dir), ["two\n", "three\n", "four\n", "not the log's"]);
    }

    #[test]
    fn no_file_is_deleted_if_all_are_kept() {
        let dir = TempDir::new().unwrap();
        let files = Files::open(&settings(dir.path().to_owned(), Some(1), KeptFiles::All)).unwrap();
        for line in ["one\n", "two\n", "three\n"] {
            (&files).write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(texts(&dir), ["one\n", "two\n", "three\n"]);
        let none = Files::open(&settings(dir.path().join("no/such.log"), None, KeptFiles::All));
        assert_eq!(none.err().unwrap().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_limit_in_bytes_keeps_the_newest_files() {
        let dir = TempDir::new().unwrap();
        let settings = settings(dir.path().to_owned(), Some(1), KeptFiles::Unset);
        let files = Files::open(&settings).unwrap();
        for line in ["one\n", "two\n", "three\n", "four\n"] {
            (&files).write_all(line.as_bytes()).unwrap();
        }

        trim(&settings, 10).unwrap();
        assert_eq!(texts(&dir), ["two\n", "three\n", "four\n"]);
    }

    #[test]
    fn if_rotation_fails_the_old_file_is_continued() {
        let dir = TempDir::new().unwrap();
        let place = dir.path().join("logs");
        fs::create_dir(&place).unwrap();
        let files = Files::open(&settings(place.join("a.log"), Some(1), KeptFiles::Newest(1))).unwrap();
        fs::rename(&place, dir.path().join("elsewhere")).unwrap();
        for line in ["one\n", "two\n"] {
            (&files).write_all(line.as_bytes()).unwrap();
        }
        let kept = fs::read_dir(dir.path().join("elsewhere")).unwrap().next().unwrap().unwrap();
        assert_eq!(fs::read_to_string(kept.path()).unwrap(), "one\ntwo\n");
    }

    #[test]
    fn a_file_is_rotated_at_its_maximum_age() {
        let dir = TempDir::new().unwrap();
        let settings = LogFile { every: Duration::ZERO, ..settings(dir.path().join("b"), None, KeptFiles::Newest(0)) };
        let files = Files::open(&settings).unwrap();
        (&files).write_all(b"one\n").unwrap();
        (&files).write_all(b"two\n").unwrap();
        assert_eq!(texts(&dir), ["two\n"]);
    }

    #[test]
    fn restarts_keep_the_limit_of_files() {
        let dir = TempDir::new().unwrap();
        for line in ["one\n", "two\n", "three\n"] {
            let files = Files::open(&settings(dir.path().join("a.log"), None, KeptFiles::Newest(1))).unwrap();
            (&files).write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(texts(&dir), ["two\n", "three\n"]);
    }
}
