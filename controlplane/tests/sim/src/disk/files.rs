//! Files on a simulated disk. Names are durable at once, contents only after a sync.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use weft_raft::disk::{FileReader, FileWriter, Files};

use super::state::File;
use super::{Area, DiskState};

#[derive(Clone)]
pub(super) struct SimFiles {
    disk_state: Arc<Mutex<DiskState>>,
    boot: u64,
    area: Area,
    path: PathBuf,
}

impl SimFiles {
    pub(super) fn new(disk_state: Arc<Mutex<DiskState>>, boot: u64, area: Area, path: PathBuf) -> Self {
        Self { disk_state, boot, area, path }
    }

    fn with<T>(&self, work: impl FnOnce(&mut DiskState) -> io::Result<T>) -> io::Result<T> {
        let mut disk_state = self.disk_state.lock();
        disk_state.check(self.boot)?;
        work(&mut disk_state)
    }

    fn key(&self, name: &str) -> (Area, String) {
        (self.area, name.to_owned())
    }
}

impl Files for SimFiles {
    fn path(&self) -> &Path {
        &self.path
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.with(|disk_state| {
            let names = disk_state.files.keys().filter(|(area, _)| *area == self.area);
            Ok(names.map(|(_, name)| name.clone()).collect())
        })
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>> {
        self.with(|disk_state| match disk_state.files.get(&self.key(name)) {
            Some(file) => Ok(Box::new(Content(Arc::clone(&file.bytes))) as Box<dyn FileReader>),
            None => Err(io::ErrorKind::NotFound.into()),
        })
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn FileWriter>> {
        self.with(|_| {
            Ok(Box::new(SimFileWriter { files: self.clone(), name: name.to_owned(), bytes: vec![], safe: 0 }) as _)
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.with(|disk_state| {
            let file = disk_state.files.remove(&self.key(from)).ok_or(io::ErrorKind::NotFound)?;
            disk_state.files.insert(self.key(to), file);
            Ok(())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.with(|disk_state| disk_state.files.remove(&self.key(name)).map(drop).ok_or(io::ErrorKind::NotFound.into()))
    }
}

struct SimFileWriter {
    files: SimFiles,
    name: String,
    bytes: Vec<u8>,
    safe: usize,
}

impl Write for SimFileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.files.with(|disk_state| disk_state.check_space())?;
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl FileWriter for SimFileWriter {
    fn sync(&mut self) -> io::Result<()> {
        self.files.with(|_| Ok(()))?;
        self.safe = self.bytes.len();
        Ok(())
    }

    fn commit(self: Box<Self>) -> io::Result<()> {
        let file = File { bytes: Arc::new(self.bytes), safe: self.safe };
        let key = self.files.key(&self.name);
        self.files.with(|disk_state| {
            disk_state.files.insert(key, file);
            Ok(())
        })
    }

    fn into_reader(self: Box<Self>) -> io::Result<Box<dyn FileReader>> {
        Ok(Box::new(Content(Arc::new(self.bytes))))
    }
}

#[derive(Debug)]
struct Content(Arc<Vec<u8>>);

impl FileReader for Content {
    fn length(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let rest = self.0.get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }
}
