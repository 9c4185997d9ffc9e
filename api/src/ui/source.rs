//! Finds the files of the web UI: in the binary, or in a directory.

use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::files::FILES;

/// The content types by file extension. Files with other extensions are not served.
const TYPES: [(&str, &str); 10] = [
    ("css", "text/css; charset=utf-8"),
    ("html", "text/html; charset=utf-8"),
    ("ico", "image/x-icon"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("map", "application/json"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("txt", "text/plain; charset=utf-8"),
    ("woff2", "font/woff2"),
];

/// The content type of the file at `path`; `None` if such files are not served.
pub(super) fn content_type(path: &str) -> Option<&'static str> {
    let (_, extension) = path.rsplit_once('.')?;
    TYPES.iter().find(|(known, _)| *known == extension).map(|(_, content_type)| *content_type)
}

/// The content of the file at `path`, which is relative to `dir`. Without a directory, the file comes from the binary.
pub(super) async fn read(dir: Option<&PathBuf>, path: &str) -> Option<Bytes> {
    match dir {
        Some(dir) => from_disk(dir, path).await,
        None => FILES.iter().find(|(known, _)| *known == path).map(|(_, content)| Bytes::from_static(content)),
    }
}

/// Reads a regular file below `dir`. Hidden files and symbolic links that lead out of the directory are not read.
async fn from_disk(dir: &Path, path: &str) -> Option<Bytes> {
    if path.split('/').any(|name| name.is_empty() || name.starts_with('.')) {
        return None;
    }
    let dir = tokio::fs::canonicalize(dir).await.ok()?;
    let file = tokio::fs::canonicalize(dir.join(path)).await.ok().filter(|file| file.starts_with(&dir))?;
    tokio::fs::metadata(&file).await.ok().filter(std::fs::Metadata::is_file)?;
    tokio::fs::read(file).await.ok().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_table_has_every_file_of_the_folder() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("ui");
        let mut folders = vec![root.clone()];
        let mut found = BTreeSet::new();
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                } else {
                    found.insert(path.strip_prefix(&root).unwrap().display().to_string());
                }
            }
        }
        let listed: BTreeSet<_> = FILES.iter().map(|(path, _)| (*path).to_owned()).collect();
        assert_eq!(listed, found, "src/ui/files.rs must list the files below ui/");
    }
}
