//! The settings of a client agent that joins with a token, and the credentials that it keeps in its data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weft_model::acl::{SecretHash, is_name_in_group};
use weft_model::intention::DefaultPolicy;
use weft_model::secret::Secret;
use weft_model::{Datacenter, Faults, NodeName, decode};

use crate::draft::Draft;
use crate::{Flags, MachineToken};

/// The file with the [`Credentials`], in the data directory.
pub const CREDENTIALS_FILE: &str = "machine.json";

/// The credentials of a join whose outcome is not known yet. With them, the agent can ask again after a crash.
pub const PENDING_FILE: &str = "machine.pending.json";

const CLONE_ADVICE: &str =
    ", or, if this machine is a clone, give it an identity of its own with `weft machine reset --data-dir DIR`";

/// The default of `join_token_file`, in a configuration directory.
const TOKEN_FILE: &str = "join.token";

/// The extension of the files with the tokens of services.
pub const SERVICE_TOKEN_EXTENSION: &str = "service-token";

/// The Debian package's data directory, and its directory that the user of the sidecars can read.
const PACKAGE_DIRS: (&str, &str) = ("/var/lib/weft", "/var/lib/weft-tokens");

/// Where `weft transparent enable` writes the tokens of services, if the package's agent has not joined with a token.
pub const LOCAL_TOKEN_DIR: &str = "/var/lib/weft-proxy-tokens";

/// A client agent that has a join token, has used one, or both.
#[derive(Clone, Debug)]
pub struct MachineConfig {
    pub token: Option<MachineToken>,
    pub saved: Option<Credentials>,
    pub data_dir: PathBuf,
    pub service_token_dir: PathBuf,
    /// Set if the token needs a JWT.
    pub jwt: Option<JwtSource>,
}

/// Where a machine gets the JWT of its platform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JwtSource {
    File(PathBuf),
    Command { program: String, arguments: Vec<String> },
}

impl MachineConfig {
    /// Whether the servers remove this machine when it leaves.
    #[must_use]
    pub fn is_ephemeral(&self) -> bool {
        match &self.saved {
            Some(saved) => saved.is_ephemeral,
            None => self.token.as_ref().is_some_and(MachineToken::is_ephemeral),
        }
    }
}

/// A machine's name, and how it finds and verifies its servers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Membership {
    pub datacenter: Datacenter,
    pub node: NodeName,
    /// The addresses of the servers, `HOST:PORT`.
    pub servers: BTreeSet<String>,
    /// The servers' `join_addresses`, which outlast their own addresses.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub join_addresses: BTreeSet<String>,
    /// The CAs of the servers.
    pub roots: BTreeSet<String>,
}

/// What a machine has after it has joined.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Credentials {
    pub membership: Membership,
    pub join_token: SecretHash,
    /// The secret from which the agent derives its own CA, in the form of a join secret. It never leaves the machine.
    pub key: Secret,
    pub agent_token: Secret,
    pub service_tokens: BTreeMap<String, Secret>,
    #[serde(default)]
    pub is_ephemeral: bool,
}

impl Credentials {
    /// Reads the credentials; `None` if the file does not exist.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn read(file: &Path) -> std::io::Result<Option<Self>> {
        let damaged = |_| std::io::Error::other("is damaged: delete it, and join with a new token");
        match std::fs::read(file) {
            Ok(bytes) => weft_codec::json::from_slice(&bytes).map(Some).map_err(damaged),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Reads the join token and the saved credentials, and fills in the settings that follow from them.
pub(super) fn settings(draft: &mut Draft, source: &Flags, faults: &mut Faults) -> Option<MachineConfig> {
    if draft.server == Some(true) || draft.dev == Some(true) {
        if draft.join_token_file.is_some() {
            faults.say("join_token_file: only client agents join with a token: configure a server with `weft init`");
        }
        if draft.join_jwt_file.is_some() || draft.join_jwt_command.is_some() {
            faults.say("join_jwt_file, join_jwt_command: only client agents join with a JWT: remove this setting");
        }
        return None;
    }

    let file = draft.data_dir.as_ref().map(|dir| dir.join(CREDENTIALS_FILE)).filter(|file| file.exists());
    let saved = file.and_then(|file| {
        Credentials::read(&file).map_err(|fault| faults.say(format!("{}: {fault}", file.display()))).ok()?
    });

    let mut token = token(draft, source, saved.is_some(), faults);
    let mut jwt = None;
    if let Some(MachineToken { membership, group: Some(ticket), .. }) = &mut token {
        membership.node = match &saved {
            Some(saved) => saved.membership.node.clone(),
            None => name_in_group(membership.node.as_str(), draft, faults),
        };
        if ticket.needs_jwt {
            jwt = jwt_source(draft, faults);
        }
    }

    let token_membership = token.as_ref().map(|token| &token.membership);
    let membership = saved.as_ref().map(|saved| &saved.membership).or(token_membership)?;
    let Membership { datacenter, node, servers, .. } = membership;
    if let Some(other) = token_membership.filter(|other| (&other.node, &other.datacenter) != (node, datacenter)) {
        faults.say(format!(
            "join_token_file: the token is for {} in {}, but the data directory belongs to {node} in {datacenter}: \
             remove the token{CLONE_ADVICE}",
            other.node, other.datacenter
        ));
    }

    for (key, setting, wanted) in
        [("node_name", &mut draft.node_name, node.as_str()), ("datacenter", &mut draft.datacenter, datacenter.as_str())]
    {
        if let Some(other) = setting.replace(wanted.to_owned()).filter(|set| !set.eq_ignore_ascii_case(wanted)) {
            let advice = if saved.is_some() { CLONE_ADVICE } else { "" };
            faults.say(format!("{key}: {other:?}: the join token is for {wanted:?}: remove this setting{advice}"));
        }
    }

    if draft.acl_enabled.replace(true) == Some(false) {
        faults.say("acl.enabled: an agent that joins with a token needs ACLs: remove this setting");
    }
    draft.acl_default_policy.get_or_insert(DefaultPolicy::Deny);
    draft.retry_join.extend(servers.iter().cloned());

    let data_dir = draft.data_dir.clone()?;
    let dir = draft.service_token_dir.clone().unwrap_or_else(|| default_token_dir(&data_dir));
    Some(MachineConfig { token, saved, jwt, data_dir, service_token_dir: std::path::absolute(&dir).unwrap_or(dir) })
}

/// The node name of a new machine. It is random by default, because images and reused addresses repeat host names.
fn name_in_group(group: &str, draft: &Draft, faults: &mut Faults) -> NodeName {
    if let Some(name) = &draft.node_name {
        if !is_name_in_group(name, group) {
            faults.say(format!(
                "node_name: expected {group}- followed by lowercase letters, digits, '-' or '_', found {name:?}: \
                 without this setting, the name is random"
            ));
        }
        return name.as_str().into();
    }

    // The join reports a damaged file.
    let pending = draft.data_dir.as_ref().and_then(|dir| Credentials::read(&dir.join(PENDING_FILE)).ok()?);
    match pending {
        Some(pending) if is_name_in_group(pending.membership.node.as_str(), group) => pending.membership.node,
        Some(_) | None => format!("{group}-{:012x}", rand::random::<u64>() >> 16).into(),
    }
}

fn jwt_source(draft: &Draft, faults: &mut Faults) -> Option<JwtSource> {
    match (&draft.join_jwt_file, draft.join_jwt_command.as_deref().unwrap_or_default()) {
        (Some(file), []) => Some(JwtSource::File(file.clone())),
        (None, [program, arguments @ ..]) => {
            Some(JwtSource::Command { program: program.clone(), arguments: arguments.to_vec() })
        }
        (None, []) | (Some(_), [_, ..]) => {
            faults.say("the join token needs a JWT of the platform: set either join_jwt_file or join_jwt_command");
            None
        }
    }
}

/// The join token. An agent that has joined starts without one too.
fn token(draft: &mut Draft, source: &Flags, has_joined: bool, faults: &mut Faults) -> Option<MachineToken> {
    // An agent with other credentials may have an unrelated file of this name.
    let has_credentials = draft.encrypt.is_some() || draft.tls.cert.is_some() || draft.internal_tls.cert.is_some();
    let in_config_dir = source.config.iter().map(|dir| dir.join(TOKEN_FILE)).rfind(|file| file.is_file());
    let in_config_dir = in_config_dir.filter(|file| !has_credentials || read_token(file).is_ok());

    let file = draft.join_token_file.clone().or(in_config_dir)?;
    if has_joined && !file.exists() {
        return None;
    }

    match read_token(&file) {
        Ok(token) => Some(token),
        Err(fault) => {
            let fault = format!("join_token_file: {}: {fault}", file.display());
            if has_joined {
                draft.notes.push(fault);
            } else {
                faults.say(fault);
            }
            None
        }
    }
}

fn read_token(file: &Path) -> Result<MachineToken, String> {
    let bytes = std::fs::read(file).map_err(|error| error.to_string())?;
    let text = decode::text(&bytes).map_err(|error| error.to_string())?;
    MachineToken::decode(&text).map_err(|error| error.to_string())
}

/// The file with the token of a service. Its name has a dot where the service's name has a slash.
#[must_use]
pub fn service_token_file(dir: &Path, service: &str) -> PathBuf {
    dir.join(service.replace('/', ".")).with_added_extension(SERVICE_TOKEN_EXTENSION)
}

impl crate::Config {
    /// Where the sidecars of this machine find their tokens, if the directory exists.
    #[must_use]
    pub fn service_token_dir(&self) -> Option<PathBuf> {
        if let Some(machine) = &self.machine {
            return Some(machine.service_token_dir.clone());
        }
        (self.data_dir.as_deref() == Some(Path::new(PACKAGE_DIRS.0))).then(|| LOCAL_TOKEN_DIR.into())
    }
}

fn default_token_dir(data_dir: &Path) -> PathBuf {
    let of_package = Path::new(PACKAGE_DIRS.0);
    let shared = Path::new(PACKAGE_DIRS.1);
    if data_dir == of_package && shared.is_dir() { shared.to_owned() } else { data_dir.join("service-tokens") }
}
