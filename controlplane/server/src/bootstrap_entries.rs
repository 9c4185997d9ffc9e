//! `config_entries.bootstrap`: the leader writes these config entries if they do not exist. Existing entries stay
//! unchanged. A secondary datacenter writes none: it has those of its primary.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use tokio::time::{sleep, sleep_until};
use weft_ca::seal::Keyring;
use weft_host::{ProvenWrite, Provers, sealing};
use weft_model::config_entry::ConfigEntry;
use weft_model::intention::DefaultPolicy;
use weft_model::{Author, Command};
use weft_raft::{Raft, Role};
use weft_state::{ProposeError, StateView, Store};

/// How often to check whether this server has become the leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a config entry could not be written.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Writes the missing config entries each time this server becomes the leader.
pub(crate) async fn run(
    store: Arc<Store>,
    raft: Arc<Raft>,
    entries: Vec<ConfigEntry>,
    default: DefaultPolicy,
    keys: Keyring,
) {
    let mut done_in = None;
    loop {
        let status = raft.status();
        if status.role == Role::Leader && done_in != Some(status.term) {
            match write(&store, &entries, default, &keys).await {
                Ok(()) => done_in = Some(status.term),
                Err(error) => {
                    tracing::warn!("config_entries.bootstrap: {error:#}");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
        sleep_until(weft_tasks::next_tick(CHECK_INTERVAL)).await;
    }
}

/// Writes the config entries that do not exist yet. An entry may depend on a later one in the list, so refused entries
/// are retried as long as other entries succeed.
pub(crate) async fn write(
    store: &Store,
    entries: &[ConfigEntry],
    default: DefaultPolicy,
    keys: &Keyring,
) -> anyhow::Result<()> {
    if store.current().is_secondary() {
        return Ok(());
    }

    let mut pending: Vec<&ConfigEntry> = entries.iter().collect();
    loop {
        let mut refused = Vec::new();
        let mut reasons = Vec::new();
        let pending_count = pending.len();
        for entry in pending {
            let state = store.current();
            if StateView::new(&state).config_entry(entry.kind(), entry.name()).is_some() {
                continue;
            }

            let command =
                Command::ConfigUpsert { entry: Box::new(entry.clone().for_level(state.level())), cas: Some(0) };
            let command = sealing::seal(keys, &state, command)?;
            let author = Some(Author { accessor: String::new(), name: "config_entries.bootstrap".to_owned() });
            let write = ProvenWrite { command, author, note: String::new(), overrides: Vec::new(), allows: &|_| true };

            match Provers::default().propose(store, default, write).await {
                Ok(_) => {}
                Err(ProposeError::Refused(why)) => {
                    reasons.push(format!("{} {:?}: {why}", entry.kind().as_str(), entry.name()));
                    refused.push(entry);
                }
                Err(error) => return Err(error.into()),
            }
        }

        if refused.is_empty() {
            return Ok(());
        }
        if refused.len() == pending_count {
            bail!("refused config entries: {}", reasons.join("; "));
        }
        pending = refused;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_model::config_entry::Kind;

    use super::*;
    use crate::app::Agent;
    use weft_settings::Flags;

    const SPLITTER: &str = "{ kind = \"service-splitter\" name = \"web\" splits = [{ weight = 100 }] }";
    const DEFAULTS: &str = "{ kind = \"service-defaults\" name = \"web\" protocol = \"http\" }";

    async fn start(entries: &str) -> anyhow::Result<Agent> {
        let hcl = vec![format!("config_entries {{ bootstrap = [{entries}] }}")];
        Agent::start(weft_settings::load(&Flags { hcl, ..Flags::ephemeral() }).unwrap()).await
    }

    #[tokio::test]
    async fn an_entry_may_precede_the_one_it_depends_on() {
        let agent = start(&format!("{SPLITTER}, {DEFAULTS}")).await.unwrap();
        let state = agent.store().current();
        let view = StateView::new(&state);
        for kind in ["service-splitter", "service-defaults"] {
            assert!(view.config_entry(Kind::parse(kind).unwrap(), "web").is_some(), "{kind}");
        }
        agent.shutdown().await;
        let refused = start(SPLITTER).await.err().unwrap().to_string();
        assert!(refused.starts_with("refused config entries: service-splitter \"web\": "), "{refused}");
    }
}
