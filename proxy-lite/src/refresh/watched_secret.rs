//! One certificate or CA file of a gateway: reads its files again after each change, and tells why it cannot be used. The
//! former content stays in use while the files do not fit together, for example between the writes of a certificate and of
//! its key.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use weft_proto::envoy::extension::tls::Secret;

use crate::decode::{Fault, read_file};
use crate::tls::{Fitness, Leaf, Roots, SecretContent, SecretFiles, normalize_pem};

/// The beginnings of the names of the secrets with a listener's certificate.
pub(super) const INLINE: &str = "inline-certificate:";
const IN_FILES: &str = "file-system-certificate:";

/// The device, inode, size and time of change of the file that a path leads to; `None`: it does not exist.
type Version = Option<(u64, u64, u64, i64, i64)>;

/// A secret that can become usable or unusable without a change at the control plane.
pub struct WatchedSecret {
    name: String,
    /// `None`: the certificate is in the secret itself, and can only expire.
    pub(super) files: Option<Arc<SecretFiles>>,
    /// The versions of the files whose content is in use.
    versions: Option<[Version; 2]>,
    fitness: Fitness,
    fault: Option<Fault>,
}

impl WatchedSecret {
    /// `None` if the secret neither names files nor has a user's certificate that can be read.
    #[must_use]
    pub fn of(secret: &Secret) -> Option<Self> {
        match SecretContent::read(secret).ok()? {
            SecretContent::Files(files) => Some(Self::of_files(&secret.name, files.into())),
            SecretContent::Leaf(leaf) => secret.name.starts_with(INLINE).then(|| Self::of_inline(&secret.name, &leaf)),
            SecretContent::Roots(_) => None,
        }
    }

    pub(super) fn of_files(name: &str, files: Arc<SecretFiles>) -> Self {
        Self { name: name.to_owned(), files: Some(files), versions: None, fitness: Fitness::default(), fault: None }
    }

    pub(super) fn of_inline(name: &str, leaf: &Leaf) -> Self {
        Self { name: name.to_owned(), files: None, versions: None, fitness: Fitness::of(leaf, true), fault: None }
    }

    /// Whether the content comes from files.
    #[must_use]
    pub const fn has_files(&self) -> bool {
        self.files.is_some()
    }

    /// What was wrong at the last check. The text contains nothing of a private key.
    #[must_use]
    pub fn fault(&self) -> Option<&str> {
        self.fault.as_deref()
    }

    /// Checks the secret. Returns it with the content of its files, if that is new and should be used.
    pub fn check(&mut self) -> Option<Secret> {
        self.read()?.inline(self.name.clone())
    }

    pub(super) fn read(&mut self) -> Option<SecretContent> {
        let (content, fault) = self.read_at(jiff::Timestamp::now().as_second());
        if content.is_some() {
            tracing::info!("read the files of the secret {}", self.name);
        }
        if fault != self.fault
            && let Some(fault) = &fault
        {
            tracing::warn!("cannot use the secret {}: {fault}", self.name);
        }
        self.fault = fault;
        content
    }

    /// Returns the secret's new content, if its files have changed and are accepted, and its fault at Unix time `now`.
    fn read_at(&mut self, now: i64) -> (Option<SecretContent>, Option<Fault>) {
        let Some(files) = &self.files else { return (None, self.fitness.flaw(now)) };
        let (path, versions) = match &**files {
            SecretFiles::Leaf { chain, key } => (chain, [version(chain), version(key)]),
            SecretFiles::Roots(path) => (path, [version(path), None]),
        };
        // A flaw is a reason for peers to refuse the certificate: its validity period or its key usage.
        let flaw = |fitness: &Fitness| fitness.flaw(now).map(|flaw| format!("{path}: {flaw}"));
        if self.versions == Some(versions) {
            return (None, flaw(&self.fitness));
        }

        let content = match content(files) {
            Ok(content) => content,
            Err(fault) => return (None, Some(fault)),
        };
        let fitness = match &content {
            SecretContent::Leaf(leaf) => Fitness::of(leaf, self.name.starts_with(IN_FILES)),
            SecretContent::Roots(_) | SecretContent::Files(_) => Fitness::default(),
        };

        // A flawed certificate never replaces a sound one. It is better than none, because not all peers check it.
        let fault = flaw(&fitness);
        if fault.is_some() && self.versions.is_some() && flaw(&self.fitness).is_none() {
            return (None, fault);
        }

        self.versions = Some(versions);
        self.fitness = fitness;
        (Some(content), fault)
    }
}

fn version(path: &str) -> Version {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}

fn content(files: &SecretFiles) -> Result<SecretContent, Fault> {
    let read = |path: &str| read_file(path).map(|bytes| normalize_pem(&bytes));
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
