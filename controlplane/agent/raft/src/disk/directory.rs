//! The storage interface's files, kept in a directory of the file system.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{FileReader, FileWriter, Files};
use crate::data_dir::{DataDir, sync_dir};

/// The suffix of temporary files' names.
const TEMP_SUFFIX: &str = ".tmp";

/// A subdirectory of a server's data directory.
pub(crate) struct Directory {
    path: PathBuf,
    /// Keeps the data directory locked while files are being written.
    dir: Arc<DataDir>,
    created: AtomicU64,
}

impl Directory {
    pub(crate) fn new(dir: Arc<DataDir>, path: PathBuf) -> Self {
        Self { path, dir, created: AtomicU64::new(0) }
    }

    /// Removes the temporary files that a crash left behind.
    pub(crate) fn remove_temp_files(&self) -> io::Result<()> {
        for name in self.list()?.iter().filter(|name| name.ends_with(TEMP_SUFFIX)) {
            fs::remove_file(self.path.join(name))?;
        }
        Ok(())
    }
}

impl Files for Directory {
    fn path(&self) -> &Path {
        &self.path
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.path)?.map(|entry| entry.map(|entry| entry.file_name()));
        Ok(names.collect::<io::Result<Vec<_>>>()?.into_iter().filter_map(|name| name.into_string().ok()).collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>> {
        Ok(Box::new(OpenFile(File::open(self.path.join(name))?)))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn FileWriter>> {
        let number = self.created.fetch_add(1, Ordering::Relaxed);
        let temp_path = self.path.join(format!("{name}.{number}{TEMP_SUFFIX}"));
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&temp_path)?;
        let final_path = self.path.join(name);
        Ok(Box::new(TempFile { file: Some(file), temp_path, final_path, _dir: Arc::clone(&self.dir) }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))?;
        sync_dir(&self.path)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))?;
        sync_dir(&self.path)
    }
}

struct TempFile {
    /// The open temporary file; `None` after `commit` and `into_reader`.
    file: Option<File>,
    temp_path: PathBuf,
    final_path: PathBuf,
    _dir: Arc<DataDir>,
}

impl TempFile {
    fn file(&mut self) -> io::Result<&mut File> {
        self.file.as_mut().ok_or_else(|| io::Error::other("the file is already closed for writing"))
    }
}

impl Write for TempFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file()?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl FileWriter for TempFile {
    fn sync(&mut self) -> io::Result<()> {
        self.file()?.sync_all()
    }

    fn commit(mut self: Box<Self>) -> io::Result<()> {
        fs::rename(&self.temp_path, &self.final_path)?;
        self.file = None;
        self.final_path.parent().map_or(Ok(()), sync_dir)
    }

    fn into_reader(mut self: Box<Self>) -> io::Result<Box<dyn FileReader>> {
        fs::remove_file(&self.temp_path)?;
        let file = self.file.take().ok_or_else(|| io::Error::other("the file is already closed for writing"))?;
        Ok(Box::new(OpenFile(file)))
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        if self.file.is_some()
            && let Err(error) = fs::remove_file(&self.temp_path)
        {
            tracing::debug!(%error, file = %self.temp_path.display(), "cannot remove an unfinished file");
        }
    }
}

#[derive(Debug)]
struct OpenFile(File);

impl FileReader for OpenFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        FileExt::read_at(&self.0, buffer, offset)
    }
}
