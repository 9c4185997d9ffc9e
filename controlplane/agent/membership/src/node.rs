//! This agent's own catalog registration: its node, its `serfHealth` check, and the `consul` service of a server.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::RwLock;
use uuid::Uuid;
use weft_base::secret_file::Durability;
use weft_model::catalog::{LOCALITY_META, Meta, Node, Service};
use weft_model::health::{Check, CheckStatus, Definition, SERF_HEALTH};
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::{ApplyError, CONSUL_VERSION, Command, NodeName, ServiceName, WEFT_VERSION_META, decode};
use weft_settings::NodeConfig;
use weft_state::{ProposeError, StateView, Store};

/// The node metadata key that only nodes with an agent have.
pub(crate) const SEGMENT: &str = "consul-network-segment";

/// The node metadata key for the Consul version that the agent is compatible with.
pub const CONSUL_VERSION_META: &str = "consul-version";

/// The node metadata keys that the agent sets itself. `node_meta` cannot change them.
const OWN_META: [&str; 5] = [SEGMENT, CONSUL_VERSION_META, WEFT_VERSION_META, LOCALITY_META[0], LOCALITY_META[1]];

/// The file in the data directory with the node ID.
pub const ID_FILE: &str = "node-id";

/// The service name of servers in the catalog.
pub const SERVER_SERVICE: &str = "consul";

/// The catalog node of this agent, which runs `weft_version`.
pub fn describe(agent: &weft_settings::Config, id: String, weft_version: String) -> Node {
    let config = &agent.node;
    let address = config.address.to_string();
    let mut meta = config.meta.clone();
    config.locality.clone().write(&mut meta);
    meta.entry(SEGMENT.to_owned()).or_default();
    meta.insert(CONSUL_VERSION_META.to_owned(), CONSUL_VERSION.to_owned());
    if !agent.is_consul {
        meta.insert(WEFT_VERSION_META.to_owned(), weft_version);
    }
    let mut node = Node {
        id,
        name: config.name.clone(),
        datacenter: config.datacenter.clone(),
        tagged_addresses: config.tagged_addresses.clone(),
        address,
        meta,
    };

    // A restart must not withdraw these addresses for a moment. The task that follows them logs errors.
    if agent.definitions.transparent_sidecars {
        node.report_addresses(&weft_settings::interfaces::addresses().unwrap_or_default());
    }
    node
}

/// This agent's catalog node, whose metadata and addresses can change. Cheap to clone.
#[derive(Clone)]
pub struct OwnNode(Arc<RwLock<Arc<Node>>>);

impl OwnNode {
    pub fn new(node: Arc<Node>) -> Self {
        Self(Arc::new(RwLock::new(node)))
    }

    pub fn get(&self) -> Arc<Node> {
        Arc::clone(&self.0.read())
    }

    /// Replaces the configured metadata of the node, and keeps the keys in `OWN_META`.
    ///
    /// # Errors
    /// The write fails.
    pub async fn set_meta(&self, store: &Store, meta: &Meta) -> anyhow::Result<()> {
        let known = self.get();
        let mut meta = meta.clone();
        let own = known.meta.iter().filter(|(key, _)| OWN_META.contains(&key.as_str()));
        meta.extend(own.map(|(key, value)| (key.clone(), value.clone())));
        if meta == known.meta {
            return Ok(());
        }
        let node = Node { meta, ..(*known).clone() };
        let registration = Registration { node: node.clone(), ..Registration::default() };
        store.propose(Command::Register(Box::new(registration))).await.context("node_meta")?;
        // Replace the node in memory only after the write has succeeded, so that the next reload retries a failed
        // write.
        Arc::make_mut(&mut *self.0.write()).meta = node.meta;
        Ok(())
    }

    /// Takes the addresses of `changed`, and registers the node with them.
    ///
    /// # Errors
    /// The write fails.
    pub async fn set_addresses(&self, store: &Store, changed: Node) -> Result<(), ProposeError> {
        {
            let mut own = self.0.write();
            *own = Arc::new(Node { meta: own.meta.clone(), ..changed });
        }

        loop {
            let node = self.get();
            let registration = Registration { node: Node::clone(&node), ..Registration::default() };
            store.propose(Command::Register(Box::new(registration))).await?;
            // This write may have replaced the metadata of a concurrent reload.
            if self.get() == node {
                return Ok(());
            }
        }
    }
}

/// The node ID: from the configuration, else from the data directory, else a new one, which is saved there.
pub fn id(config: &NodeConfig, data_dir: Option<&Path>) -> anyhow::Result<String> {
    if let Some(id) = known_id(config, data_dir)? {
        return Ok(id);
    }

    let id = Uuid::new_v4().to_string();
    if let Some(dir) = data_dir {
        let path = dir.join(ID_FILE);
        weft_base::secret_file::replace(&path, id.as_bytes(), Durability::Synced)
            .with_context(|| path.display().to_string())?;
    }
    Ok(id)
}

/// The node ID of the configuration or the data directory, if one of them has it.
pub fn known_id(config: &NodeConfig, data_dir: Option<&Path>) -> anyhow::Result<Option<String>> {
    if !config.id.is_empty() {
        return Ok(Some(config.id.clone()));
    }

    let Some(path) = data_dir.map(|dir| dir.join(ID_FILE)) else { return Ok(None) };
    let bytes = match std::fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| path.display().to_string()),
    };

    let text = decode::text(&bytes).with_context(|| path.display().to_string())?;
    let id: Uuid = text.trim().parse().with_context(|| format!("{} has no valid node ID", path.display()))?;
    Ok(Some(id.to_string()))
}

/// The `serfHealth` output of a healthy agent.
pub(crate) const ALIVE: &str = "Agent alive and reachable";

/// The `serfHealth` output of an agent that was stopped without leaving the cluster.
pub const RESTARTING: &str = "Agent is restarting";

/// How long a restart may take before the services on the node count as failed.
pub(crate) const RESTART_MAX: Duration = Duration::from_secs(60);

/// The `serfHealth` output of a failed agent.
pub const GONE: &str = "Agent not live or unreachable";

/// The update of `serfHealth` with which an agent announces its restart.
pub fn restarting(node: &NodeName) -> Command {
    serf_health_update(node, CheckStatus::Passing, RESTARTING)
}

pub fn serf_health_update(node: &NodeName, status: CheckStatus, output: &str) -> Command {
    Command::UpdateCheck { node: node.clone(), check: SERF_HEALTH.into(), status, output: output.to_owned() }
}

/// Registers this agent's node in the catalog, or updates its registration. An unchanged registration wakes no blocking
/// queries.
pub async fn register(store: &Store, node: &Node, server_port: u16) -> anyhow::Result<()> {
    let mut registration = Registration {
        node: node.clone(),
        services: vec![ServiceRegistration { service: server(server_port), ..ServiceRegistration::default() }],
        checks: vec![alive(node)],
        ..Registration::default()
    };
    move_registrations(store, node, &mut registration).await?;
    store.propose(Command::Register(Box::new(registration))).await.context("registering this node")?;
    Ok(())
}

/// After a change of `node_name`, moves the services and checks of the old node to the new one. The registration
/// transfers the node ID and removes the old node in the same write; for that, `serfHealth` of the old node must be
/// critical first. If the agent crashes in between, the next start repeats both steps.
async fn move_registrations(store: &Store, node: &Node, registration: &mut Registration) -> anyhow::Result<()> {
    let state = store.current();
    let view = StateView::new(&state);
    let former = view.nodes().into_iter().find(|known| known.value.id == node.id && known.value.name != node.name);
    let Some(former) = former.map(|former| former.value.name.clone()) else { return Ok(()) };
    tracing::info!(%former, now = %node.name, "the node name has changed, moving the registrations");

    let services = view.node_services(&former).into_iter().map(|service| (*service.value).clone());
    for service in services.filter(|service| service.id != SERVER_SERVICE) {
        registration.services.push(ServiceRegistration { service, ..ServiceRegistration::default() });
    }
    let checks = view.node_checks(&former).into_iter().map(|check| (*check.value).clone());
    registration.checks.extend(checks.filter(|check| check.id != SERF_HEALTH));

    let output = format!("The agent's node was renamed to {}", node.name);
    match store.propose(serf_health_update(&former, CheckStatus::Critical, &output)).await {
        // Without `serfHealth`, the old node does not count as healthy.
        Ok(_) | Err(ProposeError::Refused(ApplyError::NotFound(_))) => Ok(()),
        Err(error) => Err(error).context("cannot mark the old node name as failed"),
    }
}

fn server(port: u16) -> Service {
    let meta = [("version", CONSUL_VERSION), ("raft_version", "3"), ("non_voter", "false"), ("read_replica", "false")];
    Service {
        id: SERVER_SERVICE.into(),
        name: SERVER_SERVICE.into(),
        port,
        meta: meta.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        ..Service::default()
    }
}

pub fn alive(node: &Node) -> Check {
    Check {
        node: node.name.clone(),
        id: SERF_HEALTH.into(),
        name: "Serf Health Status".to_owned(),
        status: CheckStatus::Passing,
        notes: String::new(),
        output: ALIVE.to_owned(),
        service_id: weft_model::ServiceId::default(),
        service_name: ServiceName::default(),
        service_tags: Vec::new(),
        kind: String::new(),
        definition: Definition::default(),
        definition_public: false,
    }
}
