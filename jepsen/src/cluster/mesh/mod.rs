//! The mesh of the workload W12: two federated datacenters and a cluster peer. Each cluster has a client agent, a mesh
//! gateway, and two services with sidecars.
//!
//! ```text
//! dc2 <-- federation, joined by token --> dc1 <-- peering --> peer
//! ```

mod commands;
mod lost_majority;
mod operator;
mod topology;

pub use operator::{Action, Operator, Role};
pub use topology::{Instance, PATHS, Route, SITES, Site};

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use tokio::task::JoinSet;

use self::commands::{peer, retry, servers, weft, write_join_token};
use super::programs::{Program, Proxy, application, register};
use super::servers::Cluster;

/// The file in the run's folder from which the servers of a datacenter read their join token, if it exists.
pub(super) fn join_token_file(dir: &Path, datacenter: u8) -> PathBuf {
    dir.join(format!("dc{datacenter}.token"))
}

/// The running client agents, proxies and applications. Dropping the value ends them.
pub struct Mesh {
    pub operator: tokio::sync::Mutex<Operator>,
    programs: Vec<Program>,
    applications: JoinSet<()>,
}

impl Mesh {
    /// Starts and connects the three clusters, and starts their services. With an odd seed, `dc1` accepts the peering;
    /// with an even one, it dials.
    ///
    /// # Errors
    /// When a process cannot be started, or a command does not succeed in time.
    pub async fn start(cluster: &Arc<Cluster>, envoy: &Path, seed: u64) -> Result<Self> {
        let run = async |site, args: &[&str]| retry(|| weft(cluster, site, args)).await;
        servers(cluster, Site::Dc1).iter().try_for_each(|name| cluster.start(name))?;
        write_join_token(cluster, Site::Dc1, Site::Dc2).await?;
        cluster.start_all()?;

        peer(cluster, Site::Dc1, Site::Peer, seed).await?;
        let file = cluster.setup.dir.join("entry.json").display().to_string();
        for site in [Site::Dc1, Site::Peer] {
            for entry in topology::config_entries() {
                std::fs::write(&file, entry.to_string())?;
                run(site, &["config", "write", &file]).await?;
            }
        }
        let mut operator = Operator::new(Arc::clone(cluster), seed);
        operator.converge().await?;

        let mut mesh = Self { operator: operator.into(), programs: Vec::new(), applications: JoinSet::new() };
        for site in SITES {
            mesh.start_services(cluster, site, envoy).await?;
        }
        Ok(mesh)
    }

    async fn start_services(&mut self, cluster: &Cluster, site: Site, envoy: &Path) -> Result<()> {
        let (program, agent) = Program::client_agent(cluster, &format!("{}-apps", site.name()), site as u8)?;
        self.programs.push(program);
        let servers = servers(cluster, site).iter().map(|name| cluster.address(name)).collect::<Result<Vec<_>>>()?;

        register(agent, &site.gateway_registration()).await?;
        let id = &site.gateway_id();
        let admin = site.gateway_admin();
        let gateway = Proxy { id, admin, agent, control_plane: &[agent], envoy: None };
        self.programs.push(Program::proxy(cluster, &gateway)?);

        for instance in site.instances() {
            for registration in instance.registrations() {
                register(agent, &registration).await?;
            }
            self.applications.spawn(application(instance.application(), instance.id()).await?);
            let control_plane = if instance.uses_client_agent() { &[agent][..] } else { &servers };
            let envoy = instance.has_envoy().then_some(envoy);
            let sidecar = Proxy { id: &instance.id(), admin: instance.admin(), agent, control_plane, envoy };
            self.programs.push(Program::proxy(cluster, &sidecar)?);
        }
        Ok(())
    }
}
