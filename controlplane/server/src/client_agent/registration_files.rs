//! The registrations of a client agent on disk: one file for each service with its checks, and one for each node check.
//! File names are digests, because IDs may contain any character.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use weft_base::secret_file::{Durability, replace};
use weft_model::catalog::Service;
use weft_model::health::Check;
use weft_model::secret::Secret;
use weft_model::{CheckId, NodeName, ServiceId};
use weft_state::StateView;

use super::tag_override::PendingTags;

/// The folder in the data directory with the registration files.
const FOLDER: &str = "services";

/// Identifies a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Service(ServiceId),
    /// A check of the node.
    Check(CheckId),
}

impl Key {
    /// The registration file that contains a check: that of its service, or its own if it is a node check.
    pub(super) fn of(check: &Check) -> Self {
        if check.service_id.is_empty() {
            Self::Check(check.id.clone())
        } else {
            Self::Service(check.service_id.clone())
        }
    }

    fn file(&self) -> String {
        let (kind, id) = match self {
            Self::Service(id) => ("service", id.as_str()),
            Self::Check(id) => ("check", id.as_str()),
        };
        let digest = Sha256::digest(id.as_bytes());
        let name: String = digest.iter().take(16).map(|byte| format!("{byte:02x}")).collect();
        format!("{kind}-{name}.json")
    }
}

/// The content of a registration file: a service with its checks, or a check of the node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SavedRegistration {
    pub(super) service: Option<Service>,
    pub(super) checks: Vec<Check>,
    /// The ACL token of the request that registered the service or check.
    #[serde(skip_serializing_if = "Secret::is_empty")]
    pub(super) token: Secret,
    /// Whether the service has `EnableTagOverride`, and its tags have not reached the catalog yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_pending_tags: bool,
}

impl SavedRegistration {
    /// The service or check that `key` identifies, as registered in the current state; `None` if it is not registered.
    pub(super) fn of(
        key: &Key,
        view: &StateView<'_>,
        node: &NodeName,
        token: Secret,
        pending_tags: &PendingTags,
    ) -> Option<Self> {
        match key {
            Key::Service(id) => {
                let service = view.service(node, id)?;
                let checks = view.instance_checks(node, id).into_iter().map(|check| (*check.value).clone()).collect();
                Some(Self {
                    service: Some((*service.value).clone()),
                    checks,
                    token,
                    has_pending_tags: pending_tags.contains(id),
                })
            }
            Key::Check(id) => {
                let check = view.check(node, id)?;
                Some(Self { service: None, checks: vec![(*check.value).clone()], token, has_pending_tags: false })
            }
        }
    }

    pub(super) fn key(&self) -> Option<Key> {
        match &self.service {
            Some(service) => Some(Key::Service(service.id.clone())),
            None => self.checks.first().map(Key::of),
        }
    }
}

/// The services in the data directory of a client agent, read without changing it. Blocks.
pub(crate) fn saved_services(data_dir: &Path) -> std::io::Result<Vec<Service>> {
    let mut services = Vec::new();
    for entry in fs::read_dir(data_dir.join(FOLDER))? {
        let saved = weft_codec::json::from_slice::<SavedRegistration>(&fs::read(entry?.path())?);
        services.extend(saved.ok().and_then(|saved| saved.service));
    }
    Ok(services)
}

/// The folder with the registration files. Without a data directory, nothing is saved.
#[derive(Clone, Debug)]
pub(super) struct RegistrationFiles(Option<PathBuf>);

impl RegistrationFiles {
    /// Blocks.
    pub(super) fn open(data_dir: Option<&Path>) -> anyhow::Result<Self> {
        let folder = data_dir.map(|dir| dir.join(FOLDER));
        if let Some(folder) = &folder {
            fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        }
        Ok(Self(folder))
    }

    /// Loads all saved registrations of services and checks. Blocks.
    pub(super) fn load(&self) -> anyhow::Result<Vec<SavedRegistration>> {
        let Some(folder) = &self.0 else { return Ok(Vec::new()) };
        let mut registrations = BTreeMap::new();
        for entry in fs::read_dir(folder).with_context(|| folder.display().to_string())? {
            let path = entry?.path();
            if path.extension().is_none_or(|ending| ending != "json") {
                continue;
            }

            let bytes = fs::read(&path).with_context(|| path.display().to_string())?;
            let kept: SavedRegistration = weft_codec::json::from_slice(&bytes).with_context(|| {
                format!("{} is damaged: remove the file, then register its service or check again", path.display())
            })?;
            if let Some(key) = kept.key() {
                registrations.insert(key, kept);
            }
        }
        Ok(registrations.into_values().collect())
    }

    /// Writes the changed registrations of services and checks and deletes the files of removed ones. Blocks.
    pub(super) fn save(
        &self,
        changes: &BTreeMap<Key, Option<SavedRegistration>>,
        durability: Durability,
    ) -> io::Result<()> {
        let Some(folder) = &self.0 else { return Ok(()) };
        // Files are removed last, so that a batch for which there is no space deletes no registration.
        let (written, removed): (Vec<_>, Vec<_>) = changes.iter().partition(|(_, kept)| kept.is_some());
        for (key, kept) in written.into_iter().chain(removed) {
            let path = folder.join(key.file());
            match kept {
                Some(kept) => replace(&path, &weft_codec::json::to_vec(kept)?, durability)?,
                None => remove(&path)?,
            }
        }
        Ok(())
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn saved_registrations_are_loaded_until_they_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let folder = RegistrationFiles::open(Some(dir.path())).unwrap();
        let kept = |id: &str| SavedRegistration {
            service: Some(Service { id: id.into(), name: "web".into(), ..Service::default() }),
            token: "secret".into(),
            ..SavedRegistration::default()
        };
        let one = kept("../../etc/passwd");
        let two = kept("web/2");
        let changes = [&one, &two].map(|kept| (kept.key().unwrap(), Some(kept.clone())));
        folder.save(&changes.into(), Durability::Synced).unwrap();
        assert_eq!(RegistrationFiles::open(Some(dir.path())).unwrap().load().unwrap(), [one.clone(), two.clone()]);
        folder.save(&[(one.key().unwrap(), None)].into(), Durability::Synced).unwrap();
        assert_eq!(folder.load().unwrap(), [two]);
        fs::write(dir.path().join("services/service-x.json"), "half").unwrap();
        assert!(folder.load().unwrap_err().to_string().contains("is damaged"));
    }
}
