//! A client agent's implementation of [`Cluster`], through which the REST API reads and changes the cluster. Requests
//! that need a server are forwarded before they get here.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::timeout;
use weft_access::Acl;
use weft_agent_link::connection::{ConnectionState, RequestError, Servers};
use weft_agent_link::message::{APPLY, Apply, Heartbeat, LEAVE, MESH_GATEWAY};
use weft_host::{Cluster, ClusterError, Contact, Member, NoLeader};
use weft_membership::node;
use weft_model::ServiceName;
use weft_model::secret::Secret;

use crate::cluster::{ANNOUNCE_MAX, join_error, stats};
use crate::departure::Departure;

/// How long a client agent that leaves the cluster tries to deregister its node.
const LEAVE_MAX: Duration = Duration::from_secs(5);

/// The time limit for the servers' answer to a question.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// A client agent's access to the servers, for REST, DNS and network coordinates. Clones share their state.
#[derive(Clone)]
pub(super) struct ClientCluster {
    pub(super) servers: Servers,
    pub(super) acl: Acl,
    pub(super) departure: Departure,
}

impl Cluster for ClientCluster {
    fn leader(&self) -> Option<String> {
        None
    }

    fn peers(&self) -> Vec<String> {
        self.servers.known().into_iter().collect()
    }

    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let server = match &*self.servers.connection_state().borrow() {
            ConnectionState::Connected(address) => address.clone(),
            ConnectionState::Looking | ConnectionState::Refused { .. } | ConnectionState::Clone { .. } => String::new(),
        };
        let consul = [
            ("server", "false".to_owned()),
            ("known_servers", self.servers.known().len().to_string()),
            ("weft_server", server),
        ];
        BTreeMap::from([
            ("build".to_owned(), stats::build()),
            ("consul".to_owned(), consul.map(|(key, value)| (key.to_owned(), value)).into()),
            ("runtime".to_owned(), stats::runtime()),
        ])
    }

    /// Returns at once, because the local state of a client agent is always current.
    fn read_index(&self) -> BoxFuture<'_, Result<(), NoLeader>> {
        ready(Ok(())).boxed()
    }

    fn contact(&self) -> Contact {
        let is_connected = matches!(&*self.servers.connection_state().borrow(), ConnectionState::Connected(_));
        Contact { known_leader: is_connected, last_contact: Duration::ZERO }
    }

    fn members(&self) -> Vec<Member> {
        Vec::new()
    }

    /// Adds the address of a server to which this client agent may connect.
    fn join(&self, address: String) -> BoxFuture<'_, Result<(), ClusterError>> {
        async move {
            let joined = match weft_settings::join::address(&address) {
                Ok(address) => self.servers.join(&address).await.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            joined.map_err(|why| join_error(&address, &why))
        }
        .boxed()
    }

    fn leave(&self) -> BoxFuture<'_, Result<(), ClusterError>> {
        let this = self.clone();
        // Leave the cluster in a separate task, so that a cancelled request does not stop it halfway.
        let leaving = weft_tasks::spawn(async move { this.depart().await });
        async { leaving.await.map_err(|error| ClusterError::Unavailable(error.to_string())) }.boxed()
    }

    fn knows_mesh_gateway(&self, name: ServiceName) -> BoxFuture<'_, Result<bool, ClusterError>> {
        async move {
            match self.servers.ask(MESH_GATEWAY, &name, &Secret::default(), ANSWER_MAX).await {
                // Servers that do not know the question accept a mesh gateway with any name.
                Err(RequestError::Refused(StatusCode::NOT_FOUND, _)) => Ok(true),
                answer => answer.map_err(|error| {
                    ClusterError::Unavailable(format!(
                        "the token lacks mesh:write, and it is not known whether the mesh gateway {name} exists: {error}"
                    ))
                }),
            }
        }
        .boxed()
    }

    fn debug(&self) -> Value {
        json!({ "standing": format!("{:?}", *self.servers.connection_state().borrow()) })
    }
}

impl ClientCluster {
    /// Announces a restart, so that the node's services stay healthy in the catalog until the agent is back.
    pub(super) async fn announce_restart(&self) {
        if !self.departure.is_staying() {
            return;
        }
        // Stop anti-entropy first: it would reset `serfHealth` at once.
        self.departure.begin();
        let node = self.servers.node().name.clone();
        let question = Apply { commands: vec![node::restarting(&node)], node };
        let token = self.acl.agent_token();
        let told = timeout(ANNOUNCE_MAX, self.servers.ask(APPLY, &question, &token, ANNOUNCE_MAX)).await;
        let refused = match told {
            Ok(Ok(written)) => written.outcomes.into_iter().flatten().next(),
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some("no server answered in time".to_owned()),
        };
        if let Some(why) = refused {
            tracing::warn!("cannot announce the restart, so the servers will mark this agent as failed: {why}");
        }
    }

    /// Stops anti-entropy and deregisters the client agent's node. Then the agent stops, even if no server can be
    /// reached: the leader then marks the node as failed soon.
    async fn depart(&self) {
        self.departure.begin();
        let beat = Heartbeat { node: self.servers.node().name.clone(), process: None };
        if let Err(error) = self.servers.ask(LEAVE, &beat, &self.acl.agent_token(), LEAVE_MAX).await {
            tracing::warn!("cannot deregister this agent's node: {error}");
        }
        self.departure.finish();
    }
}
