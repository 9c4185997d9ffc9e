//! Reads files that hold secrets. They must not be group-writable, nor accessible to others.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use weft_model::decode;
use zeroize::Zeroizing;

/// Permission bits that a file with secrets must not have: write for the group, everything for others.
const FORBIDDEN: u32 = 0o027;

pub(super) fn read(file: &Path) -> Result<Zeroizing<String>, String> {
    let metadata = fs::metadata(file).map_err(|error| error.to_string())?;
    if !metadata.is_file() {
        return Err("is not a regular file".to_owned());
    }
    let mode = metadata.permissions().mode() & 0o777;
    if mode & FORBIDDEN != 0 {
        return Err(format!("has mode {mode:03o}, which lets other users access the secret: run chmod 600"));
    }
    let bytes = Zeroizing::new(fs::read(file).map_err(|error| error.to_string())?);
    decode::text(&bytes).map(|text| Zeroizing::new(text.into_owned())).map_err(|error| error.to_string())
}
