//! The file in the data directory that keeps the agent tokens set over the API, with `enable_token_persistence`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Context as _;
use serde_json::{Map, Value};
use weft_base::secret_file::Durability;
use weft_host::access::AgentToken;
use weft_model::secret::Secret;

pub const FILE: &str = "acl-tokens.json";

/// The kinds of agent tokens that are saved in this data directory.
pub(super) fn kinds(data_dir: &Path) -> BTreeSet<AgentToken> {
    read(&data_dir.join(FILE)).unwrap_or_default().into_keys().collect()
}

const NAMES: [(AgentToken, &str); 6] = [
    (AgentToken::Default, "default"),
    (AgentToken::Agent, "agent"),
    (AgentToken::Recovery, "agent_recovery"),
    (AgentToken::Replication, "replication"),
    (AgentToken::Dns, "dns"),
    (AgentToken::Registration, "config_file_service_registration"),
];

/// Reads the saved agent tokens; none if the file does not exist.
///
/// # Errors
/// The file cannot be read, or is damaged.
pub fn read(path: &Path) -> anyhow::Result<BTreeMap<AgentToken, Secret>> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(error).with_context(|| path.display().to_string()),
    };
    let kept: Map<String, Value> = serde_json::from_str(&text)
        .map_err(|_| anyhow::anyhow!("{} is damaged: delete it and set the agent tokens again", path.display()))?;
    let known = NAMES.into_iter().filter_map(|(kind, name)| Some((kind, kept.get(name)?.as_str()?.into())));
    Ok(known.collect())
}

/// Writes the agent tokens to their file atomically, with access for the file's owner only.
///
/// # Errors
/// The file cannot be written.
pub fn write(path: &Path, tokens: &BTreeMap<AgentToken, Secret>) -> std::io::Result<()> {
    let named = NAMES.into_iter().filter_map(|(kind, name)| {
        let token = tokens.get(&kind)?;
        Some((name.to_owned(), Value::from(token.reveal())))
    });
    let text = Value::Object(named.collect()).to_string();
    weft_base::secret_file::replace(path, text.as_bytes(), Durability::Synced)
}
