//! Saves leaves in the data directory, so that a restarted agent serves the same ones and proxies need no new
//! certificate.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;
use weft_base::secret_file::Durability;
use weft_ca::CaKey;
use weft_ca::cert::CertificateInfo;
use weft_host::IssuedLeaf;
use weft_model::ca::{CaState, Leaf};
use weft_model::{Datacenter, Timestamp};
use weft_state::{State, StateView};

use super::holder::{LeafKey, is_deleted};
use super::issue::identity;

const END: &str = "-----END CERTIFICATE-----\n";

/// The directory in which this agent saves its leaf certificates.
#[derive(Clone, Debug)]
pub(super) struct LeafFiles {
    path: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    leaf: Leaf,
    index: u64,
    create_index: u64,
    /// The files of versions before 0.4 do not name their token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    holder: Option<Uuid>,
}

impl Stored {
    /// Whether no request can get this leaf again.
    fn has_ended(&self, state: &State, now: Timestamp) -> bool {
        if self.leaf.valid_before <= now {
            return true;
        }
        // A server that still catches up may not have the leaf's root and token yet.
        if state.index() < self.index {
            return false;
        }
        let ca = StateView::untracked(state).ca();
        let is_trusted = ca.is_some_and(|ca| ca.value.roots.iter().any(|root| root.id == self.leaf.root_id));
        !is_trusted || is_deleted(self.holder, state)
    }
}

impl LeafFiles {
    pub(super) fn new(data_dir: PathBuf) -> Self {
        Self { path: data_dir.join("leaves") }
    }

    /// Writes a leaf, readable only by its owner. The file is not synced: a leaf that a crash loses or damages is
    /// issued again. Blocks.
    pub(super) fn save(&self, key: &LeafKey, issued: &IssuedLeaf) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        let stored = Stored {
            leaf: (*issued.leaf).clone(),
            index: issued.index,
            create_index: issued.create_index,
            holder: key.holder,
        };
        let path = self.file(key);
        weft_base::secret_file::replace(&path, &weft_codec::json::to_vec(&stored)?, Durability::Replaceable)
    }

    /// Removes the saved leaf certificate of a service. Blocks.
    pub(super) fn remove(&self, key: &LeafKey) -> io::Result<()> {
        fs::remove_file(self.file(key))
    }

    /// Removes the files that are damaged or whose leaves have ended, except for those of `managed`. Blocks.
    pub(super) fn sweep(&self, managed: &[LeafKey], state: &State, now: Timestamp) {
        let managed: BTreeSet<PathBuf> = managed.iter().map(|key| self.file(key)).collect();
        for entry in fs::read_dir(&self.path).into_iter().flatten().flatten() {
            let path = entry.path();
            // A file that is being written has a second extension.
            if managed.contains(&path) || managed.contains(&path.with_extension("")) {
                continue;
            }

            let Ok(bytes) = fs::read(&path) else { continue };
            let stored: Option<Stored> = weft_codec::json::from_slice(&bytes).ok();
            if stored.is_none_or(|stored| stored.has_ended(state, now))
                && let Err(error) = weft_base::secret_file::remove(&path)
            {
                tracing::warn!(path = %path.display(), %error, "cannot delete an unused leaf certificate");
            }
        }
    }

    /// The saved leaf of a service, if it is still valid. Blocks.
    pub(super) fn load(
        &self,
        key: &LeafKey,
        datacenter: &Datacenter,
        ca: &CaState,
        now: Timestamp,
    ) -> Option<IssuedLeaf> {
        let stored: Stored = weft_codec::json::from_slice(&fs::read(self.file(key)).ok()?).ok()?;
        let expected = identity(ca, datacenter, &key.service).ok()?.to_string();
        let leaf = stored.leaf;
        let usable = leaf.service == key.service
            && leaf.service_uri == expected
            && leaf.valid_after <= now
            && now < leaf.valid_before
            && ca.roots.iter().any(|root| root.id == leaf.root_id)
            && has_matching_key(&leaf);
        usable.then(|| IssuedLeaf { leaf: leaf.into(), index: stored.index, create_index: stored.create_index })
    }

    /// The file name of a leaf certificate is a digest, because a service name may have any characters and any length.
    fn file(&self, LeafKey { service, holder }: &LeafKey) -> PathBuf {
        let digest =
            Sha256::digest(holder.map_or_else(|| service.to_string(), |holder| format!("{service}\0{holder}")));
        let name: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        self.path.join(name).with_extension("json")
    }
}

/// Whether a leaf's private key matches its certificate.
fn has_matching_key(leaf: &Leaf) -> bool {
    let first = leaf.cert_pem.split_inclusive(END).next().unwrap_or_default();
    let info = CertificateInfo::from_pem(first);
    let key = CaKey::from_pem(&leaf.private_key_pem);
    matches!((info, key), (Ok(info), Ok(key)) if info.public_key == key.public_key())
}
