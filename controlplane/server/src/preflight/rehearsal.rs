//! Makes an agent's first writes to a state in memory: the CA root, the services and checks of the files, and
//! `config_entries.bootstrap`. No health check runs.

use anyhow::Context as _;
use tokio_util::task::AbortOnDropHandle;
use weft_host::TransparentSidecars;
use weft_membership::formation::data_dir_check;
use weft_membership::node;
use weft_model::Command;
use weft_model::catalog::Service;
use weft_model::feature::LEVEL;
use weft_model::registration::{Registration, ServiceRegistration};
use weft_proxies::authority;
use weft_settings::Config;
use weft_state::{State, Store};

use super::{Cause, Findings};
use crate::joining::is_alone;
use crate::{bootstrap_entries, client_agent, definitions};

pub(super) async fn run(config: &Config, findings: &mut Findings) {
    let (store, applying) = Store::without_raft(State::default(), weft_host::now);
    let _applying = AbortOnDropHandle::new(weft_tasks::spawn(applying));

    let saved = saved_services(config);
    let has_unknown_data = saved.is_none();
    let Err(error) = first_writes(config, &store, saved.unwrap_or_default()).await else {
        return;
    };

    // The writes may rely on stored data, and a server of a larger cluster starts before it makes them.
    if has_unknown_data || (config.server && !is_alone(config)) {
        findings.warnings.push(format!("unless stored data provides what is missing, this write fails: {error:#}"));
    } else {
        findings.record(Cause::Incomplete, Err(error));
    }
}

/// The services that the agent has before its first write; `None` if they cannot be read, as in the database of a server.
fn saved_services(config: &Config) -> Option<Vec<Service>> {
    let Some(dir) = config.data_dir.as_deref().filter(|dir| data_dir_check::is_used(dir)) else {
        return Some(Vec::new());
    };
    if config.server {
        return None;
    }
    client_agent::saved_services(dir).ok()
}

async fn first_writes(config: &Config, store: &Store, saved: Vec<Service>) -> anyhow::Result<()> {
    store.propose(Command::Level(LEVEL)).await?;
    let is_primary_server = config.server && !config.is_secondary();
    if is_primary_server {
        authority::create_first_root(store, config.cluster_id, &config.ca, &config.ca_seal_keys).await?;
    }

    register_definitions(config, store, saved).await.context("definitions")?;

    if is_primary_server {
        bootstrap_entries::write(store, &config.entries, config.default_policy, &config.ca_seal_keys).await?;
    }
    Ok(())
}

async fn register_definitions(config: &Config, store: &Store, saved: Vec<Service>) -> anyhow::Result<()> {
    let node = node::describe(config, node::id(&config.node, None)?, crate::full_version());
    if config.server {
        node::register(store, &node, config.listen.server_port).await?;
    }

    for service in saved {
        let services = vec![ServiceRegistration { service, ..ServiceRegistration::default() }];
        let registration = Registration { node: node.clone(), services, ..Registration::default() };
        // The start also skips a saved registration that cannot be applied.
        drop(store.propose(Command::Register(Box::new(registration))).await);
    }

    let transparent = TransparentSidecars::default();
    transparent.set(config.definitions.transparent_sidecars);
    for service in &config.definitions.services {
        let registration = definitions::of_service(service, &node, store, config, &transparent)?;
        let command = Command::Register(Box::new(registration));
        store.propose(command).await.with_context(|| format!("service {:?}", service.name.as_str()))?;
    }
    for check in &config.definitions.checks {
        let command = Command::Register(Box::new(definitions::of_valid_check(check, &node, store)?));
        store.propose(command).await.with_context(|| format!("check {:?}", check.name))?;
    }
    Ok(())
}
