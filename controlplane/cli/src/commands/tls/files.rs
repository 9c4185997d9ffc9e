//! Creates the certificate and key files of `weft tls`, and never overwrites a file.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use weft_client::failure::{Failure, plain_io};

/// Who may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readers {
    /// Everyone may read the file: for certificates.
    All,
    /// Only the owner may read the file: for private keys.
    Owner,
}

/// Writes a new certificate or key file.
///
/// # Errors
/// The file exists, or it cannot be written.
pub(super) fn create(name: &str, text: &str, readers: Readers) -> Result<(), Failure> {
    let mode = match readers {
        Readers::All => 0o644,
        Readers::Owner => 0o600,
    };
    let written = File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(name)
        .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    written.map_err(|error| {
        if error.kind() == ErrorKind::AlreadyExists {
            return already_exists(name);
        }
        Failure::new(format!("cannot write {name}: {}", plain_io(&error)))
    })
}

/// The error for a certificate or key file that would be overwritten.
pub(super) fn already_exists(name: &str) -> Failure {
    Failure::new(format!("{name} already exists."))
}

/// Whether the file exists.
pub(super) fn exists(name: &str) -> bool {
    Path::new(name).symlink_metadata().is_ok()
}
