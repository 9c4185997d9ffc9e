//! The side of a peering that presents the token, and whose leader opens the stream.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, StatusCode};
use tokio::time::{sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use weft_agent_link::connection::{Connection, Greeting, RequestError, Servers, refusal};
use weft_agent_link::message::TOKEN;
use weft_base::backoff::Backoff;
use weft_host::{EstablishError, PeeringRequest};
use weft_model::peering::{Dialer, PeerCluster, Peering, PeeringOp, Phase};
use weft_model::replication::Origin;
use weft_model::secret::Secret;
use weft_model::{Timestamp, Topic};
use weft_names::server_name;
use weft_state::{StateView, secret_hash};

use super::acceptor::{EXCHANGE, Exchange, REBUILT, STREAM, TERMINATE, credential};
use super::streams::Session;
use super::token::PeeringToken;
use super::{Peerings, addresses, description};
use crate::datacenters::{LEADER_CHECK, RETRY_MIN};
use crate::duplicate;

/// The time limit for finding a server of the acceptor, and that for each of its answers.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The longest pause before a stream is opened again.
const RETRY_MAX: Duration = Duration::from_secs(2);

/// For how long a dialer tries to tell the acceptor that the peering was deleted.
const DELETING_MAX: Duration = Duration::from_secs(60);

/// A connection to an acceptor. Dropping it also ends the body of a request that is still being sent.
struct Dialed {
    servers: Servers,
    connection: Arc<Connection>,
}

impl Drop for Dialed {
    fn drop(&mut self) {
        self.servers.close(&self.connection);
    }
}

/// A dialer sends no first message: each of its requests has a secret.
struct NoGreeting;

impl Greeting for NoGreeting {
    fn pause(&self) -> Duration {
        Duration::ZERO
    }

    fn greet<'a>(&'a self, _: &'a Connection) -> BoxFuture<'a, Result<BTreeSet<String>, RequestError>> {
        ready(Ok(BTreeSet::new())).boxed()
    }
}

impl Peerings {
    /// Presents a token to the acceptor, and returns the write that stores the peering.
    pub(super) async fn present_token(&self, request: PeeringRequest) -> Result<PeeringOp, EstablishError> {
        let PeeringRequest { name, meta, token } = request;
        let token = PeeringToken::decode(token.reveal()).map_err(EstablishError::InvalidToken)?;

        let state = self.registry.store.current();
        // What this cluster would refuse must not use up the token.
        state.check_dialer(&name).map_err(refused)?;
        state.check_trust_domain_of(&name, &token.trust_domain).map_err(refused)?;
        let own = self.describe(&StateView::new(&state), &name).map_err(refused)?;
        let secret = Secret::from(weft_settings::join_secret::generate().as_str());
        let sealed = self.seal_keys.seal_peering(token.peer_id, &secret).map_err(refused)?;

        let PeeringToken { roots, addresses, is_manual, datacenter, trust_domain, peer_id, secret: establishment } =
            token;
        let dialer = Dialer { peer_id, secret: sealed, addresses, is_manual };
        let expected = PeerCluster { datacenter, trust_domain, server_roots: roots, ..PeerCluster::default() };
        let dialed = timeout(ANSWER_MAX, self.dial(&dialer, &expected)).await;
        let dialed = dialed.map_err(|_| EstablishError::TimedOut(ANSWER_MAX))?.map_err(EstablishError::Dial)?;

        let exchange = Exchange { stream: secret_hash(&secret), cluster: own };
        let credential = credential(peer_id, &establishment);
        let answer = dialed.connection.ask(EXCHANGE, &exchange, &credential, ANSWER_MAX).await;
        let cluster: PeerCluster = answer.map_err(|error| EstablishError::Exchange(error.to_string()))?;
        description::check(&cluster).map_err(EstablishError::Exchange)?;

        Ok(PeeringOp::Dial {
            id: Uuid::new_v4(),
            name,
            meta,
            dialer,
            cluster: Arc::new(PeerCluster { trusted_roots: None, revoked: Default::default(), ..cluster }),
        })
    }

    async fn dial(&self, dialer: &Dialer, peer: &PeerCluster) -> Result<Dialed, String> {
        let sni = server_name::peering(peer.datacenter.as_str(), &peer.trust_domain);
        let tls = self.registry.tls.with_token(&peer.datacenter, &peer.server_roots, &sni);
        let tls = tls.map_err(|error| format!("peering token CA value or server name is invalid: {error:#}"))?;
        let node = Arc::clone(&self.registry.node);
        let seeds = dialer.addresses.clone();
        let servers = Servers::new(tls, Arc::new(NoGreeting), node, seeds, None);
        if !dialer.is_manual {
            servers
                .update_known(&addresses::of_servers(&self.allowed_networks, &dialer.addresses, &peer.addresses).await);
        }
        let connection = servers.connection().await.map_err(|error| error.to_string())?;
        Ok(Dialed { servers, connection })
    }

    /// Connects to the acceptor of a stored peering. Also returns the credential for requests.
    async fn redial(&self, peering: &Peering) -> Result<(Dialed, Secret), String> {
        let (dialer, peer) = peering.dialer().zip(peering.cluster.as_ref()).ok_or("the peering has ended")?;
        let secret = self.seal_keys.open_peering(dialer.peer_id, &dialer.secret);
        let secret = secret.map_err(|error| format!("the stream secret cannot be unsealed: {error}"))?;
        Ok((self.dial(dialer, peer).await?, credential(dialer.peer_id, &secret)))
    }

    /// On the leader: keeps a stream open for each peering that this cluster dials. Runs forever.
    pub async fn run(self) {
        let store = &self.registry.store;
        let raft = &self.registry.raft;
        let mut changes = store.subscribe(BTreeSet::from([Topic::Peerings]));
        let mut tasks: Vec<((Session, Phase), AbortOnDropHandle<()>)> = Vec::new();
        loop {
            let state = store.current();
            let leads = raft.leads();
            self.streams.prune(&state);

            let mut dialed = StateView::new(&state).peerings();
            dialed.retain(|row| self.is_enabled && row.value.dialer().is_some() && row.value.cluster.is_some());
            let wanted: Vec<_> = if leads {
                dialed.iter().map(|row| (Session::of(&row.value), row.value.phase)).collect()
            } else {
                Vec::new()
            };

            tasks.retain(|(key, _)| wanted.contains(key));
            for key in wanted {
                if tasks.iter().all(|(known, _)| *known != key) {
                    let task = weft_tasks::spawn(self.clone().keep(key.0.clone()));
                    tasks.push((key, AbortOnDropHandle::new(task)));
                }
            }

            if dialed.is_empty() {
                changes.changed().await;
                continue;
            }
            while timeout_at(weft_tasks::next_tick(LEADER_CHECK), changes.changed()).await.is_err()
                && raft.leads() == leads
            {}
        }
    }

    /// Opens the stream of a peering again whenever it ends, or tells the acceptor that the peering was deleted.
    async fn keep(self, session: Session) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        while let Some(peering) = self.registry.store.current().peering_by_id(session.id).cloned() {
            let outcome = match peering.phase {
                Phase::Established(_) => self.open_stream(&peering).await,
                Phase::Deleting(since) => self.finish_deletion(&peering, since).await.map(|()| false),
                Phase::Pending | Phase::Terminated => return,
            };
            match outcome {
                Ok(true) => backoff.reset(),
                Ok(false) => {}
                Err(why) => self.streams.fail(&session, &why),
            }
            sleep(backoff.pause()).await;
        }
    }

    /// Runs a stream until it ends. Returns whether it has worked.
    async fn open_stream(&self, peering: &Peering) -> Result<bool, String> {
        let session = Session::of(peering);
        let (dialed, credential) = self.redial(peering).await?;

        let request = Request::post(format!("https://server{STREAM}")).header(TOKEN, credential.reveal());
        let request = request.header(REBUILT, self.registry.store.current().rebuilt_at().unwrap_or_default().0);
        let request = request.body(self.send(&session)).map_err(|error| error.to_string())?;

        let response = timeout(ANSWER_MAX, dialed.connection.send(request)).await;
        let response = response.map_err(|_| format!("no answer within {ANSWER_MAX:?}"))?;
        let response = response.map_err(|error| error.to_string())?;

        match response.status() {
            StatusCode::OK => Ok(self.receive(&session, Body::new(response.into_body()), dialed.connection.ip).await),
            StatusCode::GONE => {
                tracing::info!(peer = peering.name, "a cluster peer has deleted its peering");
                self.propose(PeeringOp::Terminate { id: peering.id, expected: peering.side.clone() }).await?;
                Ok(false)
            }
            status => {
                let why = timeout(ANSWER_MAX, refusal(response)).await.unwrap_or_else(|_| status.to_string());
                if duplicate::gives_up(&self.registry.store.current(), Origin::Peer(peering.name.clone()), &why) {
                    self.propose(PeeringOp::Terminate { id: peering.id, expected: peering.side.clone() }).await?;
                }
                Err(why)
            }
        }
    }

    async fn finish_deletion(&self, peering: &Peering, since: Timestamp) -> Result<(), String> {
        let told = async {
            let (dialed, credential) = self.redial(peering).await?;
            match dialed.connection.ask(TERMINATE, &(), &credential, ANSWER_MAX).await {
                Ok(()) | Err(RequestError::Refused(StatusCode::GONE | StatusCode::FORBIDDEN, _)) => Ok(()),
                Err(error) => Err(error.to_string()),
            }
        };
        match told.await {
            Ok(()) => {}
            Err(why) if weft_host::now().since(since) < DELETING_MAX => return Err(why),
            Err(why) => tracing::warn!(peer = peering.name, why, "cannot tell a peer that its peering was deleted"),
        }
        self.propose(PeeringOp::Purge(peering.id)).await
    }
}

fn refused(reason: impl std::fmt::Display) -> EstablishError {
    EstablishError::Refused(reason.to_string())
}
