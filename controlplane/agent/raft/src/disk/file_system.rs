//! The free space of the file system that holds a data directory.

use std::io::{self, Write};
use std::path::PathBuf;

use rand::Rng;

use super::{Usage, Volume};

/// The number of files that a probe creates: about as many as RocksDB creates when it opens.
const PROBE_FILES: usize = 8;
const PROBE_PIECE: usize = 256 << 10;

/// The file system of this directory.
pub(crate) struct FileSystem(pub(crate) PathBuf);

impl Volume for FileSystem {
    fn usage(&self) -> Option<Usage> {
        let statistics = rustix::fs::statvfs(&self.0).ok().filter(|statistics| statistics.f_blocks > 0)?;
        Some(Usage {
            total_bytes: statistics.f_blocks.saturating_mul(statistics.f_frsize),
            available_bytes: statistics.f_bavail.saturating_mul(statistics.f_frsize),
            // File systems that allocate inodes on demand, such as btrfs, report none at all.
            available_files: (statistics.f_files > 0).then_some(statistics.f_favail),
        })
    }

    fn probe(&self, bytes: u64) -> io::Result<()> {
        let _others = (1..PROBE_FILES).map(|_| tempfile::tempfile_in(&self.0)).collect::<io::Result<Vec<_>>>()?;
        let mut file = tempfile::tempfile_in(&self.0)?;
        // A file system that compresses would store zeros in no space.
        let mut piece = vec![0; PROBE_PIECE];
        rand::rng().fill_bytes(&mut piece);
        (0..bytes.div_ceil(PROBE_PIECE as u64)).try_for_each(|_| file.write_all(&piece))?;
        file.sync_all()
    }
}
