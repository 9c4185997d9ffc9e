//! Reads the files of secrets, and again after each change. While the files cannot be used, for example between the
//! writes of a certificate and of its key, their former content stays in use.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use crate::config::Resources;
use crate::decode::{Fault, read_file};
use crate::tls::{Leaf, Roots, SecretContent, SecretFiles};

/// The inode, size and time of change of a file; `None`: it does not exist.
type Version = Option<(u64, u64, i64, i64)>;

/// The files by the name of their secret.
#[derive(Default)]
pub(crate) struct WatchedFiles(BTreeMap<String, Watched>);

struct Watched {
    files: Arc<SecretFiles>,
    versions: [Version; 2],
    fault: Option<Fault>,
}

impl WatchedFiles {
    /// Reads the files that are new or have changed. Returns whether a secret has changed, or has got a fault.
    pub(crate) fn load(&mut self, resources: &mut Resources) -> bool {
        self.0.retain(|name, known| resources.files.get(name).is_some_and(|files| Arc::ptr_eq(files, &known.files)));
        let mut has_changed = false;
        for (name, files) in resources.files.clone() {
            let versions = match &*files {
                SecretFiles::Leaf { chain, key } => [version(chain), version(key)],
                SecretFiles::Roots(path) => [version(path), None],
            };
            if self.0.get(&name).is_some_and(|known| known.versions == versions && known.fault.is_none()) {
                continue;
            }
            let fault = content(&files).map(|content| resources.set_secret(name.clone(), content)).err();
            match &fault {
                None => tracing::info!("read the files of the secret {name}"),
                Some(fault) if self.fault(&name) != Some(fault) => {
                    tracing::warn!("cannot use the files of the secret {name}: {fault}")
                }
                Some(_) => {}
            }
            has_changed |= fault.is_none() || self.fault(&name).is_none();
            self.0.insert(name, Watched { files, versions, fault });
        }
        has_changed
    }

    /// The secrets whose files cannot be used.
    pub(crate) fn faulty(&self) -> BTreeSet<String> {
        self.0.iter().filter(|(_, it)| it.fault.is_some()).map(|(name, _)| name.clone()).collect()
    }

    /// Why the files of a secret cannot be used.
    pub(crate) fn fault(&self, name: &str) -> Option<&Fault> {
        self.0.get(name)?.fault.as_ref()
    }
}

fn version(path: &str) -> Version {
    fs::metadata(path).ok().map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}

fn content(files: &SecretFiles) -> Result<SecretContent, Fault> {
    match files {
        SecretFiles::Leaf { chain, key } => {
            let leaf = Leaf::from_pem(&read(chain)?, &read(key)?);
            leaf.and_then(SecretContent::of_leaf).map_err(|fault| format!("{chain} and {key}: {fault}"))
        }
        SecretFiles::Roots(path) => {
            Roots::from_pem(&read(path)?).map(SecretContent::Roots).map_err(|fault| format!("{path}: {fault}"))
        }
    }
}

fn read(path: &str) -> Result<Vec<u8>, Fault> {
    let bytes = read_file(path)?;
    // The PEM reader would skip a first certificate that follows a byte order mark, and all indented ones.
    let lines = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).split(|byte| *byte == b'\n');
    Ok(Vec::from_iter(lines.map(<[u8]>::trim_ascii)).join(&b'\n'))
}
