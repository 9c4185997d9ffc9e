//! Packs the output directory of `weft debug` into a `.tar.gz` beside it.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use weft_client::failure::{Failure, plain_io};

/// The path of the archive for an output directory: the directory's path with `.tar.gz`.
pub(super) fn path(folder: &Path) -> PathBuf {
    let mut name = folder.as_os_str().to_owned();
    name.push(".tar.gz");
    name.into()
}

/// Packs an output directory into its archive, and removes the directory.
pub(super) fn create(folder: &Path) -> Result<PathBuf, Failure> {
    let file = path(folder);
    let written = write(folder, &file).and_then(|()| std::fs::remove_dir_all(folder));
    written.map_err(|error| Failure::new(format!("{}: {}", file.display(), plain_io(&error))))?;
    Ok(file)
}

fn write(folder: &Path, file: &Path) -> io::Result<()> {
    let file: File = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?;
    let mut tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    // Paths in the archive begin with the directory's name, because an archive unpacks into the current directory.
    tar.append_dir_all(folder.file_name().unwrap_or(folder.as_os_str()), folder)?;
    tar.into_inner()?.finish()?.sync_all()
}
