//! The saved registration of a proxy, with which it can start while the agent is unavailable, and the directory in
//! which it is saved.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use weft_client::Address;
use weft_client::env::Env;
use weft_model::catalog::ServiceKind;
use weft_proxy_lite::StateDir;

use super::sidecar::ResolvedProxy;

/// The file with the saved registration, in the proxy's state directory.
pub(super) const FILE: &str = "registration";

/// The directory for the state of proxies, below a user's state directory.
const USER_DIR: &str = "weft/proxy";
/// The directory for the state of proxies that run without a home directory.
const SYSTEM_DIR: &str = "/var/lib/weft-proxy";

/// The fields of [`ResolvedProxy`] that are saved in the state directory.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedConfig {
    pub(super) id: String,
    /// `None`: the proxy is a sidecar.
    pub(super) gateway: Option<ServiceKind>,
    pub(super) service: String,
    pub(super) node: String,
    pub(super) datacenter: String,
    pub(super) control_plane: Vec<String>,
    /// The directory with the proxy's token, if the agent keeps that token.
    pub(super) token_dir: Option<PathBuf>,
}

impl SavedConfig {
    pub(super) fn of(resolved: &ResolvedProxy) -> Self {
        let proxy = &resolved.proxy;
        Self {
            id: proxy.id.clone(),
            gateway: Some(resolved.kind).filter(|kind| kind.is_gateway()),
            service: proxy.service.clone(),
            node: proxy.node.clone(),
            datacenter: proxy.datacenter.clone(),
            control_plane: resolved.control_plane.iter().map(Address::to_string).collect(),
            token_dir: resolved.client.token_dir().map(PathBuf::from),
        }
    }

    /// Reads the registration that was saved for the service instance or proxy with the ID `requested_id`.
    ///
    /// # Errors
    /// Explains why the file cannot be used.
    pub(super) fn read(dir: &StateDir, requested_id: &str) -> Result<Option<Self>, String> {
        let Some(saved) = dir.read(FILE, requested_id).map_err(|error| error.to_string())? else { return Ok(None) };
        weft_codec::json::from_slice(&saved.content).map(Some).map_err(|error| error.to_string())
    }

    /// Saves the registration for the service instance or proxy with the ID `requested_id`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(super) fn write(&self, dir: &StateDir, requested_id: &str) -> std::io::Result<()> {
        dir.write(FILE, requested_id, weft_codec::json::to_vec(self)?)
    }
}

/// The default state directory of a proxy: below the directory that systemd sets, else below the user's state
/// directory, else, without a home directory, below that of the system.
pub(super) fn default_dir(env: &Env, requested_id: &str) -> PathBuf {
    let by_systemd = env.plain("STATE_DIRECTORY").and_then(|all| all.split(':').next()).map(PathBuf::from);
    let by_user = || env.plain("XDG_STATE_HOME").map(|home| PathBuf::from(home).join(USER_DIR));
    let at_home = || env.plain("HOME").map(|home| PathBuf::from(home).join(".local/state").join(USER_DIR));
    let parent = by_systemd.or_else(by_user).or_else(at_home).unwrap_or_else(|| PathBuf::from(SYSTEM_DIR));
    parent.join(weft_launcher::supervisor::dir_name(requested_id))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_default_directory_follows_systemd_and_xdg() {
        let dir = |env: Env, requested_id| default_dir(&env, requested_id).display().to_string();
        assert_eq!(dir(Env::from([("HOME", "/home/a")]), "web"), "/home/a/.local/state/weft/proxy/web");
        assert_eq!(dir(Env::default(), "web"), "/var/lib/weft-proxy/web");
        let named = Env::from([("HOME", "/home/a"), ("XDG_STATE_HOME", "/state")]);
        assert_eq!(dir(named, "a/b"), "/state/weft/proxy/a%2Fb");
        let by_systemd = Env::from([("STATE_DIRECTORY", "/var/lib/web:/var/lib/x"), ("XDG_STATE_HOME", "/state")]);
        assert_eq!(dir(by_systemd, ".."), "/var/lib/web/%2E.");
    }

    #[test]
    fn a_registration_is_saved_for_the_requested_id() {
        let folder = tempfile::tempdir().unwrap();
        let dir = StateDir::open(folder.path().join("web")).unwrap();
        let text = str::to_owned;
        let saved = SavedConfig {
            id: text("web-sidecar-proxy"),
            service: text("web"),
            node: text("n1"),
            datacenter: text("dc1"),
            control_plane: vec![text("127.0.0.1:8502")],
            token_dir: None,
            gateway: None,
        };
        assert_eq!(SavedConfig::read(&dir, "web").unwrap(), None);
        saved.write(&dir, "web").unwrap();
        assert_eq!(SavedConfig::read(&dir, "web").unwrap(), Some(saved));
        assert!(SavedConfig::read(&dir, "api").unwrap_err().contains("belongs to proxy \"web\""));
    }
}
