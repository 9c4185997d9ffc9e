//! Writes a machine's credentials, and the files from which sidecars and gateways read their tokens. Blocks.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use anyhow::Context as _;
use weft_base::secret_file::{Durability, replace};
use weft_model::secret::Secret;
use weft_settings::machine::{Credentials, SERVICE_TOKEN_EXTENSION, service_token_file};

pub(super) fn save(file: &Path, credentials: &Credentials) -> anyhow::Result<()> {
    replace(file, &weft_codec::json::to_vec(credentials)?, Durability::Synced)
        .with_context(|| file.display().to_string())
}

/// Makes the directory hold a file for each of these tokens, and for no other.
pub(super) fn publish(dir: &Path, tokens: &BTreeMap<String, Secret>) -> anyhow::Result<()> {
    write_tokens(dir, tokens).with_context(|| format!("service_token_dir {}", dir.display()))
}

/// Writes one file for each service's token, and removes the token files of other services.
fn write_tokens(dir: &Path, tokens: &BTreeMap<String, Secret>) -> std::io::Result<()> {
    const SETGID: u32 = 0o2000;

    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    // Files get the group of such a directory, with which an operator admits the user of the sidecars.
    let is_shared = fs::metadata(dir)?.permissions().mode() & SETGID != 0;

    let wanted: BTreeMap<_, _> =
        tokens.iter().map(|(service, token)| (service_token_file(dir, service), token.reveal())).collect();
    for entry in fs::read_dir(dir)? {
        let file = entry?.path();
        if file.extension().is_some_and(|extension| extension == SERVICE_TOKEN_EXTENSION) && !wanted.contains_key(&file)
        {
            weft_base::secret_file::remove(&file)?;
        }
    }

    for (file, token) in wanted {
        if fs::read_to_string(&file).ok().as_deref() != Some(token) {
            replace(&file, token.as_bytes(), Durability::Replaceable)?;
            if is_shared {
                fs::set_permissions(&file, Permissions::from_mode(0o640))?;
            }
        }
    }
    Ok(())
}
