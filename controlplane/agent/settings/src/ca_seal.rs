//! `connect.ca_seal_key_file`: the keys that encrypt the mesh CA's private keys. The file must be outside the data
//! directory, or a copy of the directory would hold the keys along with the data they encrypt.

use std::path::Path;

use weft_ca::seal::Keyring;
use weft_model::Faults;

use super::secret_file;

/// Reads the keys that encrypt the CA's private keys from `file`; an empty keyring if no file is configured.
pub(super) fn keys(file: Option<&Path>, data_dir: Option<&Path>, faults: &mut Faults) -> Keyring {
    let Some(file) = file else { return Keyring::default() };
    read(file, data_dir).unwrap_or_else(|fault| {
        faults.say(format!("connect.ca_seal_key_file: {}: {fault}", file.display()));
        Keyring::default()
    })
}

fn read(file: &Path, data_dir: Option<&Path>) -> Result<Keyring, String> {
    let place = file.canonicalize().map_err(|error| error.to_string())?;
    // A data directory that does not exist yet cannot contain the key file.
    if let Some(dir) = data_dir.and_then(|dir| dir.canonicalize().ok()).filter(|dir| place.starts_with(dir)) {
        return Err(format!(
            "is inside data_dir {}, next to the CA keys that it encrypts: move it elsewhere",
            dir.display()
        ));
    }
    Keyring::read(&secret_file::read(&place)?).map_err(|error| error.to_string())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use tempfile::TempDir;

    use super::*;

    /// A test folder with a data directory `data/`, a key file inside that, and one beside it.
    fn folder() -> TempDir {
        let folder = TempDir::new().unwrap();
        fs::create_dir(folder.path().join("data")).unwrap();
        for name in ["seal.key", "data/seal.key"] {
            let line = crate::join_secret::generate();
            fs::write(folder.path().join(name), format!("# ours\n{line}\n")).unwrap();
            fs::set_permissions(folder.path().join(name), Permissions::from_mode(0o600)).unwrap();
        }
        folder
    }

    fn read_in(folder: &TempDir, file: &str, data_dir: &str) -> (Keyring, Vec<String>) {
        let mut faults = Faults::default();
        let file = folder.path().join(file);
        let data_dir = folder.path().join(data_dir);
        let keys = keys(Some(&file), Some(&data_dir), &mut faults);
        (keys, faults.0.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn keygen_output_is_a_valid_key() {
        let (keys, faults) = read_in(&folder(), "seal.key", "data");
        assert!(!keys.is_empty() && faults.is_empty(), "{faults:?}");
        assert!(super::keys(None, None, &mut Faults::default()).is_empty());
        let (keys, faults) = read_in(&folder(), "seal.key", "not there yet");
        assert!(!keys.is_empty() && faults.is_empty(), "{faults:?}");
    }

    #[test]
    fn a_file_in_the_data_directory_is_refused_also_through_links_and_dot_dot() {
        let folder = folder();
        std::os::unix::fs::symlink("data/seal.key", folder.path().join("link")).unwrap();
        for file in ["data/seal.key", "data/../data/seal.key", "link"] {
            let (keys, faults) = read_in(&folder, file, "data");
            assert!(keys.is_empty() && faults.len() == 1, "{file}: {faults:?}");
            assert!(faults[0].contains("connect.ca_seal_key_file") && faults[0].contains("data_dir"), "{faults:?}");
        }
    }

    #[test]
    fn a_world_readable_or_group_writable_file_is_refused() {
        let folder = folder();
        let file = folder.path().join("seal.key");
        for (mode, is_good) in [(0o400, true), (0o640, true), (0o644, false), (0o660, false), (0o604, false)] {
            fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            let (keys, faults) = read_in(&folder, "seal.key", "data");
            assert_eq!(keys.is_empty(), !is_good, "{mode:o}: {faults:?}");
            assert!(is_good || faults[0].contains(&format!("mode {mode:03o}")), "{faults:?}");
        }
    }

    #[test]
    fn errors_name_the_file_and_the_reason() {
        let folder = folder();
        let (_, faults) = read_in(&folder, "nowhere", "data");
        assert!(faults[0].contains("nowhere") && faults[0].contains("No such file"), "{faults:?}");
        let (_, faults) = read_in(&folder, "data", "elsewhere");
        assert!(faults[0].contains("is not a regular file"), "{faults:?}");
        fs::write(folder.path().join("seal.key"), "a secret, but no key").unwrap();
        let (_, faults) = read_in(&folder, "seal.key", "data");
        assert!(faults[0].contains("line 1 is not base64") && !faults[0].contains("secret"), "{faults:?}");
    }
}
