//! A server's implementation of [`Cluster`] and [`ServerCluster`], through which the REST API reads and changes the cluster.

mod debug;
mod leader;
mod members;
pub(crate) mod stats;

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::time::timeout;
use uuid::Uuid;
use weft_calls::Empty;
use weft_host::{
    AutopilotHealth, Cluster, ClusterError, Contact, Member, MemberStatus, NoLeader, PeerRef, RaftConfiguration,
    RaftStats, ReadFrom, SealKey, ServerCluster,
};
use weft_membership::agent_tls::DatacenterTls;
use weft_membership::clones::Clones;
use weft_membership::formation::Formation;
use weft_membership::node;
use weft_model::acl::GroupTicket;
use weft_model::catalog::Node;
use weft_model::command::Target;
use weft_model::feature::LEVEL;
use weft_model::health::SERF_HEALTH;
use weft_model::secret::Secret;
use weft_model::{ApplyError, Command, NodeName, ServiceName, SessionId};
use weft_raft::{ClusterState, Raft};
use weft_settings::machine::Membership;
use weft_settings::{MachineToken, join};
use weft_state::{ProposeError, StateView, Store};

use crate::departure::Departure;
pub(crate) use leader::serve;

/// The time limit for transferring leadership before this server stops.
const TRANSFER_MAX: Duration = Duration::from_secs(3);

/// The time limit for announcing a restart.
pub(crate) const ANNOUNCE_MAX: Duration = Duration::from_secs(1);

/// A server's cluster operations for the REST API, such as join and leave. Clones share their state.
#[derive(Clone)]
pub(crate) struct LocalCluster {
    pub(crate) raft: Arc<Raft>,
    pub(crate) raft_id: u64,
    pub(crate) store: Arc<Store>,
    pub(crate) node: Arc<Node>,
    pub(crate) formation: Formation,
    pub(crate) clones: Clones,
    pub(crate) expect: u32,
    pub(crate) departure: Departure,
    pub(crate) seal_keys: Vec<SealKey>,
    /// The TLS configuration for connections to other datacenters, with the CAs of this one.
    pub(crate) tls: DatacenterTls,
    pub(crate) join_addresses: Vec<String>,
}

impl Cluster for LocalCluster {
    fn leader(&self) -> Option<String> {
        if self.raft.contact().known_leader { self.raft.status().leader_address } else { None }
    }

    fn peers(&self) -> Vec<String> {
        let members = self.raft.cluster_state().members;
        members.into_iter().filter(|member| member.voter).map(|member| member.server.address).collect()
    }

    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let state = self.store.current();
        let levels = (state.level(), self.formation.servers_below_level(LEVEL, &self.raft));
        stats::sections(&self.raft.cluster_state(), &StateView::new(&state), &self.node.name, self.expect, levels)
    }

    fn read_index(&self) -> BoxFuture<'_, Result<(), NoLeader>> {
        async {
            match self.raft.read_index().await {
                Ok(_) => Ok(()),
                Err(error) => {
                    tracing::debug!(%error, "cannot confirm that this server's data is current");
                    Err(NoLeader)
                }
            }
        }
        .boxed()
    }

    fn contact(&self) -> Contact {
        let weft_raft::LeaderContact { known_leader, last_contact, .. } = self.raft.contact();
        Contact { known_leader, last_contact }
    }

    fn members(&self) -> Vec<Member> {
        let mut members = members::of(&StateView::new(&self.store.current()));
        members::tag_clones(&mut members, &self.clones);
        members
    }

    fn join(&self, address: String) -> BoxFuture<'_, Result<(), ClusterError>> {
        async move {
            let joined = match join::address(&address) {
                Ok(address) => self.formation.join(address).await.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            joined.map_err(|why| join_error(&address, &why))
        }
        .boxed()
    }

    fn leave(&self) -> BoxFuture<'_, Result<(), ClusterError>> {
        let this = self.clone();
        // Leave the cluster in a separate task, so that a cancelled request does not stop it halfway.
        let leaving = tokio::spawn(async move { this.depart().await });
        async { leaving.await.map_err(|error| ClusterError::Unavailable(error.to_string()))? }.boxed()
    }

    fn knows_mesh_gateway(&self, _: ServiceName) -> BoxFuture<'_, Result<bool, ClusterError>> {
        ready(Ok(false)).boxed()
    }

    fn debug(&self) -> Value {
        debug::document(self.raft_id, &self.raft.cluster_state(), &self.formation.status(), &self.store.current())
    }
}

impl ServerCluster for LocalCluster {
    fn raft_stats(&self) -> RaftStats {
        stats::numbers(&self.raft.cluster_state(), self.raft.available_bytes())
    }

    fn raft_configuration(&self, from: ReadFrom) -> BoxFuture<'_, Result<RaftConfiguration, ClusterError>> {
        match from {
            ReadFrom::Leader => leader::ask(&self.raft, leader::CONFIGURATION, Empty).boxed(),
            ReadFrom::Local => ready(Ok(leader::of_state(&self.raft.cluster_state()))).boxed(),
        }
    }

    fn remove_peer(&self, peer: PeerRef) -> BoxFuture<'_, Result<(), ClusterError>> {
        async move {
            let id = find(&self.raft.cluster_state(), &peer)?;
            self.raft.remove(id).await.map_err(leader::failed)
        }
        .boxed()
    }

    fn transfer_leader(&self, to: Option<String>) -> BoxFuture<'_, Result<(), ClusterError>> {
        async move {
            let state = self.raft.cluster_state();
            let to = to.map(|id| find(&state, &PeerRef::Id(id))).transpose()?;
            self.raft.transfer_leader(to).await.map_err(leader::failed)
        }
        .boxed()
    }

    fn force_leave(&self, node: NodeName, _prune: bool) -> BoxFuture<'_, Result<(), ClusterError>> {
        async move {
            let unknown = || ClusterError::NotFound(format!("agent: No node found with name '{node}'"));
            let member = self.members().into_iter().find(|member| member.name == node);
            let raft_member =
                self.raft.cluster_state().members.into_iter().find(|member| node == *member.server.name.as_str());
            if member.is_none() && raft_member.is_none() {
                return Err(unknown());
            }

            let is_alive = member.is_some_and(|member| member.status == MemberStatus::Alive);
            // A node that has announced a restart counts as alive in the catalog for up to a minute.
            let has_failed = match &raft_member {
                Some(raft_member) => self.has_failed(raft_member).await,
                None => self.is_restarting(&node),
            };
            if is_alive && !has_failed {
                return Err(ClusterError::Refused(format!(
                    "agent: node '{node}' is alive: run `weft leave` on that node"
                )));
            }

            if let Some(raft_member) = raft_member {
                self.raft.remove(raft_member.id).await.map_err(leader::failed)?;
            }
            self.deregister(node).await
        }
        .boxed()
    }

    fn autopilot_health(&self) -> BoxFuture<'_, Result<AutopilotHealth, ClusterError>> {
        leader::ask(&self.raft, leader::HEALTH, Empty).boxed()
    }

    fn renew_session(&self, session: Uuid) -> BoxFuture<'_, Result<bool, ClusterError>> {
        leader::ask(&self.raft, leader::RENEW, SessionId(session)).boxed()
    }

    fn below(&self, level: u32) -> Vec<String> {
        self.formation.servers_below_level(level, &self.raft)
    }

    fn machine_token(
        &self,
        node: NodeName,
        secret: Secret,
        group: Option<GroupTicket>,
    ) -> Result<String, ClusterError> {
        if !self.tls.is_lasting {
            let why = "this server has no join secret, so machines could not verify it after a restart: run `weft \
                       keygen` and start it with --encrypt-file";
            return Err(ClusterError::Refused(why.to_owned()));
        }

        let datacenter = self.node.datacenter.clone();
        // Older agents know only `servers`.
        let servers = self.peers().into_iter().chain(self.join_addresses.clone()).collect();
        let join_addresses = self.join_addresses.iter().cloned().collect();
        let membership = Membership { datacenter, node, servers, join_addresses, roots: self.tls.roots() };
        Ok(MachineToken { membership, secret, group }.encode())
    }

    fn seal_keys(&self) -> Vec<SealKey> {
        self.seal_keys.clone()
    }
}

impl LocalCluster {
    /// Whether a client agent has announced a restart and is not back yet.
    fn is_restarting(&self, node: &NodeName) -> bool {
        let state = self.store.current();
        let check = StateView::new(&state).check(node, &SERF_HEALTH.into());
        check.is_some_and(|check| check.value.output == node::RESTARTING)
    }

    /// Announces a restart, so that the node's services stay healthy in the catalog until this server is back.
    pub(crate) async fn announce_restart(&self) {
        let others = self.raft.cluster_state().members.iter().any(|member| member.id != self.raft_id);
        if !others || !self.departure.is_staying() {
            return;
        }
        let said = self.store.propose(node::restarting(&self.node.name));
        if !matches!(timeout(ANNOUNCE_MAX, said).await, Ok(Ok(_))) {
            tracing::warn!("cannot announce the restart to the cluster");
        }
    }

    /// Transfers leadership to another server before this one stops.
    pub(crate) async fn transfer_leadership(&self) {
        let voters = self.raft.cluster_state().members.iter().filter(|member| member.voter).count();
        if !self.raft.leads() || voters < 2 {
            return;
        }
        match timeout(TRANSFER_MAX, self.raft.transfer_leader(None)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot transfer leadership to another server"),
            Err(_) => tracing::warn!("transferring leadership to another server timed out"),
        }
    }

    /// Deregisters the node, removes this server from the Raft configuration and records that on disk. Then the agent
    /// stops.
    async fn depart(&self) -> Result<(), ClusterError> {
        let others = self.raft.cluster_state().members.iter().any(|member| member.id != self.raft_id);
        if others {
            self.departure.begin();
            self.formation.departing(true).await;
            let gone = self.remove_self().await;
            if gone.is_err() {
                self.formation.departing(false).await;
                self.departure.cancel();
            }
            gone?;
        }
        // The only server of a cluster keeps its data and can start again.
        self.departure.finish();
        Ok(())
    }

    async fn remove_self(&self) -> Result<(), ClusterError> {
        self.transfer_leadership().await;
        self.deregister(self.node.name.clone()).await?;
        self.raft.remove(self.raft_id).await.map_err(leader::failed)?;
        tracing::info!("this server has left its cluster");
        self.formation.left().await.map_err(|error| ClusterError::Unavailable(format!("{error:#}")))
    }

    /// Whether the leader's health report lists this server as failed.
    async fn has_failed(&self, member: &weft_raft::Member) -> bool {
        let health = self.autopilot_health().await;
        health.is_ok_and(|health| {
            let mut servers = health.servers.iter();
            servers.any(|server| server.id == member.server.server_id && server.status == MemberStatus::Failed)
        })
    }

    async fn deregister(&self, node: NodeName) -> Result<(), ClusterError> {
        match self.store.propose(Command::Deregister { node, target: Target::Node }).await {
            Ok(_) | Err(ProposeError::Refused(ApplyError::NotFound(_))) => Ok(()),
            Err(error) => Err(ClusterError::Unavailable(error.to_string())),
        }
    }
}

/// The error of a failed join, in Consul's format.
pub(crate) fn join_error(address: &str, why: &str) -> ClusterError {
    let hint = join::gossip_port(address).map(|hint| format!("; {hint}")).unwrap_or_default();
    ClusterError::Refused(format!("1 error occurred:\n\t* Failed to join {address}: {why}{hint}\n\n"))
}

fn find(state: &ClusterState, peer: &PeerRef) -> Result<u64, ClusterError> {
    let fits = |member: &&weft_raft::Member| match peer {
        PeerRef::Id(id) => member.server.server_id == *id,
        PeerRef::Address(address) => member.server.address == *address,
    };
    let found = state.members.iter().find(fits).map(|member| member.id);
    found.ok_or_else(|| {
        ClusterError::NotFound(match peer {
            PeerRef::Id(id) => format!("id {id:?} was not found in the Raft configuration"),
            PeerRef::Address(address) => format!("address {address:?} was not found in the Raft configuration"),
        })
    })
}
