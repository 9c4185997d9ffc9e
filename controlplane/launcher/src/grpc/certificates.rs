//! The certificate, the key and the roots that the bootstrap file names. gRPC reads them one after the other, so they are
//! in one directory, and a symbolic link to it is replaced. All functions block.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use weft_base::secret_file::Durability;

const LINK: &str = "tls";
/// The link leads to these directories in turn.
const DIRECTORIES: [&str; 2] = ["tls.0", "tls.1"];
const FILES: [&str; 3] = ["certificate.pem", "key.pem", "roots.pem"];

/// The PEM texts of the files; empty for a missing one.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Certificates {
    /// grpc-java refuses a file that also has a key.
    pub(super) chain: String,
    /// In PKCS #8, the only form that grpc-java reads.
    pub(super) key: String,
    pub(super) roots: String,
}

impl Certificates {
    /// The paths of the chain, the key and the roots below the state directory.
    pub(super) fn paths(dir: &Path) -> [PathBuf; 3] {
        FILES.map(|name| dir.join(LINK).join(name))
    }

    pub(super) fn read(dir: &Path) -> Self {
        let [chain, key, roots] = Self::paths(dir).map(|path| fs::read_to_string(path).unwrap_or_default());
        Self { chain, key, roots }
    }

    /// Replaces all files: grpc-java uses a new certificate only when the file of the roots has changed too, and vice versa.
    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        let is_first_in_use = fs::read_link(dir.join(LINK)).is_ok_and(|target| target == Path::new(DIRECTORIES[0]));
        let next = if is_first_in_use { DIRECTORIES[1] } else { DIRECTORIES[0] };

        DirBuilder::new().recursive(true).mode(0o700).create(dir.join(next))?;
        for (name, text) in FILES.into_iter().zip([&self.chain, &self.key, &self.roots]) {
            weft_base::secret_file::replace(&dir.join(next).join(name), text.as_bytes(), Durability::Replaceable)?;
        }

        // Renaming a new link over the old one switches all three files atomically.
        let temporary = dir.join(LINK).with_extension("tmp");
        weft_base::secret_file::remove(&temporary)?;
        symlink(next, &temporary)?;
        fs::rename(temporary, dir.join(LINK))
    }

    /// Makes gRPC read all files again. If they were replaced while grpc-java was reading them, it has applied only some.
    pub(super) fn touch(dir: &Path) -> io::Result<()> {
        Self::paths(dir).into_iter().try_for_each(|path| File::open(path)?.set_modified(SystemTime::now()))
    }
}
