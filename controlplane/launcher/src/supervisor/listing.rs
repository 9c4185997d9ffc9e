//! Lists the sidecars of the agent for `--all`, and saves the list for a start without the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Once;
use std::time::Duration;

use tokio::time::timeout;
use weft_client::failure::{Context, Failure};
use weft_client::{Client, ClientError};
use weft_endpoints::{agent, catalog};
use weft_model::catalog::ServiceKind;
use weft_proxy_lite::StateDir;
use weft_state::wire::service::AgentService;

use crate::agent_changes::AgentChanges;

/// How long the agent may take to list its sidecars.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The file with the IDs of the sidecars. [`super::dir_name`] gives no proxy a directory of this name.
const SAVED_IDS: &str = ".sidecars";

/// The IDs of the proxies that should run. They are usable even if there was a failure.
pub(super) struct Listing {
    pub(super) ids: BTreeSet<String>,
    pub(super) failure: Option<Failure>,
}

/// The sidecars that are registered with the agent.
pub struct AllSidecars {
    client: Client,
    /// Their IDs are saved here, for a start without the agent.
    pub(super) dir: StateDir,
    changes: AgentChanges,
    /// The result of the last listing, unless it has failed.
    listed: Option<BTreeSet<String>>,
}

impl AllSidecars {
    pub fn new(client: Client, dir: StateDir) -> Self {
        let changes = AgentChanges::watch(client.clone());
        Self { client, dir, changes, listed: None }
    }

    /// Repeats the last listing while the agent has no news.
    pub(super) async fn list(&mut self, running: BTreeSet<String>) -> Listing {
        if !self.changes.take()
            && let Some(ids) = &self.listed
        {
            return Listing { ids: ids.clone(), failure: None };
        }

        let listing = ask(&self.client, &self.dir, running).await;
        self.listed = listing.failure.is_none().then(|| listing.ids.clone());
        listing
    }
}

/// Asks the agent for its sidecars. If that fails, the listing has the `running` proxies and those of the saved list.
async fn ask(client: &Client, dir: &StateDir, running: BTreeSet<String>) -> Listing {
    let query = async {
        let client = client.clone().with_service_tokens().await?;
        registered_sidecars(&client, &running).await
    };
    let answer = timeout(LIST_TIMEOUT, query).await.unwrap_or_else(|_| Err(Failure::new("it does not answer")));
    let saved = read_saved(dir);

    match answer.context("cannot list the agent's sidecars") {
        Ok(ids) if saved.as_ref() == Some(&ids) => Listing { ids, failure: None },
        Ok(ids) => {
            let failure = save(dir, &ids).context("cannot save the list of sidecars").err();
            Listing { ids, failure }
        }
        Err(failure) => {
            let mut ids = running;
            ids.extend(saved.unwrap_or_default());
            Listing { ids, failure: Some(failure) }
        }
    }
}

fn read_saved(dir: &StateDir) -> Option<BTreeSet<String>> {
    let Ok(Some(file)) = dir.read(SAVED_IDS, "") else { return None };
    weft_codec::json::from_slice(&file.content).ok()
}

fn save(dir: &StateDir, ids: &BTreeSet<String>) -> io::Result<()> {
    dir.write(SAVED_IDS, "", weft_codec::json::to_vec(ids)?)
}

/// The IDs of the sidecars that are registered with the agent.
async fn registered_sidecars(client: &Client, running: &BTreeSet<String>) -> Result<BTreeSet<String>, Failure> {
    let mut ids = BTreeSet::new();
    let mut is_filtered = false;
    for client in client.for_each_namespace()? {
        let sidecars = catalog::Filtered { filter: r#"Kind == "connect-proxy""#.to_owned() };
        let request = client.call(agent::LIST_SERVICES.with(&sidecars));
        let answer = request.send().await.map_err(Failure::new)?;
        ids.extend(sidecar_ids(&answer.read().map_err(Failure::new)?));
        is_filtered |= answer.is_filtered();
    }
    if is_filtered && ids.is_empty() && client.token().is_none() {
        warn_once_of_missing_token();
    }

    // The list omits the sidecars that the token may not read, which is no reason to stop their proxies.
    for id in running {
        if !ids.contains(id) && may_be_registered(&client.for_namespace_of(id)?, id).await.map_err(Failure::new)? {
            ids.insert(id.clone());
        }
    }
    Ok(ids)
}

/// Returns `false` only if the agent says that the sidecar does not exist.
async fn may_be_registered(client: &Client, id: &str) -> Result<bool, ClientError> {
    match client.call(agent::GET_SERVICE.at(id)).send_optional().await {
        // A server that waits for a restore gets the registrations of its own node back with the snapshot.
        Ok(None) => Ok(client.awaits_restore().await),
        Ok(Some(_)) | Err(ClientError::Status { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

fn warn_once_of_missing_token() {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            "no sidecar starts, because this agent has no tokens for its services: give --token-file a token of \
             \"weft acl token create --service-identity NAME\", with that flag for each service"
        );
    });
}

fn sidecar_ids(services: &BTreeMap<String, AgentService<'_>>) -> BTreeSet<String> {
    let sidecars = services.iter().filter(|(_, service)| service.kind.is(ServiceKind::ConnectProxy));
    sidecars.map(|(id, _)| id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_sidecars_are_listed() {
        let services = json!({"web": {"Kind": ""}, "web-sidecar-proxy": {"Kind": "connect-proxy"}});
        assert_eq!(
            sidecar_ids(&weft_client::parse_value(&services).unwrap()),
            BTreeSet::from(["web-sidecar-proxy".to_owned()])
        );
    }
}
